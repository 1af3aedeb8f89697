"""The input of a keyed operator in BATCH mode: held until it ends, then given key by key.

Of each key the records come by time; those of equal time as they came, the first input's first. So
an operator has the state and the timers of one key at a time. Keys come in the order of their
canonical encoding, whatever the order of arrival.

Records are kept as they come, each with the number of its key. When they are more than the memory
allows they are sorted and written to disk, and what was written is merged in the end
(`sorted_runs.py`). Whoever holds the operator works all this off in steps.
"""

from __future__ import annotations

from array import array
from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain, compress, repeat
from operator import itemgetter, ne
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

#: Stands for the index of an input where a batch has records of both inputs, each as `(input,
#: record)`.
BOTH: Final = 2

#: A sorted run has at most this many records, and one step sorts at most this many keys: a slot
#: must notice a cancellation within a second.
_RUN_ROWS_MAX: Final = 1 << 20
_KEYS_AT_ONCE: Final = 1 << 16

#: Runs are read in blocks of this many records, so that hundreds of runs can be merged in memory.
_BLOCK_ROWS_MAX: Final = 1024
_BLOCK_BYTES: Final = 256 * 1024

#: Bytes that are needed for a record beside the record itself (its place in a list, its time, the
#: number of its key), and for a key in the table of numbers.
_RECORD_BYTES: Final = 20
_KEY_BYTES: Final = 100

#: With this many records or more numpy sorts faster than Python, even if it must be imported first.
_NUMPY_ROWS_MIN: Final = 16_384

#: The factor by which pieces grow at first. They begin small, since a function may take a second
#: for a record.
_GROWTH: Final = 8

_NO_TIME: Final = array("q", [NO_TIMESTAMP])
_SIDE: Final = itemgetter(0)

#: Records for an operator, and the index of the input that they belong to.
Piece = tuple[RecordBatch, int]


class _Numbers(dict[Any, int]):
    """Key -> its number, by the order in which keys came."""

    def __missing__(self, key: Any) -> int:
        number = self[key] = len(self)
        return number


class SortedInput:
    """See the module's text.

    Args:
        context: the operator's.
        readers: how the keys of each input are computed; None for an input that is not sorted.
        marks_ends: put MAX_WATERMARK behind the last record of every key, as marks.
        timed_only: take only batches with timestamps: all that the operator wants is their order.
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
        #: For each input: its records, their times, and the numbers of their keys.
        self._rows: list[list[Any]] = [[] for _ in self._readers]
        self._times = [array("q") for _ in self._readers]
        self._key_numbers = [array("i") for _ in self._readers]

    def takes(self, batch: RecordBatch, input_index: int) -> bool:
        """Whether records have to wait here; else the operator gets them at once."""
        if self._timed_only and batch.timestamps is None:
            return False
        return self._readers[input_index] is not None

    def add(self, batch: RecordBatch, input_index: int) -> None:
        """Keep records. After that there may be steps to be done before any more."""
        rows = batch.rows()
        if not rows:
            return
        read = self._readers[input_index]
        assert read is not None, "an input that is sorted has keys"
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
        """No more records come: steps give them back now."""
        self._work = self._pieces()

    @property
    def busy(self) -> bool:
        """Whether there are steps to be done."""
        return self._work is not None

    def step(self, rows_max: int) -> Piece | None:
        """Do the next step; gives the next records, at most `rows_max`, if it came to any."""
        assert self._work is not None, "nothing to do"
        self._rows_max = rows_max
        for piece in self._work:
            return piece
        self._work = None
        return None

    def close(self) -> None:
        """Forget everything."""
        self._work = None
        self._begin()
        self.runs.close()

    # -------------------------------------------------------------------------------- sorting

    def _sorted(self) -> Iterator[Block | None]:
        """What is in memory, in order; None after each step on the way."""
        size, count = self._bytes, self._count
        keys = list(self._numbers)
        codes: list[bytes] = []
        by_code: list[int] = []
        for first in range(0, len(keys), _KEYS_AT_ONCE):
            codes += map(encode_key, keys[first : first + _KEYS_AT_ONCE])
            by_code += sorted(range(first, len(codes)), key=codes.__getitem__)
            yield None
        by_code.sort(key=codes.__getitem__)  # Python's sort merges parts that are in order already
        yield None
        times = _joined(self._times)
        numbers = _joined(self._key_numbers)
        rows = list(chain.from_iterable(map(self._tagged, range(len(self._rows)))))
        self._begin()
        order = _order(by_code, numbers, times if self._timed else None)
        yield None
        step = max(1, min(_BLOCK_ROWS_MAX, _BLOCK_BYTES * count // max(size, 1)))
        for first in range(0, len(order), step):
            chosen = order[first : first + step]
            own = [numbers[i] for i in chosen]
            yield Block(
                [codes[number] for number in own],
                [keys[number] for number in own],
                array("q", [times[i] for i in chosen]),
                [rows[i] for i in chosen],
            )

    def _tagged(self, input_index: int) -> Any:
        rows = self._rows[input_index]
        return zip(repeat(input_index), rows) if self._input_index == BOTH else rows

    def _spill(self) -> Iterator[None]:
        """Write what is in memory to disk."""
        self.runs.begin()
        for block in self._sorted():
            if block is not None:
                self.runs.write(block)
            yield None

    # ----------------------------------------------------------------------------- giving back

    def _blocks(self) -> Iterator[Block | None]:
        if not self.runs:
            yield from self._sorted()
            return
        if self._count:
            yield from self._spill()
        yield from self.runs.merged()

    def _pieces(self) -> Iterator[Piece | None]:
        before: Block | None = None
        for block in self._blocks():
            if block is None:
                yield None
                continue
            if before is not None:
                yield from self._cut(before, block.codes[0])
            before = block
        if before is not None:
            yield from self._cut(before, None)

    def _cut(self, block: Block, following: bytes | None) -> Iterator[Piece]:
        """A block in pieces; `following` is the encoding of the key that comes next, if any."""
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
            marks = tuple([(at - start, MAX_WATERMARK) for at in ended])
            stamps = array("q", times[start:end]) if self._timed else None
            batch = RecordBatch(records[start:end], None, stamps, keys[start:end], watermarks=marks)
            yield batch, self._input_index
            start = end


def _joined(parts: list[array[int]]) -> array[int]:
    """The arrays as one."""
    joined = parts[0]
    for part in parts[1:]:
        joined = joined + part
    return joined


def _order(keys: list[int], numbers: array[int], times: array[int] | None) -> Sequence[int]:
    """The records' positions in order: by the place of their key in `keys`, then by time."""
    count = len(numbers)
    if count < _NUMPY_ROWS_MIN:
        places = [0] * len(keys)
        for place, number in enumerate(keys):
            places[number] = place
        of_rows: list[Any] = [places[number] for number in numbers]
        if times is not None:
            of_rows = list(zip(of_rows, times, strict=True))
        return sorted(range(count), key=of_rows.__getitem__)
    import numpy as np

    place_of = np.empty(len(keys), np.int32)
    place_of[np.array(keys)] = np.arange(len(keys), dtype=np.int32)
    own = place_of[np.frombuffer(numbers, np.int32)]
    if times is None:
        order = np.argsort(own, kind="stable")
    else:
        order = np.lexsort((np.frombuffer(times, np.int64), own))
    return array("q", order.astype(np.int64, copy=False).tobytes())
