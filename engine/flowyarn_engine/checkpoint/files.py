"""The file system interface for checkpoint storage.

Missing parent directories are never created implicitly. The fencing of a former leading JobManager
relies on its writes failing once its directory has been renamed (see store.py).
"""

from __future__ import annotations

import errno
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from itertools import chain
from threading import Semaphore
from typing import BinaryIO, Final, Protocol

from zlib_ng import zlib_ng

from flowyarn.hadoop import hdfs
from flowyarn.io.filesystems import is_local, local_path, reading, writing
from flowyarn_engine.checkpoint.hdfs_files import HdfsFiles
from flowyarn_engine.checkpoint.object_files import ObjectFiles
from flowyarn_engine.checkpoint.remote import BUFFER_BYTES

#: The number of files copied concurrently. Each file on HDFS takes several requests and a disk
#: sync, however small it is.
COPIES_MAX: Final = 8
#: The permissions of a directory that only its owner can open.
PRIVATE: Final = 0o700

#: Returns the bytes of a file at an offset, up to a given number. Thread-safe.
RangeReader = Callable[[int, int], bytes]


class Files(Protocol):
    """The file system operations that checkpoints need.

    Except for `make_directories`, a method that creates a path requires the parent directory to
    exist. On file systems with permissions, such a method derives them from the parent directory.

    All methods raise `FlowyarnError` if the operation fails or its outcome is unknown.
    """

    def make_directory(self, path: str) -> None:
        """Create a directory. The path must not exist."""

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents. An existing directory keeps its
        permissions.
        """

    def create(self, path: str, data: bytes) -> None:
        """Write a new file, which is durable when this method returns. The path must not exist."""

    def rename(self, source: str, target: str) -> None:
        """Atomically rename a file or directory. The target must not exist."""

    def move_away(self, path: str, target: str) -> None:
        """Move a path that is about to be deleted to the trash path `target`.

        Object stores, where a rename would copy the data, delete `path` directly instead.
        """

    def remove(self, path: str) -> None:
        """Delete a file, or a directory recursively. Ignore a missing path."""

    def exists(self, path: str) -> bool:
        """Return whether the path exists."""

    def names(self, path: str) -> list[str]:
        """Return the entry names of a directory, or an empty list if it does not exist."""

    def read(self, path: str) -> bytes:
        """Return the contents of a file."""

    def open_new(self, path: str) -> BinaryIO:
        """Open a new file for writing. The path must not exist, and closing makes it durable."""

    def open(self, path: str) -> BinaryIO:
        """Open a seekable file for reading."""

    def chunks(self, path: str) -> Iterator[bytes]:
        """Yield the contents of a file in parts of about `remote.BUFFER_BYTES`."""

    def range_reader(self, path: str) -> RangeReader:
        """Return a function that reads parts of a file, without buffering."""


class LocalFiles:
    """The local file system, including mounted file systems.

    Args:
        durable: Whether closing a file of `open_new` syncs it to disk. A task's working files are
            useless after a crash of the machine, so they need no sync.
    """

    def __init__(self, *, durable: bool = True) -> None:
        self.is_durable = durable

    def make_directory(self, path: str) -> None:
        """Create a directory. The path must not exist."""
        with writing(path):
            _make_directory(local_path(path), _parent_mode(local_path(path)))

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents. An existing directory keeps its
        permissions.
        """
        with writing(path):
            local = local_path(path).rstrip("/") or "/"
            if mode is not None:
                os.makedirs(os.path.dirname(local) or ".", exist_ok=True)
                with suppress(FileExistsError):
                    _make_directory(local, mode)
            os.makedirs(local, exist_ok=True)

    def create(self, path: str, data: bytes) -> None:
        """Write a new file and sync it to disk. The path must not exist."""
        with writing(path), open(local_path(path), "xb", opener=_open_like_parent) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())

    def rename(self, source: str, target: str) -> None:
        """Atomically rename a file or directory. The target must not exist.

        The target is checked first because the operating system would overwrite a file.
        """
        with writing(target):
            if os.path.lexists(local_path(target)):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
            os.rename(local_path(source), local_path(target))
            directory = os.open(os.path.dirname(local_path(target)), os.O_RDONLY)
            try:
                os.fsync(directory)  # otherwise a machine crash could lose the new name
            finally:
                os.close(directory)

    def move_away(self, path: str, target: str) -> None:
        """Move a path that is about to be deleted to the trash path `target`."""
        self.rename(path, target)

    def remove(self, path: str) -> None:
        """Delete a file, or a directory recursively. Ignore a missing path."""
        with writing(path):
            local = local_path(path)
            if os.path.isdir(local):
                shutil.rmtree(local)
            elif os.path.exists(local):
                os.unlink(local)

    def exists(self, path: str) -> bool:
        """Return whether the path exists."""
        with reading(path):
            try:
                os.stat(local_path(path))
            except FileNotFoundError:
                return False
            return True

    def names(self, path: str) -> list[str]:
        """Return the entry names of a directory, or an empty list if it does not exist."""
        with reading(path):
            try:
                return sorted(os.listdir(local_path(path)))
            except FileNotFoundError:
                return []

    def read(self, path: str) -> bytes:
        """Return the contents of a file."""
        with reading(path), open(local_path(path), "rb") as file:
            return file.read()

    def open_new(self, path: str) -> BinaryIO:
        """Open a new file for writing. The path must not exist."""
        with writing(path):
            if self.is_durable:
                return _SyncedFile(local_path(path))
            return open(local_path(path), "xb", opener=_open_like_parent)

    def open(self, path: str) -> BinaryIO:
        """Open a seekable file for reading."""
        with reading(path):
            return open(local_path(path), "rb")

    def chunks(self, path: str) -> Iterator[bytes]:
        """Yield the contents of a file in parts."""
        with self.open(path) as file:
            yield from iter(partial(file.read, BUFFER_BYTES), b"")

    def range_reader(self, path: str) -> RangeReader:
        """Return a function that reads parts of a file."""

        def read(offset: int, size: int) -> bytes:
            with reading(path), open(local_path(path), "rb") as file:
                file.seek(offset)
                return file.read(size)

        return read


def _parent_mode(path: str) -> int:
    return stat.S_IMODE(os.stat(os.path.dirname(path) or ".").st_mode) & 0o775


def _make_directory(path: str, mode: int) -> None:
    os.mkdir(path, mode)
    # Set the mode again, because `mkdir` applies the umask to it. Preserve the set-group-ID bit
    # that the directory inherited from its parent.
    with suppress(PermissionError):  # some mounted file systems have no permissions
        os.chmod(path, mode | os.stat(path).st_mode & stat.S_ISGID)


def _open_like_parent(path: str, flags: int) -> int:
    mode = _parent_mode(path) & 0o644
    descriptor = os.open(path, flags, mode)
    with suppress(PermissionError):
        os.fchmod(descriptor, mode)
    return descriptor


class _SyncedFile(io.FileIO):
    """A new file that is synced to disk on close."""

    def __init__(self, path: str) -> None:
        super().__init__(path, "xb", opener=_open_like_parent)

    def close(self) -> None:
        """Sync the file to disk and close it."""
        if not self.closed:
            os.fsync(self.fileno())
        super().close()


class _CopyStoppedError(Exception):
    """The caller of `copy_files` no longer needs the file."""


def copy_files(
    source: Files,
    target: Files,
    paths: Iterable[tuple[str, str]],
    stopped: Callable[[], bool] = lambda: False,
    checksums: dict[str, int] | None = None,
    transfers_max: int = COPIES_MAX,
) -> None:
    """Copy immutable files, using hard links where possible.

    Args:
        source: The file system to read from.
        target: The file system to write to.
        paths: Pairs of source and target path, which are copied roughly in this order. The
            target paths must not exist.
        stopped: A callable that returns true to skip the remaining files.
        checksums: Receives the CRC-32 of each file, under both of its paths.
        transfers_max: The number of files whose data is transferred concurrently. A file that is
            being closed does not count.
    """
    transfers = Semaphore(transfers_max)

    def copy(pair: tuple[str, str]) -> None:
        path, new = pair
        chunks: Iterable[bytes] = ()
        checksum = 0

        def create() -> BinaryIO:
            nonlocal chunks
            transfer.enter_context(transfers)
            if stopped():
                raise _CopyStoppedError
            rest = source.chunks(path)
            chunks = chain([next(rest, b"")], rest)  # a missing source must not leave an empty copy
            return target.open_new(new)

        def fill(file: BinaryIO) -> None:
            nonlocal checksum
            checksum = 0
            for chunk in chunks:
                write_all(file, chunk)
                if checksums is not None:
                    checksum = zlib_ng.crc32(chunk, checksum)
            transfer.close()  # the next transfer starts before the file closes

        def start_over() -> None:
            transfer.close()
            target.remove(new)

        with ExitStack() as transfer, suppress(_CopyStoppedError):
            if isinstance(target, HdfsFiles):
                hdfs.write_with_retries(create, fill, start_over)
            else:
                with create() as file:
                    fill(file)
            if checksums is not None:
                checksums.update(dict.fromkeys(pair, checksum))

    unlinked = []
    for path, new in paths:
        if stopped():
            break
        if not _link(source, path, target, new):
            unlinked.append((path, new))
        elif checksums is not None:
            checksums[path] = checksums[new] = crc32_of(source.chunks(path))
    with ThreadPoolExecutor(COPIES_MAX, "flowyarn-copy") as threads:
        for _ in threads.map(copy, unlinked):
            pass  # iterating re-raises the exception of a failed copy


def crc32_of(chunks: Iterable[bytes]) -> int:
    """Return the CRC-32 of the concatenated chunks."""
    checksum = 0
    for chunk in chunks:
        checksum = zlib_ng.crc32(chunk, checksum)
    return checksum


def write_all(file: BinaryIO, data: bytes) -> None:
    """Write all of `data`, also to an unbuffered file that accepts only a part at a time."""
    written = file.write(data)
    while written < len(data):
        written += file.write(data[written:])


def _link(source: Files, path: str, target: Files, copy: str) -> bool:
    """Try to create a hard link, and return whether that succeeded."""
    if not (isinstance(source, LocalFiles) and isinstance(target, LocalFiles)):
        return False
    try:
        # A hard link shares its permissions with the original, which may belong to a savepoint, so
        # never change them. Working files are in a private directory and can have any permissions.
        mode = stat.S_IMODE(os.stat(local_path(path)).st_mode)
        if target.is_durable and mode != _parent_mode(local_path(copy)) & 0o644:
            return False
        os.link(local_path(path), local_path(copy))
    except OSError:  # hard links cannot cross devices, and some file systems do not support them
        return False
    return True


def files_of(path: str, *, durable: bool = True) -> Files:
    """Return the file system for a path or URL. See `LocalFiles` for `durable`.

    Raises:
        ConfigurationError: If no installed library supports the scheme, or the Hadoop configuration
            does not specify the HDFS address.
    """
    if is_local(path):
        return LocalFiles(durable=durable)
    hdfs.filesystem(path)
    return HdfsFiles() if path.partition(":")[0].lower() in hdfs.SCHEMES else ObjectFiles()
