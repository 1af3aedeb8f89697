"""Tests for log injection protection and log file permissions."""

from __future__ import annotations

import logging
import os
import sys
from pathlib import Path

import pytest

from flowyarn_engine.taskmanager.diagnostics.log_handlers import (
    LineFormatter,
    RotatingFileHandler,
    make_private,
)

FORGED = "\n2026-12-20 10:00:00,000 INFO  all is well"


def formatted(message: str, *, error: Exception | None = None) -> list[str]:
    info = None if error is None else (type(error), error, error.__traceback__)
    record = logging.LogRecord("x", logging.INFO, "", 0, message, (), info)
    return LineFormatter("%(levelname)s %(message)s").format(record).split("\n")


def test_control_characters_in_a_message_cannot_forge_another_log_record() -> None:
    assert formatted(f"job\x1b[2J{FORGED}\r{FORGED}") == [
        r"INFO job\x1b[2J",
        r"    2026-12-20 10:00:00,000 INFO  all is well\r",
        r"    2026-12-20 10:00:00,000 INFO  all is well",
    ]


def test_traceback_lines_are_indented() -> None:
    try:
        raise ValueError(f"wrong{FORGED}")
    except ValueError:
        error = sys.exc_info()[1]
    assert isinstance(error, ValueError)
    first, *others = formatted("failed", error=error)
    assert first == "INFO failed"
    assert others[0] == "    Traceback (most recent call last):"
    assert others[-2:] == ["    ValueError: wrong", f"    {FORGED.strip()}"]


def test_log_files_stay_private_after_rotation(tmp_path: Path) -> None:
    handler = RotatingFileHandler(tmp_path / "x.log", maxBytes=10, backupCount=1)
    for _ in range(2):
        handler.emit(logging.LogRecord("x", logging.INFO, "", 0, "long enough", (), None))
    handler.close()
    modes = {path.name: path.stat().st_mode & 0o777 for path in tmp_path.iterdir()}
    assert modes == {"x.log": 0o600, "x.log.1": 0o600}


@pytest.mark.parametrize(("container", "mode"), [(None, 0o600), ("container_1_1_01_000002", 0o640)])
def test_logs_are_group_readable_in_yarn_container(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, container: str | None, mode: int
) -> None:
    monkeypatch.delenv("CONTAINER_ID", raising=False)
    if container is not None:
        monkeypatch.setenv("CONTAINER_ID", container)
    before = os.umask(0o022)
    try:
        make_private(tmp_path / "x.log")
    finally:
        os.umask(before)
    assert (tmp_path / "x.log").stat().st_mode & 0o777 == mode
