"""Short runs of the fuzzer, and a check that it detects a planted bug."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from flowyarn.native import compiled
from tests.fuzz import sanitized
from tests.fuzz.targets import TARGETS

#: A build takes about ten seconds, so CI builds only the parser that most jobs use.
EXTENSIONS_IN_CI: Final = ("json_columns",)


def has_sanitizers() -> bool:
    if sys.platform != "linux" or not shutil.which("gcc") or compiled.kernel is None:
        return False
    return Path(subprocess.getoutput("gcc -print-file-name=libasan.so")).is_absolute()


pytestmark = pytest.mark.skipif(not has_sanitizers(), reason="needs gcc with libasan, on Linux")


@pytest.mark.parametrize(
    "extension",
    [
        pytest.param(
            name, marks=pytest.mark.slow if name in EXTENSIONS_IN_CI else pytest.mark.extended
        )
        for name in sorted({target.extension for target in TARGETS.values()})
    ],
)
def test_fuzzer_finds_nothing(extension: str, tmp_path: Path) -> None:
    sanitized.build(sanitized.SOURCES / f"{extension}.pyx", tmp_path)
    for name, target in TARGETS.items():
        if target.extension == extension:
            assert sanitized.run(name, tmp_path, seed=1000, cases=50, seconds=0) is None


@pytest.mark.extended
def test_fuzzer_detects_planted_overread(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    source = (sanitized.SOURCES / "json_columns.pyx").read_text()
    bounds_check = "plain == 8 and state.end - at >= 8"
    assert bounds_check in source
    planted = tmp_path / "json_columns.pyx"
    planted.write_text(source.replace(bounds_check, "plain == 8"))
    sanitized.build(planted, tmp_path)
    seed = sanitized.run("json", tmp_path, seed=0, cases=1000, seconds=0)
    assert seed is not None
    report = capfd.readouterr().err
    assert "AddressSanitizer" in report
    assert "READ of size 8" in report
    assert sanitized.run("json", tmp_path, seed=seed, cases=1, seconds=0) == seed
