import io
import threading
from contextlib import closing
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.errors import ClusterError, ClusterUnreachableError
from flowyarn_engine.checkpoint import remote


def test_slow_remote_storage_call_times_out_but_keeps_running_in_the_background() -> None:
    allowed, done = threading.Event(), threading.Event()

    def call() -> None:
        allowed.wait()
        done.set()

    with pytest.raises(
        ClusterUnreachableError, match=r"request for s3://a/b timed out after 0.001 s"
    ):
        remote.call_with_timeout("s3://a/b", call, timeout=0.001)
    allowed.set()
    assert done.wait(DEADLINE_S)


def test_call_after_a_timeout_does_not_wait_for_the_abandoned_call() -> None:
    allowed = threading.Event()
    with closing(remote.CallThread("s3://a/b", timeout=0.5)) as thread:
        with pytest.raises(ClusterUnreachableError):
            thread.run(allowed.wait)
        assert thread.run(lambda: 7) == 7
    allowed.set()


class Recording(io.BytesIO):
    """A file that records the threads that access it."""

    def __init__(self) -> None:
        super().__init__(b"content")
        self.threads: set[threading.Thread] = set()

    def read(self, size: int | None = -1) -> bytes:
        self.threads.add(threading.current_thread())
        return super().read(size)

    def write(self, data: Any) -> int:
        self.threads.add(threading.current_thread())
        return super().write(data)


def test_writer_uses_one_thread_until_it_is_closed() -> None:
    target = Recording()
    with remote.writer("s3://a/b", target) as file:
        for _ in range(3):
            file.write(bytes(remote.BUFFER_BYTES))
    [thread] = target.threads
    thread.join(DEADLINE_S)
    assert not thread.is_alive()


def test_open_reader_keeps_no_thread() -> None:
    source = Recording()
    with remote.reader("s3://a/b", source) as file:
        assert file.read(1) == b"c"
        [thread] = source.threads
        thread.join(DEADLINE_S)
        assert not thread.is_alive()


class Full(io.BytesIO):
    """A file that fails every write and counts the attempts."""

    calls = 0

    def write(self, data: object) -> int:
        self.calls += 1
        raise ValueError("no space")


def test_writer_stops_using_file_after_failure() -> None:
    full = Full()
    file = remote.writer("s3://a/b", full)
    file.write(b"a")
    for change in (file.flush, file.flush, file.close):
        with pytest.raises(
            ClusterError, match="cannot access or modify s3://a/b\nValueError: no space"
        ):
            change()
    assert full.calls == 1
    assert not full.closed


def test_writer_keeps_the_order_of_small_and_large_writes() -> None:
    target, parts = io.BytesIO(), [b"a", b"b" * remote.BUFFER_BYTES, b"c"]
    file = remote.writer("s3://a/b", target)
    assert [file.write(part) for part in parts] == list(map(len, parts))
    file.flush()
    assert target.getvalue() == b"".join(parts)
