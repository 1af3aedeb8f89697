"""Checkpoints on HDFS. The NameNode refuses what `Files` says must be refused."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, BinaryIO

from flowyarn.hadoop import hdfs
from flowyarn_engine.checkpoint import remote


class HdfsFiles:
    """HDFS by `hdfs:` and `viewfs:` URLs.

    Each call takes the client of its process, so that an object of this class survives a fork.

    Args:
        timeout: seconds that a call may take.
    """

    def __init__(self, timeout: float = remote.TIMEOUT) -> None:
        self._timeout = timeout

    def make_directory(self, path: str) -> None:
        """Make a directory where nothing is yet.

        The NameNode is content with a directory that exists, so this one looks first. Whoever makes
        the same one at the same moment is not noticed.
        """
        if self.exists(path):
            raise hdfs.HdfsExistsError(f"{path} exists already on HDFS")
        self._ask("mkdirs", path, self._parent_mode(path), False)

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents. `mode` applies only if it is new."""
        if mode is None:
            self._ask("mkdirs", path, 0o755, True)
        else:
            self._ask("mkdirs", _parent(path), 0o755, True)
            self._ask("mkdirs", path, mode, False)

    def _parent_mode(self, path: str) -> int:
        return int(self._ask("get_file_info", _parent(path)).permission) & 0o775

    def create(self, path: str, data: bytes) -> None:
        """Write a file where nothing is yet; its replicas are complete when this returns."""
        with self.open_new(path) as file:
            file.write(data)

    def rename(self, source: str, target: str) -> None:
        """Give a file or directory another path, where nothing is yet; atomically."""
        client, paths = hdfs.filesystem(target).client, (_plain(source), _plain(target))
        self._answer(target, lambda: client.rename(*paths, False))

    def move_away(self, path: str, target: str) -> None:
        """Rename what is to be removed."""
        self.rename(path, target)

    def remove(self, path: str) -> None:
        """Remove a file, or a directory with all that it holds; nothing there is fine."""
        self._ask("delete", path, True)

    def exists(self, path: str) -> bool:
        """Whether there is something at that path."""
        try:
            self._ask("get_file_info", path)
        except hdfs.HdfsNotFoundError:
            return False
        return True

    def names(self, path: str) -> list[str]:
        """What is in a directory, by name; a directory that is missing has nothing in it."""
        client = hdfs.filesystem(path).client
        try:
            statuses = remote.answer(
                path,
                lambda: hdfs.twice(lambda: list(client.list_status(_plain(path)))),
                self._timeout,
            )
        except hdfs.HdfsNotFoundError:
            return []
        return sorted(one.path.rpartition("/")[2] for one in statuses)

    def read(self, path: str) -> bytes:
        """All of a file."""
        with self.open(path) as file:
            return file.read()

    def open_new(self, path: str) -> BinaryIO:
        """A file where nothing is yet, to be written; closing it completes its replicas."""
        from hdfs_native import WriteOptions

        mode = self._parent_mode(path) & 0o644
        options = WriteOptions(overwrite=False, create_parent=False, permission=mode)
        return remote.writer(path, self._ask("create", path, options), self._timeout)

    def open(self, path: str) -> BinaryIO:
        """A file to be read, and sought in."""
        return remote.reader(path, self._ask("read", path), self._timeout)

    def _ask(self, method: str, path: str, *arguments: Any) -> Any:
        call = getattr(hdfs.filesystem(path).client, method)

        def ask() -> Any:
            return call(_plain(path), *arguments)

        # Other calls are repeated if the answer is lost. `create` is not: the second try would find
        # the first one's file and take it for somebody else's.
        work = ask if method == "create" else lambda: hdfs.twice(ask)
        return self._answer(path, work)

    def _answer(self, path: str, request: Callable[[], Any]) -> Any:
        return hdfs.after_safe_mode(lambda: remote.answer(path, request, self._timeout))


def _parent(path: str) -> str:
    return path.rstrip("/").rpartition("/")[0] + "/"


def _plain(path: str) -> str:
    """The path without scheme and host."""
    plain: str = hdfs.filesystem(path)._strip_protocol(path)
    return plain
