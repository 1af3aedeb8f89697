"""The easy way to write a source reader: say how one split is read, the rest is done here.

A `SplitReader` fetches the next block of records of a split, from a position, and says which
position follows. `SourceReaderBase` makes of it a `SourceReader`:

* it cuts blocks to the size that is asked for, and counts: the state of a split is *the position
  before the current block, and how many of its records were emitted*. After a restore the block is
  read again and so many records are dropped. A split reader need not know positions of records;
* a split reader that blocks runs on a fetcher thread, which reads ahead by a few blocks;
* splits are read one after the other, or all at once (`concurrent`), and can be paused.

The one demand: read from the same position, the same records come in the same order. Where they may
not (a table that others write to), blocks are `whole`.
"""

from __future__ import annotations

import threading
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Generic, NamedTuple, TypeVar

from flowyarn.io.base import (
    InputStatus,
    SourceReader,
    SourceReaderContext,
    SplitBatch,
)
from flowyarn.records.batch import RecordBatch

__all__ = ["Block", "ConvertingReader", "PositionedSplit", "SourceReaderBase", "SplitReader"]

#: The number of blocks that a fetcher thread may be ahead of the task's thread: one is consumed
#: while the next is read. (Flink's queue holds 2 as well.)
FETCHED_BLOCKS_MAX: Final = 2

#: Limits of a batch of columns, if all operators behind the source work on columns: this many times
#: as many records as with rows, since kernels want large batches, but at most the second number, so
#: that a barrier passes within some milliseconds.
COLUMN_ROWS_FACTOR: Final = 64
COLUMN_ROWS_MAX: Final = 65_536

#: How long a fetcher thread waits for room before it calls `SplitReader.keep_alive` (s).
KEEP_ALIVE_S: Final = 1.0

#: How long `close` waits for a fetcher thread that was told to stop, in seconds.
CLOSE_TIMEOUT_S: Final = 0.2


@dataclass(frozen=True)
class PositionedSplit:
    """Base of splits that `SourceReaderBase` reads. Subclasses add what there is to read.

    Attributes:
        split_id: unique within the source.
        position: where to read on: None for the beginning, else what `Block.position` was.
        skip: how many records from `position` on have been emitted already.
    """

    split_id: str
    position: Any = None
    skip: int = 0


P = TypeVar("P", bound=PositionedSplit)


class Block(NamedTuple):
    """What a split reader fetched at one go.

    Attributes:
        batch: the records, or None for none.
        position: where the split stands after them.
        finished: the split holds nothing more.
        whole: the records are given out at one go, so that every snapshot of the split is between
            two blocks, and its `skip` is 0.
    """

    batch: RecordBatch | None
    position: Any
    finished: bool = False
    whole: bool = False


class SplitReader(ABC, Generic[P]):
    """Reads one split from its position on; made for each split, used by one thread."""

    #: Whether `fetch` may wait for an outside system; if so, it runs on a fetcher thread.
    blocking: bool = False

    @abstractmethod
    def fetch(self) -> Block | None:
        """The next block; None when there is nothing yet (only a reader that blocks may say so).

        A reader that blocks waits here, but comes back within some 100 ms, with None, to let
        `close` through. One that does not block reads a block in a few milliseconds.
        """

    def keep_alive(self) -> None:
        """Called in place of `fetch` every second while blocks wait (if it blocks)."""

    def close(self) -> None:
        """Release what the split holds; also called in the middle of it."""


class ConvertingReader(SplitReader[P]):
    """Reads a split with another reader, and makes other batches of its batches.

    Args:
        inner: the other reader.
        convert: gives a batch with as many records.
    """

    def __init__(
        self, inner: SplitReader[P], convert: Callable[[RecordBatch], RecordBatch]
    ) -> None:
        self._inner = inner
        self._convert = convert
        self.blocking = inner.blocking

    def fetch(self) -> Block | None:
        """The other reader's next block, converted."""
        block = self._inner.fetch()
        if block is None or block.batch is None:
            return block
        return block._replace(batch=self._convert(block.batch))

    def keep_alive(self) -> None:
        self._inner.keep_alive()

    def close(self) -> None:
        self._inner.close()


class _Open(Generic[P]):
    """A split being read: its reader, the blocks fetched, and how far they were emitted."""

    __slots__ = ("block", "emitted", "paused", "reader", "skip", "split")

    def __init__(self, split: P, reader: SplitReader[P]) -> None:
        self.split = split
        self.reader = reader
        self.block: Block | None = None
        self.emitted = 0  # the number of records of `block` that were given out or dropped
        self.skip = split.skip  # the number of records to drop, from the next block on
        self.paused = False

    def state(self) -> P:
        """The split as it stands after the last record that was given out."""
        return replace(self.split, skip=self.skip + self.emitted)


class SourceReaderBase(SourceReader[P]):
    """A source reader over split readers.

    Subclasses say how a split is read (`create_split_reader`); they may override what happens when
    a split is finished (`on_split_finished`; by default another one is asked for).

    Args:
        concurrent: read all splits at the same time, a block of each in turn, rather than one
            after the other. For unbounded splits.
    """

    def __init__(self, context: SourceReaderContext, *, concurrent: bool = False) -> None:
        self.context = context
        self._concurrent = concurrent
        self._waiting: deque[P] = deque()
        self._open: deque[_Open[P]] = deque()
        self._no_more_splits = False
        self._fetchers: dict[str, _Fetcher[P]] = {}

    @abstractmethod
    def create_split_reader(self, split: P) -> SplitReader[P]:
        """How this split is read, from `split.position` on (leave `split.skip` to us)."""

    def on_split_finished(self, split: P) -> None:
        """A split was read to its end: ask for the next, unless others (restored ones) wait."""
        if not (self._no_more_splits or self._waiting):
            self.context.send_split_request()

    # -------------------------------------------------------------------- the reader contract

    def start(self) -> None:
        """Ask for a split, if none was restored."""
        if not self._waiting:
            self.context.send_split_request()

    def add_splits(self, splits: Sequence[P]) -> None:
        self._waiting.extend(splits)

    def notify_no_more_splits(self) -> None:
        """End after the splits at hand."""
        self._no_more_splits = True

    def snapshot_state(self, checkpoint_id: int) -> list[P]:
        """Every split at hand, positioned after its last emitted record."""
        return [one.state() for one in self._open] + list(self._waiting)

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        """Leave splits alone for now, or take them up again."""
        for one in self._open:
            one.paused = (one.paused or one.split.split_id in pause) and (
                one.split.split_id not in resume
            )

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        while self._waiting and (self._concurrent or not self._open):
            self._begin(self._waiting.popleft())
        if not self._open:
            return (
                InputStatus.END_OF_INPUT if self._no_more_splits else InputStatus.NOTHING_AVAILABLE
            )
        for _ in range(len(self._open)):
            one = self._open[0]
            if one.paused or not self._fill(one):
                self._open.rotate(-1)
                continue
            return self._take(one, max_rows)
        return InputStatus.NOTHING_AVAILABLE

    def close(self) -> None:
        """Stop fetcher threads and close every split."""
        for fetcher in self._fetchers.values():
            fetcher.stop()
        for fetcher in self._fetchers.values():
            fetcher.join()
        for one in self._open:
            if one.split.split_id not in self._fetchers:
                one.reader.close()
        self._open.clear()
        self._fetchers.clear()

    # -------------------------------------------------------------------------------- inside

    def _begin(self, split: P) -> None:
        reader = self.create_split_reader(split)
        self._open.append(_Open(split, reader))
        if reader.blocking:
            fetcher = _Fetcher(split.split_id, reader, self.context.wake)
            self._fetchers[split.split_id] = fetcher
            fetcher.start()

    def _fill(self, one: _Open[P]) -> bool:
        """Have a block for this split; False if there is none now."""
        if one.block is not None:
            return True
        fetcher = self._fetchers.get(one.split.split_id)
        one.block = fetcher.poll() if fetcher is not None else one.reader.fetch()
        if one.block is None:
            return False
        one.emitted = 0
        return True

    def _take(self, one: _Open[P], max_rows: int) -> SplitBatch | InputStatus:
        """Give out a part of the current block, and step over its end."""
        block = one.block
        assert block is not None
        batch = block.batch
        part: RecordBatch | None = None
        if batch is not None:
            length = len(batch)
            if one.skip:
                dropped = min(one.skip, length)
                one.skip -= dropped
                one.emitted = dropped
            if one.emitted < length:
                if batch.has_columns and not self.context.rows_wanted:
                    max_rows = min(max_rows * COLUMN_ROWS_FACTOR, COLUMN_ROWS_MAX)
                if block.whole:
                    max_rows = length
                part = batch.slice(one.emitted, min(max_rows, length - one.emitted))
                one.emitted += len(part)
            if one.emitted < length:
                assert part is not None
                return SplitBatch(one.split.split_id, part)
        return self._end_block(one, block, part)

    def _end_block(
        self, one: _Open[P], block: Block, part: RecordBatch | None
    ) -> SplitBatch | InputStatus:
        # After a restore, a position may be several blocks ahead, if blocks are smaller now. The
        # number of records that are still to be dropped stays in the state until then.
        one.split = replace(one.split, position=block.position, skip=one.skip)
        one.block = None
        one.emitted = 0
        if not block.finished:
            if part is None:
                return InputStatus.MORE_AVAILABLE
            if self._concurrent:
                self._open.rotate(-1)
            return SplitBatch(one.split.split_id, part)
        self._open.remove(one)
        fetcher = self._fetchers.pop(one.split.split_id, None)
        if fetcher is None:
            one.reader.close()
        self.on_split_finished(one.split)
        return SplitBatch(one.split.split_id, part, finished=True)


class _Fetcher(threading.Thread, Generic[P]):
    """Reads one split ahead, on a thread of its own; closes the split reader when it ends."""

    def __init__(self, split_id: str, reader: SplitReader[P], wake: Any) -> None:
        super().__init__(name=f"fetcher-{split_id}", daemon=True)
        self._reader = reader
        self._wake = wake
        self._blocks: deque[Block] = deque()
        self._error: BaseException | None = None
        self._room = threading.Semaphore(FETCHED_BLOCKS_MAX)
        self._stopped = False

    def run(self) -> None:
        try:
            while not self._stopped:
                while not self._room.acquire(timeout=KEEP_ALIVE_S):
                    self._reader.keep_alive()
                block = None
                while not self._stopped and block is None:
                    block = self._reader.fetch()
                if block is not None:
                    self._blocks.append(block)
                    self._wake()
                    if block.finished:
                        return
        except BaseException as error:
            self._error = error
            self._wake()
        finally:
            self._reader.close()

    def poll(self) -> Block | None:
        """The next block, if there is one. Raises what `fetch` raised."""
        if self._blocks:
            self._room.release()
            return self._blocks.popleft()
        if self._error is not None and not self._blocks:
            raise self._error
        return None

    def stop(self) -> None:
        """Ask the thread to end."""
        self._stopped = True
        self._room.release()

    def join(self, timeout: float | None = CLOSE_TIMEOUT_S) -> None:
        super().join(timeout)
