"""A writer whose `hsync` hangs or panics, as hdfs-native can after a connection breaks."""

from __future__ import annotations

from threading import Event
from types import SimpleNamespace

import pytest

from flowyarn.errors import ClusterUnreachableError
from flowyarn.hadoop import hdfs


def test_hanging_hsync_times_out_and_fails_later_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(hdfs.DATA_NODE_TIMEOUT_VARIABLE, "0.05")
    released = Event()
    file = hdfs._OpenFile(SimpleNamespace(hsync=released.wait, close=list), "hdfs://nn/part", list)
    try:
        for call in (file.hsync, file.close):
            with pytest.raises(ClusterUnreachableError, match=r"hdfs://nn/part within 0\.05 s"):
                call()
    finally:
        released.set()


def test_hsync_outlasts_the_timeout_while_no_name_node_responds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(hdfs.DATA_NODE_TIMEOUT_VARIABLE, "0.5")
    is_active = Event()
    hdfs._OpenFile(SimpleNamespace(hsync=is_active.wait), "hdfs://nn/part", is_active.set).hsync()


def test_panic_in_hsync_reaches_the_caller() -> None:
    class PanicException(BaseException):
        """Like the exception that a Rust library raises."""

    def panic() -> None:
        raise PanicException

    with pytest.raises(PanicException):
        hdfs._OpenFile(SimpleNamespace(hsync=panic), "hdfs://nn/part", list).hsync()
