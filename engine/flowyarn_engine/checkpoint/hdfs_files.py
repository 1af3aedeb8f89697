"""Access to checkpoint files on HDFS.

The NameNode enforces the preconditions of the `Files` interface, such as that a new file must not
exist yet.
"""

from __future__ import annotations

import atexit
import io
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from typing import Any, BinaryIO, Final

from flowyarn.errors import FlowyarnError
from flowyarn.hadoop import hdfs
from flowyarn_engine.checkpoint import remote

#: The delays before each check of a file that is being closed, in seconds.
_CLOSE_CHECK_DELAYS_S: Final = (0.02, 0.04, 0.08, 0.16, 0.16, 0.16)
_CLOSE_THREAD: Final = "hdfs-close"
#: The time for which an exiting process waits for these threads, in seconds.
_EXIT_WAIT_S: Final = 5.0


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
        self._make_directory(path, self._parent_mode(path))

    def make_directories(self, path: str, mode: int | None = None) -> None:
        """Create a directory and its missing parents.

        The permissions in `mode` apply only if the directory does not exist yet.
        """
        if mode is None:
            self._call("mkdirs", path, 0o755, True)
        elif not self.exists(path):
            self._call("mkdirs", _parent(path), 0o755, True)
            self._make_directory(path, mode)

    def _make_directory(self, path: str, mode: int) -> None:
        self._call("mkdirs", path, mode, False)
        self._undo_umask(path, mode)

    def _undo_umask(self, path: str, mode: int) -> None:
        """Set the mode of a new path again, because Hadoop's umask may have restricted it."""
        if mode & 0o077:  # a private path needs no second request
            self._call("set_permission", path, mode)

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
        file = _NewFile(path, self._call("create", path, options))
        self._undo_umask(path, mode)
        return remote.writer(path, file, self._timeout)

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

        with closing(remote.CallThread(path, self._timeout)) as thread:
            while chunk := thread.run(next_chunk):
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


class _NewFile:
    """An hdfs-native writer of a new file, whose `close` returns once all blocks are complete.

    The NameNode refuses to close a file until a DataNode has reported the last block. That report
    can arrive just after the client's request, and hdfs-native then waits 500 ms before it asks
    again. A checkpoint would wait twice: for its state, and for its metadata. So if closing takes
    long, this class checks whether the blocks are complete, and then closes the file by recovering
    its lease. The later request of hdfs-native has no effect, and its result is ignored.

    The check identifies the file by its path, so no other client may write to the same path.
    """

    def __init__(self, path: str, writer: Any) -> None:
        self._path = path
        # Use the native writer directly, and disable its wrapper's finalizer by marking the wrapper
        # as closed. The finalizer would close the file, which blocks for about 15 seconds after a
        # failed write. In a forked child, it would block indefinitely.
        io.RawIOBase.close(writer)
        self._writer = writer.inner
        self._size = 0

    def write(self, data: bytes) -> None:
        """Append to the file."""
        self._writer.write(data)
        self._size += len(data)

    def close(self) -> None:
        """Complete the replicas, and wait until the NameNode has closed the file."""
        errors: list[BaseException] = []
        thread = threading.Thread(
            target=_close, args=(self._writer, errors), name=_CLOSE_THREAD, daemon=True
        )
        thread.start()
        for delay_s in _CLOSE_CHECK_DELAYS_S:
            thread.join(delay_s)
            if not thread.is_alive():
                break
            with suppress(FlowyarnError, *hdfs.native_errors()):  # the writer reports real failures
                if self._size and self._close_if_complete():
                    return
        thread.join()
        if errors:
            raise errors.pop()

    def _close_if_complete(self) -> bool:
        """Close the file if all of its blocks are complete, and return whether it is closed."""
        files = hdfs.filesystem(self._path)
        # A reader's length counts only complete blocks. The length in the file's status would not
        # do: after a pipeline recovery, it includes bytes that are still in transit, and lease
        # recovery would cut them off.
        complete_bytes = len(files.client.read(_strip_scheme(self._path)))
        return complete_bytes == self._size and hdfs.recover_lease(files, self._path)


def _close(writer: Any, errors: list[BaseException]) -> None:
    try:
        writer.close()
    except BaseException as error:  # a panic in hdfs-native is not an `Exception`
        errors.append(error)


@atexit.register
def _await_close_threads() -> None:
    """Wait for the threads, because one that leaves hdfs-native during the exit aborts Python."""
    deadline_s = time.monotonic() + _EXIT_WAIT_S
    for thread in threading.enumerate():
        if thread.name == _CLOSE_THREAD and thread.is_alive():
            thread.join(max(0, deadline_s - time.monotonic()))


def _parent(path: str) -> str:
    return path.rstrip("/").rpartition("/")[0] + "/"


def _strip_scheme(path: str) -> str:
    """Return the path without its scheme and host."""
    plain: str = hdfs.filesystem(path)._strip_protocol(path)
    return plain
