"""Tests for blocking, concurrent, paused and failing split readers."""

import threading
from queue import SimpleQueue

import pyarrow as pa
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.common.typeinfo import Types
from flowyarn.io.base import InputStatus, SplitBatch
from flowyarn.io.source_reader import (
    FETCHED_BLOCKS_MAX,
    Block,
    PositionedSplit,
    SourceReaderBase,
    SplitReader,
)
from flowyarn.records.batch import RecordBatch


class Context:
    prefers_rows = True
    prefers_columns = False
    output_type = None

    def __init__(self):
        self.split_requests = 0
        self.woken = threading.Event()

    def send_split_request(self):
        self.split_requests += 1

    def wake(self):
        self.woken.set()


class Blocks(SplitReader):
    """A split reader over a list of blocks. With `gate`, each fetch needs a permit."""

    def __init__(self, blocks, position=0, gate=None):
        self.blocks = blocks
        self.position = position or 0
        self.gate = gate
        self.blocking = gate is not None
        self.fetched = 0
        self.closed = threading.Event()

    def fetch(self):
        if self.gate is not None and not self.gate.acquire(timeout=0.01):
            return None
        block = self.blocks[self.position]
        if isinstance(block, Exception):
            raise block
        self.position += 1
        self.fetched += 1
        batch = RecordBatch.from_rows(block) if block else None
        return Block(batch, self.position, self.position == len(self.blocks))

    def close(self):
        self.closed.set()


class Reader(SourceReaderBase):
    def __init__(self, context, splits, gate=None, concurrent=False):
        super().__init__(context, concurrent=concurrent)
        self.split_readers = {}
        self.blocks = splits
        self.gate = gate

    def create_split_reader(self, split):
        reader = Blocks(self.blocks[split.split_id], split.position, self.gate)
        self.split_readers[split.split_id] = reader
        return reader

    def take(self, max_rows=100):
        """Wait for the next batch and return it, or None at the end of the input."""
        while True:
            polled = self.poll_next(max_rows)
            if isinstance(polled, SplitBatch):
                return polled
            if polled is InputStatus.END_OF_INPUT:
                return None
            if polled is InputStatus.NOTHING_AVAILABLE:
                assert self.context.woken.wait(DEADLINE_S)
                self.context.woken.clear()


def reader_of(*splits, gate=None, concurrent=False):
    blocks = {str(index): split for index, split in enumerate(splits)}
    reader = Reader(Context(), blocks, gate, concurrent)
    reader.add_splits([PositionedSplit(block) for block in blocks])
    reader.start()
    reader.notify_no_more_splits()
    return reader


def rows(polled):
    return None if polled.batch is None else polled.batch.rows()


def test_splits_are_read_sequentially():
    reader = reader_of([[1, 2], [3]], [[4]])
    assert [rows(reader.take()) for _ in range(3)] == [[1, 2], [3], [4]]
    assert reader.take() is None
    assert all(split_reader.closed.is_set() for split_reader in reader.split_readers.values())


def test_concurrent_splits_are_read_round_robin():
    reader = reader_of([[1], [2], [3]], [[4], [5]], concurrent=True)
    assert [rows(reader.take()) for _ in range(5)] == [[1], [4], [2], [5], [3]]


def test_last_batch_of_a_split_is_flagged_as_finished():
    reader = reader_of([[1], []])
    first, last = reader.take(), reader.take()
    assert (first.split_id, rows(first), first.finished) == ("0", [1], False)
    assert (last.split_id, rows(last), last.finished) == ("0", None, True)


def test_reader_requests_split_at_start_and_after_finishing_split():
    reader = Reader(Context(), {"0": [[1]]})
    reader.start()
    assert reader.context.split_requests == 1
    assert reader.poll_next(10) is InputStatus.NOTHING_AVAILABLE
    reader.add_splits([PositionedSplit("0")])
    assert rows(reader.take()) == [1]
    assert reader.context.split_requests == 2


def test_restored_splits_are_read_before_requesting_more():
    reader = Reader(Context(), {"0": [[1]], "1": [[2]]})
    reader.add_splits([PositionedSplit("0"), PositionedSplit("1")])
    reader.start()
    assert rows(reader.take()) == [1] and reader.context.split_requests == 0
    assert rows(reader.take()) == [2] and reader.context.split_requests == 1


def test_snapshot_stores_the_split_position_after_the_last_emitted_record():
    reader = reader_of([[1, 2, 3, 4], [5]], [[6]])
    assert reader.snapshot_state(1) == [PositionedSplit("0"), PositionedSplit("1")]
    reader.take(max_rows=3)
    assert reader.snapshot_state(1) == [PositionedSplit("0", None, 3), PositionedSplit("1")]
    reader.take(max_rows=3)
    assert reader.snapshot_state(1) == [PositionedSplit("0", 1), PositionedSplit("1")]
    reader.take()
    assert reader.snapshot_state(1) == [PositionedSplit("1")]


def test_paused_splits_are_skipped():
    reader = reader_of([[1], [2]], [[3], [4]], concurrent=True)
    assert rows(reader.take()) == [1]
    reader.pause_or_resume_splits(["0"], [])
    assert [rows(reader.take()) for _ in range(2)] == [[3], [4]]
    assert reader.poll_next(10) is InputStatus.NOTHING_AVAILABLE
    reader.pause_or_resume_splits([], ["0"])
    assert rows(reader.take()) == [2]


def test_blocking_split_reader_prefetches_a_limited_number_of_batches():
    gate = threading.Semaphore(100)
    reader = reader_of([[i] for i in range(50)], gate=gate)
    assert rows(reader.take()) == [0]
    split = reader.split_readers["0"]
    await_condition(lambda: split.fetched > FETCHED_BLOCKS_MAX)
    assert split.fetched == FETCHED_BLOCKS_MAX + 1
    assert [rows(reader.take()) for _ in range(49)] == [[i] for i in range(1, 50)]
    assert reader.take() is None
    assert split.closed.wait(DEADLINE_S)


def test_close_stops_blocked_split_reader():
    gate = threading.Semaphore(0)
    reader = reader_of([[1]], gate=gate)
    assert reader.poll_next(10) is InputStatus.NOTHING_AVAILABLE
    reader.close()
    assert reader.split_readers["0"].closed.wait(DEADLINE_S)


@pytest.mark.parametrize("gate", [None, threading.Semaphore(100)])
def test_split_reader_error_propagates_from_poll_next(gate):
    reader = reader_of([[1], ValueError("mine")], gate=gate)
    assert rows(reader.take()) == [1]
    with pytest.raises(ValueError, match="mine"):
        reader.take()
    reader.close()


def test_blocking_split_is_pending_until_a_fetch_finds_no_records():
    fetching, results = threading.Semaphore(0), SimpleQueue()

    class Scripted(SplitReader):
        blocking = True

        def fetch(self):
            fetching.release()
            return results.get()

    def finish_fetch(block):
        results.put(block)
        assert fetching.acquire(timeout=DEADLINE_S)

    reader = reader_of([])
    reader.create_split_reader = lambda split: Scripted()
    assert reader.pending_splits() == ["0"], "the split is not open yet"
    reader.poll_next(1)
    try:
        assert fetching.acquire(timeout=DEADLINE_S)
        assert reader.pending_splits() == ["0"], "the first fetch is slow"
        finish_fetch(Block(RecordBatch.from_rows([1, 2]), 1))
        finish_fetch(None)
        for _ in range(2):
            assert reader.pending_splits() == ["0"]
            reader.take(1)
        assert reader.pending_splits() == []
    finally:
        results.put(Block(None, 1, finished=True))
        reader.close()


@pytest.mark.parametrize(("maximizes_batches", "expected_rows"), [(False, 64), (True, 1000)])
def test_columnar_batch_ignores_requested_size_if_maximized(maximizes_batches, expected_rows):
    class Columns(SplitReader):
        def fetch(self):
            columns = pa.record_batch({"f0": list(range(1000))})
            return Block(RecordBatch.from_columns(columns, Types.TUPLE([Types.LONG()])), 1, True)

    reader = reader_of([])
    reader.create_split_reader = lambda split: Columns()
    reader.context.prefers_rows = False
    reader.maximizes_batches = maximizes_batches
    assert len(reader.take(max_rows=1).batch) == expected_rows
