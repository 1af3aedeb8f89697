from __future__ import annotations

import gzip
import hashlib
import os
import subprocess
import tarfile
from pathlib import Path

from flowyarn.client.packaging.archive import Member, write_archive


def members() -> list[Member]:
    return [
        Member("b/run", lambda: b"#!/bin/sh\n", executable=True),
        Member("b/link", link="run"),
        Member("a/empty", bytes),
        Member("a/large", lambda: os.urandom(1) * (5 << 20)),
    ]


def test_archive_round_trips_through_tar(tmp_path: Path) -> None:
    progress: list[int] = []
    written = write_archive(members(), tmp_path / "a.tar.gz", progress.append)
    out = tmp_path / "out"
    out.mkdir()
    # Unpack the archive the same way as YARN.
    command = ["tar", "-xzvf", tmp_path / "a.tar.gz", "-C", out]
    names = subprocess.run(command, capture_output=True, text=True, check=True).stdout.split()
    assert names == ["a/empty", "a/large", "b/link", "b/run"]
    assert (out / "a/large").stat().st_size == 5 << 20
    assert (out / "b/link").readlink() == Path("run")
    assert os.access(out / "b/run", os.X_OK)
    assert not os.access(out / "a/empty", os.X_OK)
    assert (written.files, written.unpacked) == (3, (5 << 20) + 10)
    assert progress[-1] == written.unpacked
    data = (tmp_path / "a.tar.gz").read_bytes()
    assert (written.size, written.sha256) == (len(data), hashlib.sha256(data).hexdigest())


def test_archive_is_reproducible_regardless_of_member_order(tmp_path: Path) -> None:
    def written(order: int) -> str:
        same = [Member(f"{number}", str(number).encode) for number in range(9)]
        return write_archive(same[::order], tmp_path / f"{order}.tar.gz").sha256

    assert written(1) == written(-1)


def test_standard_gzip_reader_decompresses_whole_archive(tmp_path: Path) -> None:
    write_archive([Member("a", lambda: bytes(7 << 20))], tmp_path / "a.tar.gz")
    assert len(gzip.decompress((tmp_path / "a.tar.gz").read_bytes())) > 7 << 20


def test_empty_archive_is_valid(tmp_path: Path) -> None:
    write_archive([], tmp_path / "a.tar.gz")
    with tarfile.open(tmp_path / "a.tar.gz") as archive:
        assert archive.getnames() == []
