"""Checkpoints in object stores: S3 and whatever else fsspec knows."""

from __future__ import annotations

from collections.abc import Callable
from glob import has_magic
from typing import Any, BinaryIO, Final, TypeVar

from flowyarn.errors import ClusterError
from flowyarn.hadoop import hdfs
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import remote

#: Object stores have no directories. This empty file stands for an empty one, and `names` leaves it
#: out.
_MARK: Final = ".directory"

T = TypeVar("T")


class ObjectFiles:
    """A file system of fsspec's in which a file's path needs no directories.

    A file is there as a whole or not at all. So a checkpoint is, too: renaming its metadata is one
    request that writes the target, and one that deletes the source.

    *Not promised:* that one of two JobManagers is refused. Whether a directory is missing or a name
    taken is looked up before the request that depends on it. So one JobManager only may lead a job;
    and a renaming that was given up may, if it is under way just then, come after
    `CheckpointStore.settle` has looked.

    Args:
        timeout: seconds that a call may take.
    """

    def __init__(self, timeout: float = remote.TIMEOUT) -> None:
        self._timeout = timeout

    def make_directory(self, path: str) -> None:
        """Make a directory where nothing is yet."""
        self.create(join(path, _MARK), b"", new=path)

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Make a directory; those above it need nothing but that one."""
        self._ask(join(path, _MARK), lambda files, mark: files.pipe_file(mark, b""))

    def create(self, path: str, data: bytes, new: str = "") -> None:
        """Write a file by one request. Nothing may be there yet, or at the path `new`."""
        self._check_new(new or path)
        self._ask(path, lambda files, plain: files.pipe_file(plain, data))

    def rename(self, source: str, target: str) -> None:
        """Give a file or directory another path, where nothing is yet; a directory file by file."""
        self._check_new(target)

        def move(files: Any, old: str) -> None:
            new = files._strip_protocol(target)
            files_below = files.find(old)
            if not files_below:
                raise FileNotFoundError(source)
            for file in files_below:  # `mv` of fsspec would take a path with brackets for a pattern
                files.cp_file(file, new + file[len(old) :])
                files.rm_file(file)

        self._ask(source, move)

    def move_away(self, path: str, target: str) -> None:
        """Remove a file or directory; renaming it first would copy all that it holds."""
        self.remove(path)

    def remove(self, path: str) -> None:
        """Remove a file, or a directory with all that it holds; nothing there is fine."""

        def remove(files: Any, plain: str) -> None:
            if has_magic(plain):  # `rm` of fsspec would take a path with brackets for a pattern
                for file in files.find(plain):
                    files.rm_file(file)
                return
            try:
                files.rm(plain, recursive=True)
            except FileNotFoundError:
                return

        self._ask(path, remove)

    def exists(self, path: str) -> bool:
        """Whether there is something at that path."""
        return self._ask(path, lambda files, plain: bool(files.exists(plain)))

    def names(self, path: str) -> list[str]:
        """What is in a directory, by name; a directory that is missing has nothing in it."""
        return sorted(set(self._listed(path)) - {_MARK})

    def _listed(self, path: str) -> list[str]:
        def listed(files: Any, plain: str) -> list[str]:
            try:
                entries = files.ls(plain, detail=False)
            except FileNotFoundError:
                return []
            return [one.rstrip("/").rpartition("/")[2] for one in entries]

        return self._ask(path, listed)

    def _check_new(self, path: str) -> None:
        directory, _, name = path.rpartition("/")
        inside = self._listed(directory)
        if not inside:
            raise ClusterError(f"{directory} does not exist", detail=f"{path} was to be written")
        if name in inside:
            raise ClusterError(f"{path} exists already")

    def read(self, path: str) -> bytes:
        """All of a file."""
        return self._ask(path, lambda files, plain: bytes(files.cat_file(plain)))

    def open_new(self, path: str) -> BinaryIO:
        """A file where nothing is yet, to be written; it is there when it is closed."""
        self._check_new(path)
        file = self._ask(path, lambda files, plain: files.open(plain, "wb"))
        return remote.writer(path, file, self._timeout)

    def open(self, path: str) -> BinaryIO:
        """A file to be read, and sought in."""
        file = self._ask(path, lambda files, plain: files.open(plain, "rb"))
        return remote.reader(path, file, self._timeout)

    def _ask(self, path: str, call: Callable[[Any, str], T]) -> T:
        files = hdfs.filesystem(path)

        def asked() -> T:
            # Other processes write there, too, so cached listings are useless.
            files.invalidate_cache()
            return call(files, files._strip_protocol(path))

        return remote.answer(path, asked, self._timeout)
