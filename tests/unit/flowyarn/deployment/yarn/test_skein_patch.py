from __future__ import annotations

from importlib import metadata
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.skein_patch import SKEIN_VERSION, check_skein_version
from flowyarn.errors import ConfigurationError

HOME = Path(__file__).parents[5]


@pytest.mark.parametrize("file", ["pyproject.toml", ".ci/requirements.txt"])
def test_requirements_pin_the_supported_skein(file: str) -> None:
    assert f"skein=={SKEIN_VERSION}" in (HOME / file).read_text()


def test_other_skein_version_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    check_skein_version()
    (tmp_path / "skein-0.9.dist-info").mkdir()
    (tmp_path / "skein-0.9.dist-info" / "METADATA").write_text("Name: skein\nVersion: 0.9\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert metadata.version("skein") == "0.9"
    with pytest.raises(ConfigurationError, match=r"(?s)skein 0\.9 is installed.*skein==0\.8\.2"):
        check_skein_version()
