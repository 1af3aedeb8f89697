"""Sorted records on disk: runs of them, which are merged when all are written.

A run is a sequence of blocks, each a frame as it would go through the network. All runs stand in
one file without a name, so nothing is left of them whatever becomes of the process. While they are
merged, one block of each is in memory.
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
from flowyarn_engine.keys.validation import PLAIN_KEYS, usable
from flowyarn_engine.network.codec import ROWS, Decoder, encode_rows

_INPUT: Final = itemgetter(0)


class Block(NamedTuple):
    """Some records in order: the encodings of their keys, the keys, times and records."""

    codes: list[bytes]
    keys: list[Any]
    times: Sequence[int]
    rows: list[Any]


class _Codes(dict[Any, bytes]):
    """Key -> its encoding."""

    def __missing__(self, key: Any) -> bytes:
        code = self[key] = encode_key(key)
        return code


class _Place(NamedTuple):
    """Where a block stands in the file, and what its frame's header would say."""

    start: int
    length: int
    flags: int
    rows: int


class SortedRuns:
    """See the module's text.

    Args:
        directory: for the file; None for the system's.
        operator_name: whose records they are, for errors.
        both: records are `(input, record)`; of equal time, those of the first input come first.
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
        """What is written from now on is a run of its own."""
        self._runs.append([])

    def write(self, block: Block) -> None:
        """Write the next block of the run.

        Raises:
            OutputError: the directory cannot be written, or is full.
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
                f"the records of operator {self._operator_name!r} could not be kept in "
                f"{self._directory or tempfile.gettempdir()} while they are sorted",
                detail=str(error),
                hint="name a local directory that has room with io.tmp.dirs",
            ) from error
        self._runs[-1].append(_Place(start, encoded.length, encoded.flags, encoded.records))

    def merged(self) -> Iterator[Block]:
        """The records of all runs in order, those of equal keys and times by run."""
        runs = [_Run(self._read(places), self._tags) for places in self._runs]
        while runs := [run for run in runs if run.more()]:
            # The run whose block ends with the lowest tag limits the merge: up to that tag, no run
            # has a record on disk that is still to come.
            least = min(runs, key=lambda run: run.tags[-1])
            last, index = least.tags[-1], runs.index(least)
            taken = [run.take(last, with_equals=at <= index) for at, run in enumerate(runs)]
            yield _in_order([(tags, block) for tags, block in taken if tags])

    def close(self) -> None:
        """Remove everything."""
        self._runs = []
        if self._file is not None:
            self._file.close()

    def _read(self, places: list[_Place]) -> Iterator[Block]:
        assert self._file is not None, "something was written"
        file, decoder = self._file.fileno(), Decoder()
        for start, length, flags, rows in places:
            batch = decoder.decode(ROWS, flags, rows, os.pread(file, length, start))
            assert isinstance(batch, RecordBatch), "a frame of records"
            keys, times = batch.keys, batch.timestamps
            assert keys is not None and times is not None, "a block has them"
            if not set(map(type, keys)) <= PLAIN_KEYS:
                # A NaN that was pickled is another object now, unequal to the one that the state
                # knows.
                keys = list(map(usable, keys))
            yield Block(list(map(_Codes().__getitem__, keys)), keys, times, batch.rows())

    def _tags(self, block: Block) -> list[Any]:
        """What the records of a block are ordered by."""
        if self._both:
            return list(zip(block.codes, block.times, map(_INPUT, block.rows), strict=True))
        return list(zip(block.codes, block.times, strict=True))


class _Run:
    """The records of a run that come next.

    Args:
        blocks: the run, in order.
        tags_of: what the records of a block are ordered by.
    """

    def __init__(self, blocks: Iterator[Block], tags_of: Callable[[Block], list[Any]]) -> None:
        self._blocks = blocks
        self._tags_of = tags_of
        self.tags: list[Any] = []
        self._start = 0

    def more(self) -> bool:
        """Whether there are records; reads some where none are left."""
        if self._start == len(self.tags):
            block = next(self._blocks, None)
            if block is None:
                return False
            self._block, self.tags, self._start = block, self._tags_of(block), 0
        return True

    def take(self, last: Any, *, with_equals: bool) -> tuple[list[Any], Block]:
        """Take the records up to a tag off, with their tags."""
        find = bisect_right if with_equals else bisect_left
        start, end = self._start, find(self.tags, last, self._start)
        self._start = end
        codes, keys, times, rows = self._block
        part = Block(codes[start:end], keys[start:end], times[start:end], rows[start:end])
        return self.tags[start:end], part


def _in_order(parts: list[tuple[list[Any], Block]]) -> Block:
    """Blocks, each with its tags, as one."""
    if len(parts) == 1:
        return parts[0][1]
    tags = list(chain.from_iterable(own for own, _ in parts))
    order = sorted(range(len(tags)), key=tags.__getitem__)
    columns = zip(*(block for _, block in parts), strict=True)
    joined = (list(chain.from_iterable(column)) for column in columns)
    return Block(*([column[i] for i in order] for column in joined))
