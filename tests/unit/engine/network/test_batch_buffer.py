from __future__ import annotations

from array import array
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.network.batch_buffer import (
    BYTES_FULL,
    ROWS_FULL,
    BatchBuffer,
    approximate_bytes,
    merge,
)
from flowyarn_engine.network.buffer_debloater import ROWS_MAX

TYPE = Types.ROW_NAMED(["a"], [Types.LONG()])


def rows(*values: Any, stamps: list[int] | None = None, watermarks: Any = ()) -> RecordBatch:
    timestamps = None if stamps is None else array("q", stamps)
    return RecordBatch(list(values), None, timestamps, None, None, watermarks)


def columns(*values: int) -> RecordBatch:
    return RecordBatch.from_columns(pa.record_batch([pa.array(values, pa.int64())], ["a"]), TYPE)


def test_buffer_merges_small_batches() -> None:
    buffer = BatchBuffer()
    assert not buffer.add(rows(1, 2, stamps=[10, 20]), ROWS_MAX)
    assert not buffer.add(rows(3), ROWS_MAX)
    (batch,), mark = buffer.take()
    assert batch.rows() == [1, 2, 3] and mark is None
    assert batch.timestamps == array("q", [10, 20, NO_TIMESTAMP])
    assert not buffer and buffer.rows == 0


def test_buffer_is_full_at_row_or_byte_limit() -> None:
    buffer = BatchBuffer()
    assert not buffer.add(rows(*range(ROWS_FULL // 4)), ROWS_MAX)
    assert buffer.add(rows(*range(ROWS_FULL // 2)), ROWS_MAX)
    buffer.take()
    assert buffer.add(rows(bytes(BYTES_FULL)), ROWS_MAX)


def test_buffer_is_full_at_the_lower_row_limit_set_for_a_slow_consumer() -> None:
    buffer = BatchBuffer()
    assert not buffer.add(rows(1), 3)
    assert buffer.add(rows(2, 3), 3)
    buffer.take()
    assert buffer.add(columns(1, 2, 3), 3)


def test_default_row_limit_does_not_apply_to_columnar_batches() -> None:
    buffer = BatchBuffer()
    assert not buffer.add(columns(*range(2 * ROWS_FULL)), ROWS_MAX)
    assert buffer.add(columns(*range(BYTES_FULL // 8)), ROWS_MAX)


def merged(*batches: RecordBatch) -> list[RecordBatch]:
    return merge([*batches], [approximate_bytes(batch) for batch in batches])


def test_columnar_batches_with_same_schema_are_merged() -> None:
    (batch,) = merged(columns(1), columns(2, 3))
    assert batch.columns().to_pydict() == {"a": [1, 2, 3]}
    assert batch.type_info == TYPE


def test_row_batches_columnar_batches_and_keyed_batches_stay_separate_and_in_order() -> None:
    keyed = rows(5).with_keys([5])
    result = merged(rows(1), rows(2), columns(3), columns(4), keyed, keyed)
    assert [len(batch) for batch in result] == [2, 2, 2]
    assert result[2].keys == [5, 5]


def test_large_columnar_batches_are_not_merged() -> None:
    large = columns(*range(BYTES_FULL // 16))
    result = merged(columns(1), columns(2), large, columns(3), large, large)
    assert [len(batch) for batch in result] == [2, len(large), 1, len(large), len(large)]
    assert result[1] is large


def test_merging_batches_preserves_the_positions_of_watermarks_between_records() -> None:
    buffer = BatchBuffer()
    buffer.add(rows(1, 2, watermarks=((1, 100),)), ROWS_MAX)
    # The last watermark follows all records.
    buffer.add(rows(3, 4, watermarks=((0, 200), (2, 300))), ROWS_MAX)
    (batch,), mark = buffer.take()
    assert batch.watermarks == ((1, 100), (2, 200))
    assert mark == 300


def test_buffered_watermark_precedes_next_batch() -> None:
    buffer = BatchBuffer()
    buffer.set_watermark(50)
    assert buffer
    buffer.add(rows(1), ROWS_MAX)
    (batch,), mark = buffer.take()
    assert batch.watermarks == ((0, 50),) and mark is None


@pytest.mark.parametrize(
    "row",
    [
        "x" * 1000,
        Row(name="x" * 1000),
        b"x" * 1000,
        ("x" * 1000, 1),
        {"k": "x" * 1000},
        ["x" * 1000],
    ],
    ids=lambda row: type(row).__name__,
)
def test_batch_size_estimate_is_close_to_the_actual_size_of_its_rows(row: Any) -> None:
    assert 90_000 < approximate_bytes(rows(*[row] * 100)) < 150_000


def test_batch_size_estimate_includes_the_attributes_of_objects() -> None:
    class Reading:
        def __init__(self) -> None:
            self.text = "x" * 1000

    assert approximate_bytes(rows(Reading())) > 1000
