"""Timeouts for calls to remote file systems, whose client libraries can block indefinitely."""

from __future__ import annotations

import io
import threading
from collections.abc import Callable
from typing import Any, BinaryIO, Final, TypeVar, cast

from flowyarn.errors import ClusterError, ClusterUnreachableError, FlowyarnError
from flowyarn.hadoop import hdfs

#: The timeout per call, in seconds. A NameNode can pause for half a minute during garbage
#: collection, and the client also waits during a NameNode failover.
TIMEOUT: Final = 60.0 + hdfs.retry_timeout_s()
#: The bytes that one call reads or writes.
BUFFER_BYTES: Final = 1024 * 1024

T = TypeVar("T")


def call_with_timeout(path: str, call: Callable[[], T], timeout: float = TIMEOUT) -> T:
    """Run a call to the file system of `path` with a timeout, and return its result.

    The call runs in its own thread, which is abandoned on a timeout. The request may still be
    executed afterward, and later calls do not wait for it.

    Raises:
        ClusterUnreachableError: If the call times out.
        FlowyarnError: If the call fails.
    """
    returned: list[T] = []
    raised: list[Exception] = []

    def run() -> None:
        try:
            returned.append(call())
        # fsspec implementations raise arbitrary exception types.
        except Exception as error:
            raised.append(error)

    thread = threading.Thread(target=run, name="remote file system", daemon=True)
    thread.start()
    thread.join(timeout)
    if returned:
        return returned[0]
    if raised:
        raise _translated(raised[0], path) from raised[0]
    raise ClusterUnreachableError(
        f"request for {path} timed out after {timeout:g} s",
        hint="check that the file system is running and reachable from this machine",
    )


def _translated(error: Exception, path: str) -> FlowyarnError:
    if isinstance(error, FlowyarnError):
        return error
    if path.partition(":")[0] in hdfs.SCHEMES:
        return hdfs.translated(error, path)
    if isinstance(error, FileNotFoundError):
        return ClusterError(f"{path} does not exist", detail=str(error))
    return ClusterError(
        f"cannot access or modify {path}", detail=f"{type(error).__name__}: {error}"
    )


def reader(path: str, file: Any, timeout: float = TIMEOUT) -> BinaryIO:
    """Wrap a file opened for reading with a buffer and a timeout per call."""
    return io.BufferedReader(_RemoteFile(path, file, timeout, writes=False), BUFFER_BYTES)


def writer(path: str, file: Any, timeout: float = TIMEOUT) -> BinaryIO:
    """Wrap a file opened for writing with a buffer and a timeout per call.

    The caller must close the returned stream to complete the file.
    """
    return _Writer(_RemoteFile(path, file, timeout, writes=True), BUFFER_BYTES)


class _Writer(io.BufferedWriter):
    """A buffered writer that passes on large `bytes` objects without copying them."""

    def write(self, data: Any) -> int:
        if not isinstance(data, bytes) or len(data) < BUFFER_BYTES:
            return super().write(data)
        self.flush()
        self.raw.write(data)
        return len(data)


class _RemoteFile(io.RawIOBase):
    """An unbuffered remote file whose calls have a timeout.

    After one call has failed, later calls raise the same error.
    """

    def __init__(self, path: str, file: Any, timeout: float, writes: bool) -> None:
        self._path = path
        self._file = file
        self._timeout = timeout
        self._writes = writes
        self._failure: FlowyarnError | None = None

    def readable(self) -> bool:
        return not self._writes

    def writable(self) -> bool:
        return self._writes

    def seekable(self) -> bool:
        return not self._writes

    def tell(self) -> int:  # prose: ok
        self._check()
        return cast(int, self._file.tell())

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        self._check()
        self._file.seek(offset, whence)
        return self.tell()

    def readinto(self, buffer: Any) -> int:
        data = self._call("read", len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def write(self, data: Any) -> int:
        # Copy the data, because a call that timed out continues in its thread while the caller
        # reuses the buffer.
        self._call("write", bytes(data))
        return len(data)

    def close(self) -> None:
        if not self.closed:
            try:
                if self._failure is None:
                    self._call("close")
            finally:
                super().close()

    def _call(self, method: str, *arguments: Any) -> Any:
        self._check()
        file = self._file
        try:
            return call_with_timeout(
                self._path, lambda: getattr(file, method)(*arguments), self._timeout
            )
        except FlowyarnError as error:
            self._failure = error
            # Client libraries close a file when its last reference is dropped, and closing can hang
            # too. Drop this thread's references, so that the file is closed by the background
            # thread that is already stuck in the timed-out call.
            self._file = file = None
            raise

    def _check(self) -> None:
        if self._failure is not None:
            raise self._failure
