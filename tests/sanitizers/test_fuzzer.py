"""Short runs of the fuzzer, and a check that it detects a planted bug."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.fuzz import sanitized
from tests.fuzz.targets import TARGETS


@pytest.mark.parametrize("target", TARGETS)
def test_fuzzer_finds_nothing(target: str, build: Callable[[str], Path]) -> None:
    directory = build(TARGETS[target].extension)
    assert sanitized.run(target, directory, seed=1000, cases=50, seconds=0) is None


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
