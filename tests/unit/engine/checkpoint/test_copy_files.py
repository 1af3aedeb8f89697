"""Copies of state files overlap the transfer of one file with the closing of another."""

from __future__ import annotations

import io
import zlib
from pathlib import Path
from threading import Barrier
from typing import BinaryIO

import pytest
from deadline import DEADLINE_S

from flowyarn.errors import FlowyarnError
from flowyarn_engine.checkpoint.files import COPIES_MAX, LocalFiles, copy_files


class SlowStorage:
    """A target whose files can be closed only when `COPIES_MAX` of them wait for that."""

    def __init__(self) -> None:
        self.contents: dict[str, bytes] = {}
        self._closing = Barrier(COPIES_MAX, timeout=DEADLINE_S)

    def open_new(self, path: str) -> BinaryIO:
        storage = self

        class File(io.BytesIO):
            def __exit__(self, *_: object) -> None:
                storage._closing.wait()
                storage.contents[path] = self.getvalue()

        return File()


def test_closing_files_do_not_delay_transfers(tmp_path: Path) -> None:
    contents = {f"copy-{n}": bytes([n]) * n for n in range(2 * COPIES_MAX)}
    for name, data in contents.items():
        (tmp_path / name).write_bytes(data)
    storage, checksums = SlowStorage(), dict[str, int]()
    paths = [(str(tmp_path / name), name) for name in contents]
    copy_files(LocalFiles(), storage, paths, checksums=checksums)  # type: ignore[arg-type]
    assert storage.contents == contents
    assert all(checksums[name] == zlib.crc32(data) for name, data in contents.items())


def test_failed_transfers_do_not_block_the_others(tmp_path: Path) -> None:
    paths = [(str(tmp_path / f"missing-{n}"), f"copy-{n}") for n in range(2 * COPIES_MAX)]
    with pytest.raises(FlowyarnError, match="missing-0"):
        copy_files(LocalFiles(), SlowStorage(), paths)  # type: ignore[arg-type]
