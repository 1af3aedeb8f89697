from __future__ import annotations

import re
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.environment.distributions import (
    editable_sources,
    scan_distributions,
    scan_distributions_cached,
)


def install(
    site: Path, name: str, *needs: str, requested: bool = False, editable: bool = False
) -> Path:
    info = site / f"{name}-1.0.dist-info"
    info.mkdir(parents=True)
    (site / f"{name}.py").touch()
    requires = "".join(f"Requires-Dist: {requirement}\n" for requirement in needs)
    for extra in set(re.findall(r"extra == .(\w+)", requires)):
        requires += f"Provides-Extra: {extra}\n"
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: {name}\nVersion: 1\n{requires}")
    (info / "INSTALLER").write_text("pip\n")
    (info / "RECORD").write_text(f"{name}.py,,\n{info.name}/METADATA,,\n")
    if requested:
        (info / "REQUESTED").touch()
    if editable:
        (info / "direct_url.json").write_text(
            '{"url": "file:///x", "dir_info": {"editable": true}}'
        )
    return info


def test_development_tools_and_their_exclusive_dependencies_are_excluded(tmp_path: Path) -> None:
    install(tmp_path, "pytest", "pluggy>=1", "packaging", "colors; extra == 'color'")
    install(tmp_path, "pluggy")
    install(tmp_path, "packaging")
    install(tmp_path, "colors")
    install(tmp_path, "mine", "packaging (>=2)", requested=True)
    scan = scan_distributions([tmp_path])
    assert scan.left_out == ["pluggy", "pytest"]
    assert str(tmp_path / "pluggy.py") in scan.left_out_files
    assert str(tmp_path / "packaging.py") not in scan.left_out_files


def test_requested_or_required_distributions_are_included(tmp_path: Path) -> None:
    install(tmp_path, "hypothesis", "sortedcontainers")
    install(tmp_path, "sortedcontainers", requested=True)
    install(tmp_path, "mypy", "librt")
    install(tmp_path, "librt")
    install(tmp_path, "compiles_at_run_time", "mypy")
    assert scan_distributions([tmp_path]).left_out == ["hypothesis"]


def test_dev_and_kubernetes_extras_are_excluded_unless_requested_or_required(
    tmp_path: Path,
) -> None:
    dev = [f"{name}; extra == 'dev'" for name in ("browser", "avro", "wanted", "shared")]
    pods = [f"{name}; extra == 'kubernetes'" for name in ("pods", "shared")]
    install(tmp_path, "flowyarn", *dev, *pods, 'avro; extra == "avro"', "core")
    install(tmp_path, "browser", "driver")
    install(tmp_path, "wanted", requested=True)
    install(tmp_path, "mine", "shared")
    for name in ("driver", "avro", "shared", "core", "pods"):
        install(tmp_path, name)
    assert scan_distributions([tmp_path]).left_out == ["browser", "driver", "pods"]


def test_package_of_the_dev_extra_is_included_if_that_extra_is_not_installed(
    tmp_path: Path,
) -> None:
    dev = [f"{name}; extra == 'dev'" for name in ("browser", "models")]
    install(tmp_path, "flowyarn", *dev, "pods; extra == 'kubernetes'")
    install(tmp_path, "models", "algebra")
    install(tmp_path, "algebra")
    install(tmp_path, "pods")
    assert scan_distributions([tmp_path]).left_out == ["pods"]


def test_packages_of_completely_installed_extras_are_included(tmp_path: Path) -> None:
    extras = ["pods; extra == 'kubernetes'", "broker[registry]; extra == 'registry'"]
    install(tmp_path, "flowyarn", *extras, "models; extra == 'dev'", "pytest; extra == 'dev'")
    install(tmp_path, "pods", "attrs", "yaml", "fixtures")
    install(
        tmp_path,
        "broker",
        "attrs; extra == 'registry'",
        *(f"{name}; extra == 'rules'" for name in ("yaml", "missing")),
        *(f"{name}; extra == 'test'" for name in ("fixtures", "pytest")),
    )
    install(tmp_path, "booster", "models; extra == 'models'", requested=True)
    for name in ("attrs", "yaml", "fixtures", "models", "pytest"):
        install(tmp_path, name)
    assert scan_distributions([tmp_path]).left_out == ["fixtures", "pods", "pytest", "yaml"]


@pytest.mark.parametrize("required", ["Generator[Pretty_Print]", "generator[all]", "kit[code]"])
def test_extra_that_a_package_requires_is_included_with_its_development_tools(
    tmp_path: Path, required: str
) -> None:
    install(tmp_path, "mine", required, requested=True)
    install(tmp_path, "kit", "generator[all]; extra == 'code'", requested=True)
    install(
        tmp_path,
        "generator",
        "generator[all,pretty_print]; extra == 'all'",
        *(f"{name}; extra == 'pretty_print'" for name in ("black", "templates")),
        *(f"{name}; extra == 'test'" for name in ("fixtures", "pytest")),
    )
    install(tmp_path, "sphinx", "templates")
    install(tmp_path, "pytest", "fixtures")
    for name in ("black", "templates", "fixtures"):
        install(tmp_path, name)
    assert scan_distributions([tmp_path]).left_out == ["fixtures", "pytest", "sphinx"]


def test_extra_that_only_a_development_tool_requires_is_excluded(tmp_path: Path) -> None:
    install(tmp_path, "library", "mypy; extra == 'test'", requested=True)
    install(tmp_path, "pytest_library", "library[test]", requested=True)
    install(tmp_path, "mypy")
    assert scan_distributions([tmp_path]).left_out == ["mypy", "pytest-library"]


def test_kubernetes_extra_is_included_if_a_package_requires_it(tmp_path: Path) -> None:
    install(tmp_path, "flowyarn", "pods; extra == 'kubernetes'")
    install(tmp_path, "mine", "flowyarn[kubernetes]", requested=True)
    install(tmp_path, "pods")
    assert scan_distributions([tmp_path]).left_out == []


def test_dependency_scan_honors_environment_markers_and_tolerates_invalid_versions(
    tmp_path: Path,
) -> None:
    install(tmp_path, "pytest", "Old_Style", "colors")
    install(tmp_path, "mine", "old.style (>=1.0.*foo)", "colors; sys_platform == 'win32'")
    install(tmp_path, "old_style")
    install(tmp_path, "colors")
    assert scan_distributions([tmp_path]).left_out == ["colors", "pytest"]


def test_distribution_cache_is_refreshed_after_install(tmp_path: Path) -> None:
    site, cache = tmp_path / "site", tmp_path / "cache"
    cache.mkdir()
    install(site, "pytest")
    first = scan_distributions_cached([site], cache)
    assert first == scan_distributions_cached([site], cache) == scan_distributions([site])
    (cache / "distributions.json").write_text("nonsense")
    assert scan_distributions_cached([site], cache) == first
    install(site, "mypy")
    assert scan_distributions_cached([site], cache).left_out == ["mypy", "pytest"]


def test_editable_distributions_are_identified(tmp_path: Path) -> None:
    editable = install(tmp_path, "mine", editable=True)
    flowyarn_path = install(tmp_path, "flowyarn")
    install(tmp_path, "other")
    assert sorted(scan_distributions([tmp_path]).editable_info) == sorted(
        [str(editable), str(flowyarn_path)]
    )


def test_sources_of_an_editable_install_are_found_through_its_pth_file(tmp_path: Path) -> None:
    project = tmp_path / "project"
    for file in ("package/__init__.py", "tests/data.txt", "my-data/x.py", "venv/pyvenv.cfg"):
        (project / file).parent.mkdir(parents=True, exist_ok=True)
        (project / file).touch()
    (project / "venv" / "x.py").touch()
    (project / "module.py").touch()
    (project / "setup.cfg").touch()
    pth = tmp_path / "project.pth"
    pth.write_text(f"# mine\n{project}\nimport sys; sys.x = 1\n/no/such/directory\n")
    sources, code = editable_sources(pth)
    assert sources == {"package": project / "package", "module": project / "module.py"}
    assert code == ["import sys; sys.x = 1"]


def test_sources_of_an_editable_install_are_found_through_its_setuptools_finder(
    tmp_path: Path,
) -> None:
    (tmp_path / "src" / "package").mkdir(parents=True)
    finder = "__editable___mine_1_0_finder"
    (tmp_path / f"{finder}.py").write_text(
        f"MAPPING: dict[str, str] = {{'package': '{tmp_path}/src/package', "
        f"'a.b': '{tmp_path}/src/b'}}\nNAMESPACES = {{}}\n"
    )
    pth = tmp_path / "__editable__.mine-1.0.pth"
    pth.write_text(f"import {finder}; {finder}.install()")
    sources, code = editable_sources(pth)
    assert sources == {"package": tmp_path / "src/package", "a.b": tmp_path / "src/b.py"}
    assert code == []
