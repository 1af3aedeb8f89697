"""Access to checkpoint files on HDFS.

The NameNode enforces the preconditions of the `Files` interface, such as that a new file must not
exist yet.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, BinaryIO

from flowyarn.hadoop import hdfs
from flowyarn_engine.checkpoint import remote


class HdfsFiles:
    """The file system for `hdfs:` and `viewfs:` URLs.

    Each call looks up the client of the current process, so instances remain usable after a fork.

    Args:
        timeout: The timeout per call, in seconds.
    """

    def __init__(self, timeout: float = remote.TIMEOUT) -> None:
        self._timeout = timeout

    def make_directory(self, path: str) -> None:
        """Create a directory. The path must not exist.

        The path is checked first because the NameNode accepts an existing directory. Concurrent
        creation of the same directory is not detected.
        """
        if self.exists(path):
            raise hdfs.HdfsExistsError(f"{path} already exists on HDFS")
        self._call("mkdirs", path, self._parent_mode(path), False)

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents.

        The permissions in `mode` apply only if the directory does not exist yet.
        """
        if mode is None:
            self._call("mkdirs", path, 0o755, True)
        else:
            self._call("mkdirs", _parent(path), 0o755, True)
            self._call("mkdirs", path, mode, False)

    def _parent_mode(self, path: str) -> int:
        return int(self._call("get_file_info", _parent(path)).permission) & 0o775

    def create(self, path: str, data: bytes) -> None:
        """Write a new file and wait for its replicas to complete. The path must not exist."""
        hdfs.write_with_retries(
            lambda: self.open_new(path), lambda file: file.write(data), lambda: self.remove(path)
        )

    def rename(self, source: str, target: str) -> None:
        """Atomically rename a file or directory. The target must not exist."""
        client, paths = (
            hdfs.filesystem(target).client,
            (_strip_scheme(source), _strip_scheme(target)),
        )
        self._run_request(target, lambda: client.rename(*paths, False))

    def move_away(self, path: str, target: str) -> None:
        """Rename a path to `target`, where the caller will then delete it."""
        self.rename(path, target)

    def remove(self, path: str) -> None:
        """Delete a file, or a directory recursively. Ignore a missing path."""
        self._call("delete", path, True)

    def exists(self, path: str) -> bool:
        """Return whether the path exists."""
        try:
            self._call("get_file_info", path)
        except hdfs.HdfsNotFoundError:
            return False
        return True

    def names(self, path: str) -> list[str]:
        """Return the entry names of a directory, or an empty list if it does not exist."""
        client = hdfs.filesystem(path).client
        try:
            statuses = remote.call_with_timeout(
                path,
                lambda: hdfs.retry_once(lambda: list(client.list_status(_strip_scheme(path)))),
                self._timeout,
            )
        except hdfs.HdfsNotFoundError:
            return []
        return sorted(status.path.rpartition("/")[2] for status in statuses)

    def read(self, path: str) -> bytes:
        """Return the contents of a file."""
        with self.open(path) as file:
            return file.read()

    def open_new(self, path: str) -> BinaryIO:
        """Open a new file for writing. The path must not exist; closing completes the replicas."""
        from hdfs_native import WriteOptions

        mode = self._parent_mode(path) & 0o644
        options = WriteOptions(overwrite=False, create_parent=False, permission=mode)
        return remote.writer(path, self._call("create", path, options), self._timeout)

    def open(self, path: str) -> BinaryIO:
        """Open a seekable file for reading."""
        return remote.reader(path, self._call("read", path), self._timeout)

    def chunks(self, path: str) -> Iterator[bytes]:
        """Yield the contents of a file in parts.

        This sends one request per block to the DataNodes, whereas `open` sends one per read.
        """
        packets = iter(self._call("read", path))

        def next_chunk() -> bytes:
            parts, size = [], 0
            while size < remote.BUFFER_BYTES and (packet := next(packets, None)) is not None:
                parts.append(packet)
                size += len(packet)
            return b"".join(parts)

        while chunk := remote.call_with_timeout(path, next_chunk, self._timeout):
            yield chunk

    def range_reader(self, path: str) -> Callable[[int, int], bytes]:
        """Return a function that reads parts of a file. The NameNode is asked only once."""
        file = self._call("read", path)

        def read(offset: int, size: int) -> bytes:
            size = min(size, len(file) - offset)  # the client panics beyond the end
            if size <= 0:
                return b""
            return remote.call_with_timeout(
                path, lambda: bytes(file.read_range(offset, size)), self._timeout
            )

        return read

    def _call(self, method: str, path: str, *arguments: Any) -> Any:
        call = getattr(hdfs.filesystem(path).client, method)

        def request() -> Any:
            return call(_strip_scheme(path), *arguments)

        # Retry a call if its response is lost. Do not retry `create`, which is not idempotent: the
        # retry would mistake the file of the first attempt for another client's file.
        work = request if method == "create" else lambda: hdfs.retry_once(request)
        return self._run_request(path, work)

    def _run_request(self, path: str, request: Callable[[], Any]) -> Any:
        return hdfs.after_safe_mode(lambda: remote.call_with_timeout(path, request, self._timeout))


def _parent(path: str) -> str:
    return path.rstrip("/").rpartition("/")[0] + "/"


def _strip_scheme(path: str) -> str:
    """Return the path without its scheme and host."""
    plain: str = hdfs.filesystem(path)._strip_protocol(path)
    return plain
