"""External merge sort: sorted runs on disk that are merged after all have been written.

A run is a sequence of blocks, each encoded as a network frame. All runs are stored in one anonymous
file, so nothing remains on disk even if the process crashes. The merge holds one block per run in
memory.
"""

from __future__ import annotations

import os
import tempfile
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from operator import itemgetter
from typing import IO, Any, Final, NamedTuple

from flowyarn.errors import OutputError
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.keys.groups import encode_key
from flowyarn_engine.keys.validation import PLAIN_KEYS, normalize_key
from flowyarn_engine.network.codec import ROWS, Decoder, encode_rows

_INPUT: Final = itemgetter(0)


class Block(NamedTuple):
    """A block of sorted records with their encoded keys, keys and timestamps."""

    codes: list[bytes]
    keys: list[Any]
    times: Sequence[int]
    rows: list[Any]


class _Codes(dict[Any, bytes]):
    """A cache of encoded keys."""

    def __missing__(self, key: Any) -> bytes:
        code = self[key] = encode_key(key)
        return code


class _Place(NamedTuple):
    """The location of a block in the file, and the header fields of its frame."""

    start: int
    length: int
    flags: int
    rows: int


class SortedRuns:
    """The sorted runs that one operator has spilled to disk.

    Args:
        directory: The directory for the file, or None for the system's temporary directory.
        operator_name: The name of the operator, for error messages.
        both: Whether records are `(input, record)` pairs. For equal timestamps, records of the
            first input sort first.
    """

    def __init__(self, directory: str | None, operator_name: str, both: bool) -> None:
        self._directory = directory
        self._operator_name = operator_name
        self._both = both
        self._file: IO[bytes] | None = None
        self._runs: list[list[_Place]] = []

    def __len__(self) -> int:
        return len(self._runs)

    def begin(self) -> None:
        """Start a new run."""
        self._runs.append([])

    def write(self, block: Block) -> None:
        """Append a block to the current run.

        Raises:
            OutputError: If the directory is not writable or is full.
        """
        encoded = encode_rows(RecordBatch(block.rows, None, array("q", block.times), block.keys))
        try:
            if self._file is None:
                self._file = tempfile.TemporaryFile(prefix="flowyarn-sort-", dir=self._directory)  # noqa: SIM115
            start = self._file.tell()
            self._file.writelines(encoded.parts)
            self._file.flush()
        except OSError as error:
            raise OutputError(
                f"cannot spill the records of operator {self._operator_name!r} to "
                f"{self._directory or tempfile.gettempdir()} for sorting",
                detail=str(error),
                hint="set io.tmp.dirs to a local directory with enough free space",
            ) from error
        self._runs[-1].append(_Place(start, encoded.length, encoded.flags, encoded.records))

    def merged(self) -> Iterator[Block]:
        """Yield the records of all runs as sorted blocks, breaking ties by run order."""
        runs = [_Run(self._read(places), self._tags) for places in self._runs]
        while runs := [run for run in runs if run.more()]:
            # Each run has one block in memory. Find the block whose last sort key is the lowest.
            # Records up to that key can be merged now, because no record that is still on disk
            # sorts before it.
            limiting_run = min(runs, key=lambda run: run.tags[-1])
            last, index = limiting_run.tags[-1], runs.index(limiting_run)
            parts = [run.take(last, with_equals=at <= index) for at, run in enumerate(runs)]
            yield _in_order([(tags, block) for tags, block in parts if tags])

    def close(self) -> None:
        """Discard all runs and delete the file."""
        self._runs = []
        if self._file is not None:
            self._file.close()

    def _read(self, places: list[_Place]) -> Iterator[Block]:
        assert self._file is not None, "no block was written"
        file, decoder = self._file.fileno(), Decoder()
        for start, length, flags, rows in places:
            batch = decoder.decode(ROWS, flags, rows, os.pread(file, length, start))
            assert isinstance(batch, RecordBatch), "expected a frame of records"
            keys, times = batch.keys, batch.timestamps
            assert keys is not None and times is not None, "a block must have keys and timestamps"
            if not set(map(type, keys)) <= PLAIN_KEYS:
                # Restore the canonical NaN object in keys. NaN keys match only by identity, and an
                # unpickled NaN is a new object that would not match the NaN key in the state.
                keys = list(map(normalize_key, keys))
            yield Block(list(map(_Codes().__getitem__, keys)), keys, times, batch.rows())

    def _tags(self, block: Block) -> list[Any]:
        """Return the sort key of each record in a block."""
        if self._both:
            return list(zip(block.codes, block.times, map(_INPUT, block.rows), strict=True))
        return list(zip(block.codes, block.times, strict=True))


class _Run:
    """A read cursor over one sorted run.

    Args:
        blocks: The blocks of the run, in order.
        tags_of: Returns the sort keys of a block's records.
    """

    def __init__(self, blocks: Iterator[Block], tags_of: Callable[[Block], list[Any]]) -> None:
        self._blocks = blocks
        self._tags_of = tags_of
        self.tags: list[Any] = []
        self._start = 0

    def more(self) -> bool:
        """Return whether records remain, reading the next block if necessary."""
        if self._start == len(self.tags):
            block = next(self._blocks, None)
            if block is None:
                return False
            self._block, self.tags, self._start = block, self._tags_of(block), 0
        return True

    def take(self, last: Any, *, with_equals: bool) -> tuple[list[Any], Block]:
        """Consume the records of the current block up to the sort key `last`.

        Records equal to `last` are included only if `with_equals` is true.

        Returns:
            The sort keys of the consumed records, and those records as a block.
        """
        find = bisect_right if with_equals else bisect_left
        start, end = self._start, find(self.tags, last, self._start)
        self._start = end
        codes, keys, times, rows = self._block
        part = Block(codes[start:end], keys[start:end], times[start:end], rows[start:end])
        return self.tags[start:end], part


def _in_order(parts: list[tuple[list[Any], Block]]) -> Block:
    """Merge blocks, each paired with its sort keys, into one sorted block."""
    if len(parts) == 1:
        return parts[0][1]
    tags = list(chain.from_iterable(part_tags for part_tags, _ in parts))
    order = sorted(range(len(tags)), key=tags.__getitem__)
    columns = zip(*(block for _, block in parts), strict=True)
    joined = (list(chain.from_iterable(column)) for column in columns)
    return Block(*([column[i] for i in order] for column in joined))
