"""Recognition of a full disk or an exceeded quota, and of the affected directory.

Most libraries drop the error number: pyarrow, RocksDB and DuckDB report only the C library's text.
A failed `write` does not name its file either, so the directory is inferred from several sources.
"""

from __future__ import annotations

import errno
import io
import os
import re
import traceback
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeGuard

from flowyarn_engine.rpc import control_pb2 as pb

_NO_SPACE: Final = os.strerror(errno.ENOSPC)
_QUOTA: Final = os.strerror(errno.EDQUOT)
#: The start of I/O errors of RocksDB and DuckDB, which are not `OSError`s. Other exceptions with
#: the same words may quote a remote server, such as a database.
_NATIVE_ERROR: Final = re.compile(r"IO error", re.IGNORECASE)
_HDFS_QUOTA: Final = re.compile(
    r"quota (?:\(directories and files\) )?of (?:directory )?(/\S*) is exc"
)
_PATH: Final = re.compile(r"""(?:^|[\s'"]|file://)(/[^\s'":]+)""")
#: The file systems that are searched for a full disk. A network file system could block.
_LOCAL_TYPES: Final = ("btrfs", "ext3", "ext4", "overlay", "tmpfs", "xfs", "zfs")
#: A file system counts as full with less free space, because a failed write can leave some.
_FREE_BYTES_MIN: Final = 64 << 10


def explain_full_disk(failure: pb.Failure, error: BaseException, directory: str = "") -> None:
    """Add the directory and a hint to a failure, if a full disk or a quota caused `error`.

    `directory` is the directory that was written to, if the caller knows it.
    """
    chain = list(_chain(error))
    for cause in chain:
        text = _io_text(cause)
        if hdfs := _HDFS_QUOTA.search(text):
            failure.message = f"HDFS quota exceeded in {hdfs[1]}: {failure.message}"
            failure.hint = f"delete files in {hdfs[1]}, or raise its quota with `hdfs dfsadmin`"
            return
        if _NO_SPACE in text or _QUOTA in text:
            directory = directory or next(_directories(chain), "")
            problem = "disk full" if _NO_SPACE in text else "disk quota exceeded"
            place = f" in {directory}" if directory else ""
            failure.message = f"{problem}{place}: {failure.message}"
            failure.hint = failure.hint or _hint(directory, is_quota=_NO_SPACE not in text)
            return


def full_directories(directories: Iterable[str]) -> list[str]:
    """Return the directories whose file systems have no space or no inodes left."""
    full = []
    for directory in directories:
        with suppress(OSError):
            usage = os.statvfs(directory)
            has_no_space = usage.f_blocks and usage.f_bavail * usage.f_frsize < _FREE_BYTES_MIN
            if has_no_space or (usage.f_files and not usage.f_favail):
                full.append(directory)
    return full


def _hint(directory: str, *, is_quota: bool) -> str:
    if Path(directory).is_relative_to("/dev/shm"):
        return "free space in /dev/shm on that host, or enlarge it (`--shm-size` in Docker)"
    place = directory or "the job's directories"
    remedy = "raise the user's quota" if is_quota else "use a larger disk"
    return (
        f"free space in {place} on that host, or {remedy}; on a standalone cluster, io.tmp.dirs "
        "sets the location of local state and temporary files"
    )


def _chain(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception and its causes, including those hidden by `from None`."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__ or error.__context__


def _io_text(error: BaseException) -> str:
    """Return the text of an I/O error, or "" for any other exception."""
    text = " ".join(argument for argument in error.args if isinstance(argument, str))
    if isinstance(error, OSError):
        return f"{os.strerror(error.errno)} {text}" if isinstance(error.errno, int) else text
    return text if _NATIVE_ERROR.search(text) or _HDFS_QUOTA.search(text) else ""


def _directories(chain: list[BaseException]) -> Iterator[str]:
    """Yield candidates for the directory that is full, the most reliable first."""
    for error in reversed(chain):
        paths = [getattr(error, "filename2", None), getattr(error, "filename", None)]
        for argument in error.args:
            paths += _PATH.findall(argument) if isinstance(argument, str) else ()
        yield from map(_directory_of, filter(_is_path, paths))
    files = [
        _directory_of(value.name)
        for error in reversed(chain)
        for frame, _ in reversed(list(traceback.walk_tb(error.__traceback__)))
        for value in list(frame.f_locals.values())
        if isinstance(value, io.TextIOWrapper | io.BufferedWriter | io.BufferedRandom | io.FileIO)
        if _is_written(value)
    ]
    yield from full_directories(files)
    yield from full_directories(_local_mounts())
    yield from files  # a file system with a quota does not appear full


def _is_path(value: object) -> TypeGuard[str | os.PathLike[str]]:
    return isinstance(value, str | os.PathLike)


def _is_written(file: io.IOBase) -> bool:
    with suppress(AttributeError, ValueError):  # not a named file, or detached
        return _is_path(file.name) and file.mode not in ("r", "rb")  # type: ignore[attr-defined]
    return False


def _directory_of(path: str | os.PathLike[str]) -> str:
    path = os.path.abspath(path)
    return path if os.path.isdir(path) else os.path.dirname(path)


def _local_mounts() -> Iterator[str]:
    with suppress(OSError):
        for line in Path("/proc/self/mounts").read_text(errors="replace").splitlines():
            _, directory, kind, flags = line.split()[:4]
            if kind in _LOCAL_TYPES and "rw" in flags.split(",") and os.path.isdir(directory):
                yield directory
