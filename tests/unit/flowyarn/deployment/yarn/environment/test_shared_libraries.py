from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.deployment.yarn.environment import shared_libraries
from flowyarn.deployment.yarn.environment.elf import Dynamic
from flowyarn.deployment.yarn.environment.shared_libraries import LibrarySearch, is_provided_by_node


@pytest.mark.parametrize(
    "name",
    ["libc.so.6", "ld-linux-x86-64.so.2", "libm.so.6", "libnsl.so.1", "libcuda.so.1", "libGL.so.1"],
)
def test_glibc_and_gpu_driver_libraries_are_assumed_to_exist_on_cluster_nodes(name: str) -> None:
    assert is_provided_by_node(name)


@pytest.mark.parametrize(
    "name", ["libcrypto.so.3", "libcrypt.so.1", "libnsl.so.2", "libstdc++.so.6", "libmd.so.0"]
)
def test_system_libraries_other_than_glibc_and_gpu_drivers_are_shipped(name: str) -> None:
    assert not is_provided_by_node(name)


def test_transitive_libraries_are_resolved_in_loader_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    python, packages, system = tmp_path / "python", tmp_path / "packages", tmp_path / "system"
    for directory in (python / "bin", python / "lib", packages / "x.libs", system):
        directory.mkdir(parents=True)
    for file in ("python/lib/liba.so", "python/lib/libpy.so", "packages/x.libs/liba.so"):
        (tmp_path / file).touch()
    for file in ("system/libb.so", "system/liba.so"):
        (tmp_path / file).touch()
    dynamic_sections = {
        python / "bin/python": Dynamic(needed=("libpy.so",), runpath=("$ORIGIN/../lib",)),
        packages / "x.so": Dynamic(needed=("liba.so", "libc.so.6"), runpath=("$ORIGIN/x.libs",)),
        packages / "y.so": Dynamic(needed=("libb.so", "libnowhere.so")),
        system / "libb.so": Dynamic(needed=("liba.so",), runpath=(str(system),)),
    }
    monkeypatch.setattr(shared_libraries, "read_dynamic", dynamic_sections.get)
    monkeypatch.setenv("LD_LIBRARY_PATH", str(system))
    search = LibrarySearch(python / "bin/python")
    libraries = search.closure([python / "bin/python", packages / "x.so"], [packages])
    assert libraries == {"libpy.so": python / "bin/../lib/libpy.so"}
    libraries = search.closure([packages / "x.so", packages / "y.so"], [packages])
    assert libraries == {"libb.so": system / "libb.so", "liba.so": system / "liba.so"}
    assert search.loaded_by_name("libb.so") == libraries
    assert search.loaded_by_name("libnowhere.so") == {}
