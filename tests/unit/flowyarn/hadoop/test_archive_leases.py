"""Retention of shared archives."""

from __future__ import annotations

import os
import time
from pathlib import Path

import fsspec

from flowyarn.hadoop.archive_leases import remove_unused, renew_lease


def test_only_old_archives_without_a_recent_lease_are_deleted(tmp_path: Path) -> None:
    files, now_ms = fsspec.filesystem("file"), int(time.time() * 1000)
    unused, leased, expired, new = (tmp_path / f"{digit * 64}.tar.gz" for digit in "abcd")
    foreign = tmp_path / "notes.txt"
    for path in (unused, leased, expired, foreign):
        path.touch()
        os.utime(path, (0, 0))
    new.touch()
    for path in (leased, expired):
        renew_lease(files, str(path), now_ms)
        os.utime(tmp_path / ".used" / path.name, (0, 0))
    renew_lease(files, str(leased), now_ms)

    remove_unused(files, str(tmp_path), now_ms - 86_400_000)

    assert set(tmp_path.iterdir()) == {leased, new, foreign, tmp_path / ".used"}
    assert leased.stat().st_mtime == 0, "YARN rejects an archive that has been modified"
