"""Timeouts for calls to remote file systems, whose client libraries can block indefinitely."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Callable
from contextlib import closing
from queue import Empty, SimpleQueue
from threading import Thread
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
    """Run one call in a `CallThread`, and return its result."""
    with closing(CallThread(path, timeout)) as thread:
        return thread.run(call)


class CallThread:
    """A thread that runs successive calls to a remote file system, with a timeout per call.

    A transfer uses one instance for all of its calls. With a new thread for each megabyte, an
    upload to HDFS would need about a fifth more CPU time.

    Args:
        path: The URL that the calls access.
        timeout: The timeout per call, in seconds.
    """

    def __init__(self, path: str, timeout: float = TIMEOUT) -> None:
        self._path = path
        self._timeout = timeout
        #: The queue of the running thread, if there is one. None in the queue ends the thread.
        self._tasks: SimpleQueue[Callable[[], None] | None] | None = None
        self._owner_pid = os.getpid()

    def run(self, call: Callable[[], T]) -> T:
        """Run a call, and return its result.

        On a timeout, the thread is abandoned. The request may still be executed afterward, and
        later calls do not wait for it.

        Raises:
            ClusterUnreachableError: If the call times out.
            FlowyarnError: If the call fails, or if Python is exiting.
        """
        if sys.is_finalizing():  # no other thread can run anymore
            raise ClusterError(f"cannot access {self._path} while Python is exiting")
        outcome: SimpleQueue[tuple[Any, BaseException | None]] = SimpleQueue()

        def task() -> None:
            try:
                outcome.put((call(), None))
            # fsspec implementations raise arbitrary exception types, and hdfs-native can panic.
            except BaseException as error:
                outcome.put((None, error))

        if self._tasks is None or self._owner_pid != os.getpid():  # no thread survives a fork
            tasks: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
            Thread(target=_run_tasks, args=(tasks,), name="remote file system", daemon=True).start()
            self._tasks, self._owner_pid = tasks, os.getpid()
        self._tasks.put(task)
        try:
            result, error = outcome.get(timeout=self._timeout)
        except Empty:
            self.close()
            raise ClusterUnreachableError(
                f"request for {self._path} timed out after {self._timeout:g} s",
                hint="check that the file system is running and reachable from this machine",
            ) from None
        if error is not None:
            raise _translated(error, self._path) from error
        return cast(T, result)

    def close(self) -> None:
        """Let the thread end after its current call. A later call starts a new thread."""
        if self._tasks is not None:
            self._tasks.put(None)
            self._tasks = None


def _run_tasks(tasks: SimpleQueue[Callable[[], None] | None]) -> None:
    while (task := tasks.get()) is not None:
        task()
        del task  # it refers to the file, which fsspec closes when its last reference is dropped


def _translated(error: BaseException, path: str) -> FlowyarnError:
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
        self._file = file
        self._thread = CallThread(path, timeout)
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
                # Threads cannot run during interpreter shutdown, so the file remains incomplete.
                if self._failure is None and not sys.is_finalizing():
                    self._call("close")
            finally:
                self._thread.close()
                super().close()

    def _call(self, method: str, *arguments: Any) -> Any:
        self._check()
        file = self._file
        try:
            return self._thread.run(lambda: getattr(file, method)(*arguments))
        except FlowyarnError as error:
            self._failure = error
            # fsspec closes a file when its last reference is dropped, and closing can hang too.
            # Drop this thread's references, so that the file is closed by the background thread
            # that is already stuck in the timed-out call.
            self._file = file = None
            raise
        finally:
            # Readers keep no thread, because their number can grow with the parallelism.
            if not self._writes or self._failure is not None:
                self._thread.close()

    def _check(self) -> None:
        if self._failure is not None:
            raise self._failure
