"""Tests of `ReducingUpsertSink`, which buffers changes and writes the last row per key."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

import pytest

from flowyarn.connectors.kafka.reducing_upsert_sink import ReducingUpsertSink
from flowyarn.datastream.operator_specs import SinkSpec
from flowyarn.io.base import Sink, SinkWriter, SinkWriterContext, WriteContext
from flowyarn.testing import OperatorHarness

#: The written records. This is a module global because the sink is pickled.
written: list[Any] = []


class Recording(Sink):
    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        return RecordingWriter()


class RecordingWriter(SinkWriter):
    def write(self, value: Any, context: WriteContext) -> None:
        written.append((*value, context.timestamp))

    def flush(self, end_of_input: bool) -> None:
        written.append("flushed")


def seen() -> list[Any]:
    messages = list(written)
    written.clear()
    return messages


@pytest.fixture
def harness() -> Iterator[OperatorHarness]:
    written.clear()
    sink = ReducingUpsertSink(Recording(), [1], max_rows=3, interval_ms=1000)
    with OperatorHarness(SinkSpec(sink=sink), checkpointed=True) as harness:
        yield harness


def test_sink_writes_last_row_per_key(harness: OperatorHarness) -> None:
    harness.process_elements((1, "a"), (2, "b"), (3, "a"), timestamps=[5, None, 6])
    assert seen() == []
    harness.process_elements((4, "c"), (5, "c"))
    assert seen() == [(3, "a", 6), (2, "b", None), (4, "c", None)], (
        "the third key should trigger a flush"
    )
    harness.advance_time(999)
    assert seen() == []
    harness.advance_time(1)
    assert seen() == [(5, "c", None)]


def test_positive_and_negative_zero_are_different_keys(harness: OperatorHarness) -> None:
    harness.process_elements((1, 0.0), (2, -0.0), (3, 0.0))
    harness.advance_time(1000)
    assert [number for number, *_ in seen()] == [3, 2]


def test_checkpoint_flushes_buffer(harness: OperatorHarness) -> None:
    harness.process_elements((1, "a"), (2, "a"))
    harness.snapshot()
    assert seen() == [(2, "a", None), "flushed"]
    harness.advance_time(600)
    harness.process_elements((3, "a"))
    harness.advance_time(600)
    assert seen() == [(3, "a", None)]
