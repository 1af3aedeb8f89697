from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Types
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network.buffer_debloater import BufferDebloater
from flowyarn_engine.network.channels import LOCAL_ROWS_MAX, LocalChannel, Outgoing, ignore
from flowyarn_engine.network.elements import Watermark

QUICK = BufferDebloater(1)
QUICK.record_processed(1_000_000, 0.001)


def rows(*values: Any) -> RecordBatch:
    return RecordBatch.from_rows(list(values))


@pytest.mark.parametrize("bytes_max", [1 << 20, 2_000])
def test_local_channel_is_bounded(bytes_max: int) -> None:
    arrivals: list[int] = []
    channel = LocalChannel(bytes_max, QUICK, partial(arrivals.append, 1))
    unblocked: list[int] = []
    channel.on_unblocked = partial(unblocked.append, 1)
    sent = 0
    while channel.send(Outgoing(rows(*range(512)), shared=False)):
        sent += 512
        assert sent <= LOCAL_ROWS_MAX
    assert len(arrivals) == sent // 512 + 1
    while not unblocked:
        assert channel.take() is not None
    assert channel.send(Outgoing(Watermark(1), shared=False))


def columns(*values: int) -> RecordBatch:
    return RecordBatch.from_columns(pa.record_batch([pa.array(values)], ["a"]), Types.LONG())


@pytest.mark.parametrize("batch", [rows, columns])
def test_local_channel_capacity_follows_consumer_throughput(
    batch: Callable[[int], RecordBatch],
) -> None:
    pace = BufferDebloater(1)
    channel = LocalChannel(1 << 20, pace, ignore)
    assert not channel.send(Outgoing(batch(1), shared=False)), "the throughput is not yet known"
    channel.take()
    pace.record_processed(1, 0.01)
    sent = 1
    while channel.send(Outgoing(batch(1), shared=False)):
        sent += 1
    assert sent == pace.rows == 20


@pytest.mark.parametrize("shared", [True, False])
def test_consumer_does_not_exclusively_own_a_batch_shared_with_other_channels(shared: bool) -> None:
    channel = LocalChannel(1 << 20, QUICK, ignore)
    channel.send(Outgoing(RecordBatch([["a"]], None, private=True), shared=shared))
    element = channel.take()
    assert isinstance(element, RecordBatch) and element.private is not shared


def test_discarded_local_channel_returns_no_elements() -> None:
    channel = LocalChannel(1 << 20, QUICK, ignore)
    channel.send(Outgoing(rows(1), shared=False))
    channel.close(discard=True)
    assert channel.take() is None


def test_local_channel_is_readable_after_producer_finishes() -> None:
    channel = LocalChannel(1 << 20, QUICK, ignore)
    channel.send(Outgoing(rows(1), shared=False))
    channel.close(discard=False)
    element = channel.take()
    assert isinstance(element, RecordBatch) and element.rows() == [1]
