"""A writer whose `hsync` never returns, as in hdfs-native after a DataNode connection breaks."""

from __future__ import annotations

from threading import Event
from types import SimpleNamespace

import pytest

from flowyarn.errors import ClusterUnreachableError
from flowyarn.hadoop import hdfs


def test_hanging_hsync_times_out_and_fails_later_calls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(hdfs.DATA_NODE_TIMEOUT_VARIABLE, "0.05")
    released = Event()
    file = hdfs._OpenFile(SimpleNamespace(hsync=released.wait, close=list), "hdfs://nn/part")
    try:
        for call in (file.hsync, file.close):
            with pytest.raises(ClusterUnreachableError, match=r"hdfs://nn/part within 0\.05 s"):
                call()
    finally:
        released.set()
