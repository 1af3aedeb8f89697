"""What checkpoints need of a file system: the one place of this package that does I/O.

Nothing here makes a directory that is missing, but where it is asked to: see store.py for why.
"""

from __future__ import annotations

import errno
import io
import os
import shutil
import stat
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import BinaryIO, Final, Protocol

from flowyarn.hadoop import hdfs
from flowyarn.io.filesystems import is_local, local_path, reading, writing
from flowyarn_engine.checkpoint.hdfs_files import HdfsFiles
from flowyarn_engine.checkpoint.object_files import ObjectFiles

#: The number of files that are copied at the same time: HDFS takes half a second for each, however
#: small it is.
COPIES_MAX: Final = 8
#: Files are copied in portions of this size.
_COPIED_BYTES: Final = 4 << 20
#: The permissions of a directory that only its owner can open.
PRIVATE: Final = 0o700


class Files(Protocol):
    """What checkpoints need of a file system; all but `make_directories` want the parent to exist.

    A new file or directory takes its permissions from its parent directory.

    All methods raise FlowyarnError if something goes wrong, or may have.
    """

    def make_directory(self, path: str) -> None:
        """Make a directory where nothing is yet."""

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents. `mode` applies only if it is new."""

    def create(self, path: str, data: bytes) -> None:
        """Write a file where nothing is yet; it is on disk when this returns."""

    def rename(self, source: str, target: str) -> None:
        """Give a file or directory another path, where nothing is yet; atomically."""

    def move_away(self, path: str, target: str) -> None:
        """Rename what is to be removed; remove it where renaming would copy it."""

    def remove(self, path: str) -> None:
        """Remove a file, or a directory with all that it holds; nothing there is fine."""

    def exists(self, path: str) -> bool:
        """Whether there is something at that path."""

    def names(self, path: str) -> list[str]:
        """What is in a directory, by name; a directory that is missing has nothing in it."""

    def read(self, path: str) -> bytes:
        """All of a file."""

    def open_new(self, path: str) -> BinaryIO:
        """A file where nothing is yet, to be written; closing it puts it on disk, whole."""

    def open(self, path: str) -> BinaryIO:
        """A file to be read, and sought in."""


class LocalFiles:
    """The disk of this machine, or what is mounted there."""

    def make_directory(self, path: str) -> None:
        """Make a directory where nothing is yet."""
        with writing(path):
            _make_directory(local_path(path), _parent_mode(local_path(path)))

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents. `mode` applies only if it is new."""
        with writing(path):
            local = local_path(path).rstrip("/") or "/"
            if mode is not None:
                os.makedirs(os.path.dirname(local) or ".", exist_ok=True)
                with suppress(FileExistsError):
                    _make_directory(local, mode)
            os.makedirs(local, exist_ok=True)

    def create(self, path: str, data: bytes) -> None:
        """Write a file where nothing is yet; it is on disk when this returns."""
        with writing(path), open(local_path(path), "xb", opener=_open_like_parent) as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())

    def rename(self, source: str, target: str) -> None:
        """Give a file or directory another path, where nothing is yet; atomically.

        The operating system would replace a file, so this one looks first.
        """
        with writing(target):
            if os.path.lexists(local_path(target)):
                raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST))
            os.rename(local_path(source), local_path(target))
            directory = os.open(os.path.dirname(local_path(target)), os.O_RDONLY)
            try:
                os.fsync(directory)  # without this the name is lost if the machine stops now
            finally:
                os.close(directory)

    def move_away(self, path: str, target: str) -> None:
        """Rename what is to be removed."""
        self.rename(path, target)

    def remove(self, path: str) -> None:
        """Remove a file, or a directory with all that it holds; nothing there is fine."""
        with writing(path):
            local = local_path(path)
            if os.path.isdir(local):
                shutil.rmtree(local)
            elif os.path.exists(local):
                os.unlink(local)

    def exists(self, path: str) -> bool:
        """Whether there is something at that path."""
        with reading(path):
            try:
                os.stat(local_path(path))
            except FileNotFoundError:
                return False
            return True

    def names(self, path: str) -> list[str]:
        """What is in a directory, by name; a directory that is missing has nothing in it."""
        with reading(path):
            try:
                return sorted(os.listdir(local_path(path)))
            except FileNotFoundError:
                return []

    def read(self, path: str) -> bytes:
        """All of a file."""
        with reading(path), open(local_path(path), "rb") as file:
            return file.read()

    def open_new(self, path: str) -> BinaryIO:
        """A file where nothing is yet, to be written; closing it puts it on disk, whole."""
        with writing(path):
            return _SyncedFile(local_path(path))

    def open(self, path: str) -> BinaryIO:
        """A file to be read, and sought in."""
        with reading(path):
            return open(local_path(path), "rb")


def _parent_mode(path: str) -> int:
    return stat.S_IMODE(os.stat(os.path.dirname(path) or ".").st_mode) & 0o775


def _make_directory(path: str, mode: int) -> None:
    os.mkdir(path, mode)
    # The umask must not override configured permissions. The set-group-ID bit is inherited.
    with suppress(PermissionError):  # some mounted file systems have no permissions
        os.chmod(path, mode | os.stat(path).st_mode & stat.S_ISGID)


def _open_like_parent(path: str, flags: int) -> int:
    mode = _parent_mode(path) & 0o644
    descriptor = os.open(path, flags, mode)
    with suppress(PermissionError):
        os.fchmod(descriptor, mode)
    return descriptor


class _SyncedFile(io.FileIO):
    """A new file that is on disk when it is closed."""

    def __init__(self, path: str) -> None:
        super().__init__(path, "xb", opener=_open_like_parent)

    def close(self) -> None:
        """Wait for the disk."""
        if not self.closed:
            os.fsync(self.fileno())
        super().close()


def copy_files(
    source: Files,
    target: Files,
    paths: Iterable[tuple[str, str]],
    copies_max: int = COPIES_MAX,
    stopped: Callable[[], bool] = lambda: False,
) -> None:
    """Copy files that never change; on one disk they are linked.

    Args:
        source: where they are.
        target: where nothing is yet.
        paths: of each file, there and here.
        copies_max: files that are copied at the same time.
        stopped: whether the others are not wanted any more.
    """

    def copy(path: tuple[str, str]) -> None:
        if not stopped():
            _copy(source, path[0], target, path[1])

    with ThreadPoolExecutor(copies_max, "flowyarn-copy") as threads:
        for _ in threads.map(copy, paths):
            pass  # raises the exception that a copy has raised, if any


def _copy(source: Files, path: str, target: Files, copy: str) -> None:
    if _can_link(source, path, target, copy):
        try:
            os.link(local_path(path), local_path(copy))
        except OSError:
            pass  # hard links do not reach another disk, and some file systems have none
        else:
            with suppress(PermissionError):  # RocksDB creates its files with the umask
                os.chmod(local_path(copy), _parent_mode(local_path(copy)) & 0o644)
            return
    with source.open(path) as data, target.open_new(copy) as file:
        shutil.copyfileobj(data, file, _COPIED_BYTES)


def _can_link(source: Files, path: str, target: Files, copy: str) -> bool:
    """Return whether a hard link can stand for a copy. Links share their permissions."""
    if not (isinstance(source, LocalFiles) and isinstance(target, LocalFiles)):
        return False
    with writing(copy):
        is_private = _parent_mode(local_path(copy)) == PRIVATE
    with reading(path):
        # A private copy of a checkpoint must not lock other users out of the original.
        return not is_private or not _parent_mode(local_path(path)) & 0o077


def files_of(path: str) -> Files:
    """The file system that a path or URL belongs to.

    Raises:
        ConfigurationError: nothing that is installed knows the scheme, or Hadoop's configuration
            does not say where that HDFS is.
    """
    if is_local(path):
        return LocalFiles()
    hdfs.filesystem(path)
    return HdfsFiles() if path.partition(":")[0].lower() in hdfs.SCHEMES else ObjectFiles()
