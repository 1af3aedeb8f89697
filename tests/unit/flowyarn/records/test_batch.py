from array import array

import numpy as np
import pyarrow as pa
import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.records.batch import KeyIds, RecordBatch, join

PAIR = Types.TUPLE([Types.STRING(), Types.INT()])
ROWS = [("a", 1), ("b", 2), ("c", 3)]


def rows_batch():
    return RecordBatch(ROWS, None, array("q", [10, 20, 30]), ["a", "b", "c"], PAIR)


def columns_batch():
    columns = pa.RecordBatch.from_pydict(
        {"f0": ["a", "b", "c"], "f1": pa.array([1, 2, 3], pa.int32())}
    )
    return RecordBatch(None, columns, array("q", [10, 20, 30]), ["a", "b", "c"], PAIR)


@pytest.mark.parametrize("make", [rows_batch, columns_batch])
def test_row_and_column_representations_match(make):
    batch = make()
    assert len(batch) == 3
    assert (batch.has_rows, batch.has_columns) == (make is rows_batch, make is columns_batch)
    assert batch.rows() == ROWS
    assert batch.columns().to_pydict() == {"f0": ["a", "b", "c"], "f1": [1, 2, 3]}
    assert batch.has_rows and batch.has_columns
    assert "rows+columns" in repr(batch)


@pytest.mark.parametrize("make", [rows_batch, columns_batch])
def test_slice_and_take_preserve_timestamps_and_keys(make):
    part = make().slice(1, 1)
    assert (part.rows(), part.timestamps.tolist(), part.keys) == ([("b", 2)], [20], ["b"])
    selected = make().take([2, 0])
    assert selected.rows() == [("c", 3), ("a", 1)]
    assert (selected.timestamps.tolist(), selected.keys) == ([30, 10], ["c", "a"])
    whole = make()
    assert whole.slice(0, 3) is whole


def test_timestamps_watermarks_and_keys_can_be_replaced():
    batch = rows_batch()
    other = batch.with_timestamps(array("q", [1, 2, 3]), ((1, 5),))
    assert (other.timestamps.tolist(), other.watermarks) == ([1, 2, 3], ((1, 5),))
    assert batch.with_keys([1, 2, 3]).keys == [1, 2, 3]
    assert batch.timestamps.tolist() == [10, 20, 30] and batch.watermarks == ()


def rows_and_metadata(batch):
    stamps, numbers = batch.timestamps, batch.key_numbers
    return (
        batch.rows(),
        None if stamps is None else stamps.tolist(),
        batch.keys,
        batch.watermarks,
        None if numbers is None else numbers.numbers.tolist(),
    )


@pytest.mark.parametrize("make", [rows_batch, columns_batch])
def test_timestamps_keys_and_watermarks_stay_aligned_when_a_batch_is_sliced_or_filtered(make):
    numbers = KeyIds(object(), np.array([7, 8, 9], np.int32))
    batch = make().with_watermarks(((0, 5), (2, 25), (3, 35)))
    batch = batch.with_keys(["a", "b", "c"], numbers)
    slices = [batch.slice(offset, 2) for offset in (0, 2)]
    assert rows_and_metadata(slices[0]) == (ROWS[:2], [10, 20], ["a", "b"], ((0, 5),), [7, 8])
    assert rows_and_metadata(slices[1]) == (ROWS[2:], [30], ["c"], ((0, 25), (1, 35)), [9])
    assert rows_and_metadata(join(slices)) == rows_and_metadata(batch)
    chosen = (ROWS[::2], [10, 30], ["a", "c"], ((0, 5), (1, 25), (2, 35)), [7, 9])
    for indices in ([0, 2], range(0, 3, 2), np.array([0, 2])):
        assert rows_and_metadata(batch.take(indices)) == chosen
    for mask in ([1, None, "yes"], np.array([True, False, True])):
        assert rows_and_metadata(batch.filter(mask)) == chosen
    pieces = [
        piece if isinstance(piece, int) else piece.rows() for piece in batch.split_at_watermarks()
    ]
    assert pieces == [5, ROWS[:2], 25, ROWS[2:], 35]


def test_replacing_the_records_of_a_batch_keeps_its_timestamps_and_watermarks():
    batch = rows_batch().with_watermarks(((1, 15), (3, 35)))
    assert rows_and_metadata(batch.with_records([1, 2, 3]))[1:] == rows_and_metadata(batch)[1:]
    more = batch.with_records(list("xyz"), counts=np.array([2, 0, 1]))
    assert rows_and_metadata(more) == (list("xyz"), [10, 10, 30], None, ((2, 15), (3, 35)), None)
