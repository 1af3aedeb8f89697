from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from flowyarn.deployment.yarn.environment.elf import read_dynamic, runpath_to_rpath, with_rpath

PYTHON = Path("/proc/self/exe").resolve()
PROGRAMS = [PYTHON, Path(shutil.which("ls") or "/bin/ls").resolve()]


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda path: path.name)
def test_setting_the_rpath_preserves_the_list_of_needed_libraries(
    program: Path, tmp_path: Path
) -> None:
    changed = tmp_path / "program"
    changed.write_bytes(with_rpath(program.read_bytes(), "$ORIGIN/../lib"))
    changed.chmod(0o755)
    before, after = read_dynamic(program), read_dynamic(changed)
    assert before is not None
    assert after is not None
    assert after.needed == before.needed
    assert (after.rpath, after.runpath) == (("$ORIGIN/../lib",), ())


def test_executable_with_a_patched_rpath_runs_and_looks_for_libraries_there(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "lib").mkdir()
    program = tmp_path / "bin" / "ls"
    program.write_bytes(with_rpath(PROGRAMS[1].read_bytes(), "$ORIGIN/../lib"))
    program.chmod(0o755)
    assert subprocess.run([program, tmp_path], capture_output=True).stdout == b"bin\nlib\n"
    dynamic = read_dynamic(program)
    assert dynamic is not None
    # An invalid library in the rpath makes the loader fail, which proves that it searches there.
    (tmp_path / "lib" / dynamic.needed[0]).write_bytes(b"no library")
    failed = subprocess.run([program], capture_output=True, text=True)
    assert failed.returncode != 0
    assert str(tmp_path) in failed.stderr


def test_setting_the_rpath_replaces_the_previous_rpath(tmp_path: Path) -> None:
    once = with_rpath(PROGRAMS[1].read_bytes(), "/a")
    program = tmp_path / "program"
    program.write_bytes(with_rpath(once, "/b:/c"))
    dynamic = read_dynamic(program)
    assert dynamic is not None
    assert dynamic.rpath == ("/b", "/c")


def test_runpath_of_a_shared_library_can_be_converted_to_an_rpath(tmp_path: Path) -> None:
    import pyarrow

    library = next(Path(pyarrow.__file__).parent.glob("lib.*.so"))
    before = read_dynamic(library)
    assert before is not None
    changed = tmp_path / "lib.so"
    changed.write_bytes(runpath_to_rpath(library.read_bytes()))
    after = read_dynamic(changed)
    assert after is not None
    assert after.rpath == before.rpath + before.runpath
    assert after.runpath == ()
    assert after.needed == before.needed


def test_reading_the_dynamic_section_of_an_invalid_elf_file_returns_none(tmp_path: Path) -> None:
    for name, data in {"empty": b"", "script": b"#!/bin/sh\n", "magic": b"\x7fELF\x01\x01"}.items():
        (tmp_path / name).write_bytes(data)
        assert read_dynamic(tmp_path / name) is None
    assert sys.platform == "linux"
