"""A full disk is recognized in the errors of real libraries, which write to `/dev/full` here."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path

import duckdb
import pyarrow as pa
import pytest

from flowyarn.errors import OutputError
from flowyarn_engine.taskmanager.failures.error_report import failure_of


def with_python(path: Path) -> None:
    with path.open("w") as file:
        file.write("x")


def with_pyarrow(path: Path) -> None:
    with pa.OSFile(str(path), "w") as file:
        file.write(b"x")


def with_duckdb(path: Path) -> None:
    duckdb.connect().execute(f"COPY (SELECT 1) TO '{path}' (USE_TMP_FILE false)")


@pytest.mark.parametrize("write", [with_python, with_pyarrow, with_duckdb])
def test_full_disk_is_recognized(write: Callable[[Path], None], tmp_path: Path) -> None:
    (tmp_path / "file").symlink_to("/dev/full")
    with pytest.raises((OSError, duckdb.Error)) as raised:
        write(tmp_path / "file")
    failure = failure_of(raised.value)
    assert failure.message.startswith("disk full") and failure.hint.startswith("free space")


def test_exceeded_quota_is_recognized_behind_another_error() -> None:
    error = OutputError("cannot write")
    error.__context__ = OSError(errno.EDQUOT, os.strerror(errno.EDQUOT), "/home/a/part-0")
    failure = failure_of(error)
    assert failure.message == "disk quota exceeded in /home/a: cannot write"
    assert "raise the user's quota" in failure.hint


def test_exceeded_hdfs_quota_names_the_directory() -> None:
    failure = failure_of(RuntimeError("The DiskSpace quota of /user/a is exceeded: quota = 1 B"))
    assert failure.message.startswith("HDFS quota exceeded in /user/a: ")


def test_full_disk_of_a_database_server_is_not_attributed_to_this_host() -> None:
    text = 'could not extend file "base/1/2": No space left on device'
    failure = failure_of(RuntimeError(text))
    assert (failure.message, failure.hint) == (text, "")
