"""Tests that database directories are removed after their process ends."""

from __future__ import annotations

import gc
import os
from pathlib import Path

from flowyarn_engine.state.rocks import directories
from flowyarn_engine.state.rocks.directories import DatabaseDirectory


def test_directory_of_killed_process_is_removed(tmp_path: Path) -> None:
    base = str(tmp_path)
    in_use = DatabaseDirectory(base)
    child = os.fork()
    if child == 0:
        try:
            left = DatabaseDirectory(base)
            left.path.joinpath("db").write_bytes(b"rows")
        finally:
            os._exit(0)  # simulate a kill by skipping cleanup
    os.waitpid(child, 0)
    being_made = tmp_path / "flowyarn-rocksdb-new"
    being_made.mkdir()
    assert len(list(tmp_path.iterdir())) == 3
    directories._swept.clear()
    another = DatabaseDirectory(base)
    assert set(tmp_path.iterdir()) == {in_use.path, another.path, being_made}
    in_use.remove()
    del another
    gc.collect()
    assert list(tmp_path.iterdir()) == [being_made]
