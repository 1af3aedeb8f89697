"""Rotation of a file that several writers share."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

WRITER = """
import sys
from flowyarn_engine.taskmanager.diagnostics.log_handlers import RotatingFile
file = RotatingFile(sys.argv[1], 10_000, int(sys.argv[3]))
for number in range(1000):
    file.write(f"{sys.argv[2]} {number:096}\\n".encode())
"""


def write(path: Path, backups: int) -> None:
    command = [sys.executable, "-c", WRITER, str(path)]
    writers = [subprocess.Popen([*command, name, str(backups)]) for name in "abc"]
    assert [writer.wait() for writer in writers] == [0, 0, 0]


def test_concurrent_writers_lose_no_line(tmp_path: Path) -> None:
    write(tmp_path / "log", backups=100)
    lines = [line for path in tmp_path.iterdir() for line in path.read_text().splitlines()]
    assert sorted(lines) == [f"{name} {number:096}" for name in "abc" for number in range(1000)]
    assert max(path.stat().st_size for path in tmp_path.iterdir()) < 10_400


def test_oldest_backups_are_deleted(tmp_path: Path) -> None:
    write(tmp_path / "log", backups=2)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["log", "log.1", "log.2"]
