"""Sorted input of a keyed operator in BATCH mode: buffered until it ends, then emitted by key.

The records of a key are ordered by timestamp, then by input index, then by arrival. An operator
therefore needs the state and timers of only one key at a time. Keys are ordered by their canonical
encoding, regardless of arrival order.

Records are buffered in arrival order, each with an integer ID for its key (the key number). When
they exceed the memory limit, they are sorted and spilled to disk. The spilled runs are merged at
the end (`sorted_runs.py`). The operator chain executes this work in small steps by calling
`SortedInput.step`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, compress, repeat
from operator import ne
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.config import options
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.network.batch_buffer import approximate_bytes
from flowyarn_engine.operators.sorted_runs import Block, SortedRuns
from flowyarn_engine.state.backends import local_directory

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import OperatorContext

#: A special input index for a batch that mixes records from both inputs of a two-input operator.
#: Each element of such a batch is an `(input index, record)` pair.
BOTH: Final = 2

#: `_RUN_ROWS_MAX` is the maximum number of records per sorted run, and `_KEYS_AT_ONCE` is the
#: maximum number of keys sorted at once. Both keep `SortedInput.step` calls short, so that a
#: cancellation is noticed within a second.
_RUN_ROWS_MAX: Final = 1 << 20
_KEYS_AT_ONCE: Final = 1 << 16

#: Sorted runs are written to disk and read back in blocks. A block has at most `_BLOCK_ROWS_MAX`
#: records and about `_BLOCK_BYTES` bytes. The merge holds one block per run in memory, so small
#: blocks allow it to merge hundreds of runs.
_BLOCK_ROWS_MAX: Final = 1024
_BLOCK_BYTES: Final = 256 * 1024

#: Memory overhead in bytes, for estimating the buffer's size. `_RECORD_BYTES` is per record (list
#: entry, timestamp and integer key ID). `_KEY_BYTES` is per distinct key (an entry in the dict of
#: key IDs).
_RECORD_BYTES: Final = 20
_KEY_BYTES: Final = 100

#: The minimum number of records at which numpy sorts faster than Python, including the time to
#: import numpy.
_NUMPY_ROWS_MIN: Final = 16_384

#: Each batch of sorted output may be this many times larger than the previous batch. Batches start
#: small because a user function may take a second per record.
_GROWTH: Final = 8

_NO_TIME: Final = array("q", [NO_TIMESTAMP])

#: Records for an operator, and the index of the input that they belong to.
Piece = tuple[RecordBatch, int]


class _Numbers(dict[Any, int]):
    """A mapping that numbers keys in order of first appearance."""

    def __missing__(self, key: Any) -> int:
        number = self[key] = len(self)
        return number


class SortedInput:
    """A buffer that sorts an operator's input by key and timestamp.

    Args:
        context: The operator's context.
        readers: The key extractor for each input, or None for an input that is not sorted.
        marks_ends: Whether to add an inline MAX_WATERMARK after the last record of each key.
        timed_only: Whether to accept only batches with timestamps, for an operator that needs only
            timestamp order.
    """

    def __init__(
        self,
        context: OperatorContext,
        readers: Sequence[Callable[[RecordBatch], list[Any]] | None],
        *,
        marks_ends: bool,
        timed_only: bool = False,
    ) -> None:
        self._context = context
        self._readers = readers
        self._marks_ends = marks_ends
        self._timed_only = timed_only
        self._bytes_max = Configuration(context.configuration).get(options.SORTED_INPUTS_MEMORY)
        inputs = [index for index, reader in enumerate(readers) if reader is not None]
        self._input_index = BOTH if len(inputs) > 1 else inputs[0]
        self._timed = False
        directory = local_directory(context.configuration, context.work_dir)
        self.runs = SortedRuns(directory, context.operator_name, both=len(inputs) > 1)
        self._work: Iterator[Piece | None] | None = None
        self._rows_max = self._piece_rows = 1
        self._begin()

    def _begin(self) -> None:
        self._numbers = _Numbers()
        self._count = self._bytes = 0
        #: The buffered data, per input: the records (`_rows`), their timestamps (`_times`) and the
        #: integer IDs of their keys (`_key_numbers`).
        self._rows: list[list[Any]] = [[] for _ in self._readers]
        self._times = [array("q") for _ in self._readers]
        self._key_numbers = [array("i") for _ in self._readers]

    def takes(self, batch: RecordBatch, input_index: int) -> bool:
        """Return whether the batch must be buffered instead of being processed immediately."""
        if self._timed_only and batch.timestamps is None:
            return False
        return self._readers[input_index] is not None

    def add(self, batch: RecordBatch, input_index: int) -> None:
        """Buffer a batch, and start a spill to disk if the buffer is full.

        During a spill, `busy` is true. The caller must call `step` until `busy` is false before it
        adds another batch.
        """
        rows = batch.rows()
        if not rows:
            return
        read = self._readers[input_index]
        assert read is not None, "a sorted input must have a key reader"
        with self._context.user_code():
            keys = read(batch)
        self._key_numbers[input_index].extend(map(self._numbers.__getitem__, keys))
        self._rows[input_index] += rows
        self._timed = self._timed or batch.timestamps is not None
        self._times[input_index].extend(batch.timestamps or _NO_TIME * len(rows))
        self._count += len(rows)
        self._bytes += approximate_bytes(batch) + _RECORD_BYTES * len(rows)
        size = self._bytes + _KEY_BYTES * len(self._numbers)
        if size > self._bytes_max or self._count >= _RUN_ROWS_MAX:
            self._work = self._spill()

    def end(self) -> None:
        """Mark the end of input, after which `step` returns the sorted records."""
        self._work = self._pieces()

    @property
    def busy(self) -> bool:
        """Whether spilling, sorting or output is in progress, so that `step` must be called."""
        return self._work is not None

    def step(self, rows_max: int) -> Piece | None:
        """Do one short unit of spilling, sorting or merging.

        Returns:
            A batch of up to `rows_max` sorted records and its input index, or None if this call
            produced no records.
        """
        assert self._work is not None, "no step is pending"
        self._rows_max = rows_max
        for piece in self._work:
            return piece
        self._work = None
        return None

    def close(self) -> None:
        """Discard all buffered and spilled records."""
        self._work = None
        self._begin()
        self.runs.close()

    # -------------------------------------------------------------------------------- sorting

    def _sorted(self) -> Iterator[Block | None]:
        """Sort the buffered records and yield them in blocks of limited size.

        None is yielded between the phases of the sort, so that the task can do other work.
        """
        size, count = self._bytes, self._count
        keys = list(self._numbers)
        codes: list[bytes] = []
        by_code: list[int] = []
        for first in range(0, len(keys), _KEYS_AT_ONCE):
            codes += map(encode_key, keys[first : first + _KEYS_AT_ONCE])
            by_code += sorted(range(first, len(codes)), key=codes.__getitem__)
            yield None
        by_code.sort(key=codes.__getitem__)  # Python's sort merges the presorted runs
        yield None
        times = _joined(self._times)
        numbers = _joined(self._key_numbers)
        rows = list(chain.from_iterable(map(self._tagged, range(len(self._rows)))))
        self._begin()
        order = _order(by_code, numbers, times if self._timed else None)
        yield None
        step = max(1, min(_BLOCK_ROWS_MAX, _BLOCK_BYTES * count // max(size, 1)))
        for first in range(0, len(order), step):
            indices = order[first : first + step]
            block_key_numbers = [numbers[i] for i in indices]
            yield Block(
                [codes[number] for number in block_key_numbers],
                [keys[number] for number in block_key_numbers],
                array("q", [times[i] for i in indices]),
                [rows[i] for i in indices],
            )

    def _tagged(self, input_index: int) -> Any:
        rows = self._rows[input_index]
        return zip(repeat(input_index), rows) if self._input_index == BOTH else rows

    def _spill(self) -> Iterator[None]:
        """Write the in-memory records to disk as a sorted run."""
        self.runs.begin()
        for block in self._sorted():
            if block is not None:
                self.runs.write(block)
            yield None

    # -------------------------------------------------------------------------------------- output

    def _blocks(self) -> Iterator[Block | None]:
        if not self.runs:
            yield from self._sorted()
            return
        if self._count:
            yield from self._spill()
        yield from self.runs.merged()

    def _pieces(self) -> Iterator[Piece | None]:
        previous: Block | None = None
        for block in self._blocks():
            if block is None:
                yield None
                continue
            if previous is not None:
                yield from self._split_block(previous, block.codes[0])
            previous = block
        if previous is not None:
            yield from self._split_block(previous, None)

    def _split_block(self, block: Block, following: bytes | None) -> Iterator[Piece]:
        """Split a block of sorted records into batches for the operator.

        `following` is the first encoded key of the next block, or None for the last block. It shows
        whether this block's last key continues in the next block.
        """
        codes, keys, times, records = block
        count = len(codes)
        ends: list[int] = []
        if self._marks_ends:
            after = [*codes[1:], following]
            ends = list(compress(range(1, count + 1), map(ne, codes, after)))
        start = 0
        while start < count:
            end = min(start + min(self._piece_rows, self._rows_max), count)
            self._piece_rows = min(self._piece_rows * _GROWTH, _BLOCK_ROWS_MAX)
            ended = ends[bisect_right(ends, start) : bisect_right(ends, end)]
            watermarks = tuple([(at - start, MAX_WATERMARK) for at in ended])
            stamps = array("q", times[start:end]) if self._timed else None
            batch = RecordBatch(
                records[start:end], None, stamps, keys[start:end], watermarks=watermarks
            )
            yield batch, self._input_index
            start = end


def _joined(parts: list[array[int]]) -> array[int]:
    """Concatenate the arrays."""
    joined = parts[0]
    for part in parts[1:]:
        joined = joined + part
    return joined


def _order(keys: list[int], numbers: array[int], times: array[int] | None) -> Sequence[int]:
    """Return the record indices, sorted by key and then by timestamp.

    `keys` contains the distinct integer key IDs in sort order. `numbers` contains the key ID of
    each record.
    """
    count = len(numbers)
    if count < _NUMPY_ROWS_MIN:
        places = [0] * len(keys)
        for place, number in enumerate(keys):
            places[number] = place
        sort_keys: list[Any] = [places[number] for number in numbers]
        if times is not None:
            sort_keys = list(zip(sort_keys, times, strict=True))
        return sorted(range(count), key=sort_keys.__getitem__)
    import numpy as np

    place_of = np.empty(len(keys), np.int32)
    place_of[np.array(keys)] = np.arange(len(keys), dtype=np.int32)
    key_ranks = place_of[np.frombuffer(numbers, np.int32)]
    if times is None:
        order = np.argsort(key_ranks, kind="stable")
    else:
        order = np.lexsort((np.frombuffer(times, np.int64), key_ranks))
    return array("q", order.astype(np.int64, copy=False).tobytes())
