"""The files of the client's Python installation that are shipped to YARN."""

from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.deployment.yarn.environment import installation


@pytest.mark.parametrize("style", ["path", "finder"])
def test_sources_of_a_setuptools_editable_package_are_shipped(
    style: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    site, package = tmp_path / "site", tmp_path / "project" / "shop"
    site.mkdir()
    package.mkdir(parents=True)
    (package / "__init__.py").touch()
    line = str(package.parent)
    if style == "finder":
        finder = "__editable___shop_1_0_finder"
        (site / f"{finder}.py").write_text(f"MAPPING: dict[str, str] = { {'shop': str(package)} }")
        line = f"import {finder}; {finder}.install()"
    (site / "__editable__.shop-1.0.pth").write_text(line)
    monkeypatch.setattr(installation, "_site_directories", lambda: [site])

    shipped = installation.find_installation(tmp_path)

    assert shipped.sources["shop/__init__.py"] == str(package / "__init__.py")
    assert not [name for name in shipped.environment if "__editable__" in name]
