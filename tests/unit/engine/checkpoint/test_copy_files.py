"""Copies of state files overlap the transfer of one file with the closing of another."""

from __future__ import annotations

import io
import time
import zlib
from pathlib import Path
from threading import Barrier
from typing import Any, BinaryIO

import pytest
from deadline import DEADLINE_S

from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn_engine.checkpoint.files import COPIES_MAX, LocalFiles, copy_files
from flowyarn_engine.checkpoint.hdfs_files import HdfsFiles


class SlowStorage:
    """A target whose files can be closed only when `closing` of them wait for that."""

    def __init__(self, closing: int = COPIES_MAX) -> None:
        self.contents: dict[str, bytes] = {}
        self.events: list[str] = []
        self._closing = Barrier(closing, timeout=DEADLINE_S)

    def open_new(self, path: str) -> BinaryIO:
        storage = self
        self.events.append("open")

        class File(io.BytesIO):
            def write(self, data: Any) -> int:
                time.sleep(0.01)  # the storage's latency, during which other threads run
                storage.events.append("written")
                return super().write(data)

            def __exit__(self, *_: object) -> None:
                storage._closing.wait()
                storage.contents[path] = self.getvalue()

        return File()


def test_closing_files_do_not_delay_transfers(tmp_path: Path) -> None:
    contents = {f"copy-{n}": bytes([n]) for n in range(2 * COPIES_MAX)}
    for name, data in contents.items():
        (tmp_path / name).write_bytes(data)
    storage, checksums = SlowStorage(), dict[str, int]()
    paths = [(str(tmp_path / name), name) for name in contents]
    copy_files(LocalFiles(), storage, paths, checksums=checksums, transfers_max=1)  # type: ignore[arg-type]
    assert storage.events == ["open", "written"] * len(contents)
    assert storage.contents == contents
    assert all(checksums[name] == zlib.crc32(data) for name, data in contents.items())


def test_failed_transfers_do_not_block_the_others(tmp_path: Path) -> None:
    paths = [(str(tmp_path / f"missing-{n}"), f"copy-{n}") for n in range(2 * COPIES_MAX)]
    with pytest.raises(FlowyarnError, match="missing-0"):
        copy_files(LocalFiles(), SlowStorage(), paths, transfers_max=1)  # type: ignore[arg-type]


def test_stopped_copy_starts_no_waiting_transfer(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"rows")
    storage = SlowStorage(closing=1)
    paths = [(str(tmp_path / "file"), f"copy-{n}") for n in range(COPIES_MAX)]
    copy_files(LocalFiles(), storage, paths, lambda: "written" in storage.events, transfers_max=1)  # type: ignore[arg-type]
    assert len(storage.contents) == 1


def test_failed_copy_is_not_repeated_outside_hdfs(tmp_path: Path) -> None:
    """In an object store, the first upload could still complete and replace the second."""
    opened = []

    class TimingOut(io.BytesIO):
        def write(self, data: Any) -> int:
            raise ClusterUnreachableError("the request has timed out")

    class Storage:
        def open_new(self, path: str) -> BinaryIO:
            opened.append(path)
            return TimingOut()

        def remove(self, path: str) -> None:
            pass

    (tmp_path / "source").write_bytes(b"content")
    target: Any = Storage()
    with pytest.raises(ClusterUnreachableError):
        copy_files(LocalFiles(), target, [(str(tmp_path / "source"), "s3://bucket/copy")])
    assert opened == ["s3://bucket/copy"]


def test_copy_that_is_stopped_after_a_failed_attempt_is_not_repeated(tmp_path: Path) -> None:
    steps = []

    class Broken(io.BytesIO):
        def write(self, data: Any) -> int:
            raise ClusterUnreachableError("connection refused")

    class Storage(HdfsFiles):
        def open_new(self, path: str) -> BinaryIO:
            steps.append("create")
            return Broken()

        def remove(self, path: str) -> None:
            steps.append("remove")

    (tmp_path / "source").write_bytes(b"content")
    paths, checksums = [(str(tmp_path / "source"), "hdfs:///copy")], dict[str, int]()
    copy_files(LocalFiles(), Storage(), paths, lambda: "remove" in steps, checksums)
    assert steps == ["create", "remove"]
    assert not checksums


@pytest.mark.parametrize("is_durable", [False, True])
@pytest.mark.parametrize("mode", [0o444, 0o600, 0o644])
@pytest.mark.parametrize("directory_mode", [0o700, 0o755])
def test_link_never_changes_the_permissions_of_the_original(
    tmp_path: Path, directory_mode: int, mode: int, is_durable: bool
) -> None:
    original, copy, checksums = tmp_path / "a.sst", tmp_path / "copies/a.sst", dict[str, int]()
    original.write_bytes(b"rows")
    original.chmod(mode)
    copy.parent.mkdir()
    copy.parent.chmod(directory_mode)
    paths = [(str(original), str(copy))]
    copy_files(LocalFiles(), LocalFiles(durable=is_durable), paths, checksums=checksums)
    assert original.stat().st_mode & 0o777 == mode
    assert not is_durable or copy.stat().st_mode & 0o777 == directory_mode & 0o644
    assert copy.samefile(original) == (not is_durable or mode == directory_mode & 0o644)
    assert checksums[str(copy)] == zlib.crc32(b"rows")
