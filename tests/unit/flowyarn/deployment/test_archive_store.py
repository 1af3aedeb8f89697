from __future__ import annotations

import os
from pathlib import Path
from typing import Any

import fsspec
import pytest

from flowyarn.deployment import archive_store as store
from flowyarn.deployment.archive_store import ArchiveStore


def listed(directory: Path) -> list[str]:
    return sorted(path.name for path in (directory / "envs").iterdir())


def test_archive_is_uploaded_only_once(tmp_path: Path) -> None:
    messages: list[str] = []
    archives = ArchiveStore(fsspec.filesystem("file"), f"file://{tmp_path}", messages.append)
    (tmp_path / "a").write_bytes(b"contents")
    assert not archives.has("abc", ".zip")
    url = archives.keep("abc", ".zip", tmp_path / "a", "an archive")
    assert url == archives.url("abc", ".zip") == f"file://{tmp_path}/envs/abc.zip"
    assert archives.has("abc", ".zip")
    (tmp_path / "a").write_bytes(b"others")
    archives.keep("abc", ".zip", tmp_path / "a", "an archive")
    assert (tmp_path / "envs/abc.zip").read_bytes() == b"contents"
    assert (tmp_path / "envs/abc.zip").stat().st_mode & 0o777 == 0o600
    for directory in (tmp_path, tmp_path / "envs"):
        assert directory.stat().st_mode & 0o777 == 0o700
    assert messages == []


def test_concurrent_upload_keeps_archive_that_finished_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    archives = ArchiveStore(fsspec.filesystem("file"), f"file://{tmp_path}", lambda _: None)
    (tmp_path / "a").write_bytes(b"mine")
    copy = archives._copy

    def copy_and_be_late(*arguments: Any) -> None:
        copy(*arguments)
        (tmp_path / "envs/abc.tar.gz").write_bytes(b"of the other")

    monkeypatch.setattr(archives, "_copy", copy_and_be_late)
    archives.keep("abc", ".tar.gz", tmp_path / "a", "an archive")
    assert (tmp_path / "envs/abc.tar.gz").read_bytes() == b"of the other"
    assert listed(tmp_path) == ["abc.tar.gz"]


def test_failed_upload_leaves_no_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    archives = ArchiveStore(fsspec.filesystem("file"), f"file://{tmp_path}", lambda _: None)

    def fail(path: Path, target: str, description: str) -> None:
        Path(target.removeprefix("file://")).write_bytes(b"half")
        raise KeyboardInterrupt

    monkeypatch.setattr(archives, "_copy", fail)
    (tmp_path / "a").touch()
    with pytest.raises(KeyboardInterrupt):
        archives.keep("abc", ".tar.gz", tmp_path / "a", "an archive")
    assert listed(tmp_path) == []


def test_upload_reports_progress(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "_REPORT_S", -1.0)
    messages: list[str] = []
    archives = ArchiveStore(fsspec.filesystem("file"), f"file://{tmp_path}", messages.append)
    (tmp_path / "a").write_bytes(bytes(6 << 20))
    archives.keep("abc", ".tar.gz", tmp_path / "a", "the environment")
    assert messages == [
        "uploading the environment: 4 of 6 MB",
        "uploading the environment: 6 of 6 MB",
    ]


def test_reusing_an_archive_protects_it_from_the_cleanup_of_unused_archives(tmp_path: Path) -> None:
    archives = ArchiveStore(fsspec.filesystem("file"), str(tmp_path), lambda _: None)
    archives.make_directory()
    used, unused = "a" * 64, "b" * 64
    for sha256 in (used, unused):
        Path(archives.url(sha256)).touch()
        os.utime(archives.url(sha256), (0, 0))
    assert archives.has(used)
    archives.remove_unused(before_ms=1000)
    assert archives.has(used) and not archives.has(unused)
