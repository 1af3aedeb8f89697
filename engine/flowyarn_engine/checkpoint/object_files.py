"""Checkpoint files in S3 and other object stores that fsspec supports."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from glob import has_magic
from typing import Any, BinaryIO, Final, TypeVar

from flowyarn.errors import ClusterError
from flowyarn.hadoop import hdfs
from flowyarn.io.filesystems import join
from flowyarn_engine.checkpoint import remote

#: Object stores have no directories. This empty marker file represents an empty directory, and
#: `names` omits it.
_DIRECTORY_MARKER: Final = ".directory"

T = TypeVar("T")


class ObjectFiles:
    """Checkpoint file access for an object store, which has no real directories.

    The store is accessed through fsspec. Files are written atomically, so a checkpoint also
    completes atomically. Renaming the metadata file takes two requests: one writes the target, and
    one deletes the source.

    Fencing of a former leader JobManager is *not guaranteed*. Checking that the directory exists
    and that the name is unused is not atomic with the write that follows. Therefore, only one
    JobManager may lead a job. Also, a rename that timed out may still be in flight. It can take
    effect after `CheckpointStore.settle` has checked whether the checkpoint completed.

    Args:
        timeout: The timeout per call, in seconds.
    """

    def __init__(self, timeout: float = remote.TIMEOUT) -> None:
        self._timeout = timeout

    def make_directory(self, path: str) -> None:
        """Create a directory. The path must not exist."""
        self.create(join(path, _DIRECTORY_MARKER), b"", new=path)

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory, and implicitly its parents. `mode` is ignored."""
        self._call(join(path, _DIRECTORY_MARKER), lambda files, mark: files.pipe_file(mark, b""))

    def create(self, path: str, data: bytes, new: str = "") -> None:
        """Write a new file in one request, after checking that it does not exist.

        If `new` is set, the check applies to that path instead of `path`.
        """
        self._check_new(new or path)
        self._call(path, lambda files, plain: files.pipe_file(plain, data))

    def rename(self, source: str, target: str) -> None:
        """Rename a file, or a directory file by file. The target must not exist."""
        self._check_new(target)

        def move(files: Any, old: str) -> None:
            new = files._strip_protocol(target)
            files_below = files.find(old)
            if not files_below:
                raise FileNotFoundError(source)
            for file in files_below:  # fsspec's `mv` treats a path with brackets as a glob
                files.cp_file(file, new + file[len(old) :])
                files.rm_file(file)

        self._call(source, move)

    def move_away(self, path: str, target: str) -> None:
        """Delete `path` instead of moving it to `target`, because a move would copy the data."""
        self.remove(path)

    def remove(self, path: str) -> None:
        """Delete a file, or a directory recursively. Ignore a missing path."""

        def remove(files: Any, plain: str) -> None:
            if has_magic(plain):  # fsspec's `rm` treats a path with brackets as a glob
                for file in files.find(plain):
                    files.rm_file(file)
                return
            try:
                files.rm(plain, recursive=True)
            except FileNotFoundError:
                return

        self._call(path, remove)

    def exists(self, path: str) -> bool:
        """Return whether the path exists."""
        return self._call(path, lambda files, plain: bool(files.exists(plain)))

    def names(self, path: str) -> list[str]:
        """Return the entry names of a directory, or an empty list if it does not exist."""
        return sorted(set(self._list_entries(path)) - {_DIRECTORY_MARKER})

    def _list_entries(self, path: str) -> list[str]:
        def listed(files: Any, plain: str) -> list[str]:
            try:
                entries = files.ls(plain, detail=False)
            except FileNotFoundError:
                return []
            return [entry.rstrip("/").rpartition("/")[2] for entry in entries]

        return self._call(path, listed)

    def _check_new(self, path: str) -> None:
        directory, _, name = path.rpartition("/")
        entries = self._list_entries(directory)
        if not entries:
            raise ClusterError(f"{directory} does not exist", detail=f"cannot write {path}")
        if name in entries:
            raise ClusterError(f"{path} already exists")

    def read(self, path: str) -> bytes:
        """Return the contents of a file."""
        return self._call(path, lambda files, plain: bytes(files.cat_file(plain)))

    def open_new(self, path: str) -> BinaryIO:
        """Open a new file for writing. The path must not exist, and the file appears on close."""
        self._check_new(path)
        file = self._call(path, lambda files, plain: files.open(plain, "wb"))
        return remote.writer(path, file, self._timeout)

    def open(self, path: str) -> BinaryIO:
        """Open a seekable file for reading."""
        file = self._call(path, lambda files, plain: files.open(plain, "rb"))
        return remote.reader(path, file, self._timeout)

    def chunks(self, path: str) -> Iterator[bytes]:
        """Yield the contents of a file in parts."""
        with self.open(path) as file:
            while chunk := file.read(remote.BUFFER_BYTES):
                yield chunk

    def range_reader(self, path: str) -> Callable[[int, int], bytes]:
        """Return a function that reads parts of a file, with one request for each part."""
        return lambda offset, size: self._call(
            path, lambda files, plain: bytes(files.cat_file(plain, offset, offset + size))
        )

    def _call(self, path: str, call: Callable[[Any, str], T]) -> T:
        files = hdfs.filesystem(path)

        def asked() -> T:
            # Other processes also write to the store, so cached listings may be stale.
            files.invalidate_cache()
            return call(files, files._strip_protocol(path))

        return remote.call_with_timeout(path, asked, self._timeout)
