import io
import threading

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
