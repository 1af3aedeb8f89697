"""Base classes for building a source reader from a reader of a single split.

A `SplitReader` fetches the next block of records from a position in a split and reports the
position after the block. `SourceReaderBase` implements `SourceReader` on top of it:

* It slices blocks to the requested size. The state of a split is the position before the current
  block plus the number of records emitted from that block. After a restore, the block is read again
  and those records are skipped, so a split reader does not need per-record positions.
* It runs a blocking split reader on a fetcher thread, which reads a few blocks ahead.
* It reads splits sequentially or concurrently (`concurrent`), and can pause them.
* It reports a split as pending until a fetch finds no records, so that a backlog is never idle.

Reading from the same position must return the same records in the same order. If a split reader
cannot guarantee this, for example for a table with concurrent writers, it must set `Block.whole`.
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

#: The number of blocks that a fetcher thread may read ahead of the task thread. One block is
#: consumed while the next is read. Flink's queue also holds 2.
FETCHED_BLOCKS_MAX: Final = 2

#: Size limits for a columnar batch when the operators chained to the source are all vectorized.
#: Kernels are more efficient on large batches, so the requested row count is multiplied by the
#: factor. The maximum limits how long a batch delays a checkpoint barrier.
COLUMN_ROWS_FACTOR: Final = 64
COLUMN_ROWS_MAX: Final = 65_536

#: The time a fetcher thread waits for queue space before it calls `SplitReader.keep_alive`, in
#: seconds.
KEEP_ALIVE_S: Final = 1.0

#: The time that `close` waits for a fetcher thread to stop, in seconds.
CLOSE_TIMEOUT_S: Final = 0.2


@dataclass(frozen=True)
class PositionedSplit:
    """The base class for splits that `SourceReaderBase` reads.

    Subclasses add fields that describe the data to read.

    Attributes:
        split_id: An ID that is unique within the source.
        position: The position to resume from, taken from `Block.position`, or None for the start of
            the split.
        skip: The number of records after `position` that have already been emitted.
    """

    split_id: str
    position: Any = None
    skip: int = 0


P = TypeVar("P", bound=PositionedSplit)


class Block(NamedTuple):
    """The result of one `SplitReader.fetch` call.

    Attributes:
        batch: The records, or None if there are no records.
        position: The position in the split after these records.
        finished: Whether this is the last block of the split.
        whole: Whether the records must be emitted as one batch. If so, every snapshot of the split
            falls between two blocks and has a `skip` of 0.
    """

    batch: RecordBatch | None
    position: Any
    finished: bool = False
    whole: bool = False


class SplitReader(ABC, Generic[P]):
    """A reader of one split, starting at the split's position.

    Each split has its own reader, which is used by a single thread.
    """

    #: Whether `fetch` may block on an external system. If so, it runs on a fetcher thread.
    blocking: bool = False

    @abstractmethod
    def fetch(self) -> Block | None:
        """Fetch the next block of records.

        A blocking reader may wait for data, but must return within a few hundred milliseconds so
        that it can be closed. A non-blocking reader should read a block in a few milliseconds.

        Returns:
            The next block, or None if no data is available yet. Only a blocking reader may return
            None. The split can become idle only after None or a block without records.
        """

    def keep_alive(self) -> None:
        """Keep the connection alive while fetching is suspended.

        For a blocking reader, this is called every second instead of `fetch` while the queue of
        fetched blocks is full. The default implementation does nothing.
        """

    def close(self) -> None:
        """Release the reader's resources. This may be called before the split is finished."""


class ConvertingReader(SplitReader[P]):
    """A split reader that applies a conversion to each batch of another reader.

    Args:
        inner: The reader to wrap.
        convert: A function that converts a batch. It must preserve the number of records.
    """

    def __init__(
        self, inner: SplitReader[P], convert: Callable[[RecordBatch], RecordBatch]
    ) -> None:
        self._inner = inner
        self._convert = convert
        self.blocking = inner.blocking

    def fetch(self) -> Block | None:
        """Return the wrapped reader's next block, converted, or None if none is available."""
        block = self._inner.fetch()
        if block is None or block.batch is None:
            return block
        return block._replace(batch=self._convert(block.batch))

    def keep_alive(self) -> None:
        self._inner.keep_alive()

    def close(self) -> None:
        self._inner.close()


class _OpenSplit(Generic[P]):
    """A split that is being read, with its reader, current block and progress."""

    __slots__ = ("block", "caught_up", "emitted", "paused", "reader", "skip", "split")

    def __init__(self, split: P, reader: SplitReader[P]) -> None:
        self.split = split
        self.reader = reader
        self.block: Block | None = None
        self.emitted = 0  # records of `block` that were emitted or skipped
        self.skip = split.skip  # records to skip, starting with the next block
        self.paused = False
        self.caught_up = False  # whether the last fetch on the task thread found no records

    def state(self) -> P:
        """Return the split, positioned after the last emitted record."""
        return replace(self.split, skip=self.skip + self.emitted)


class SourceReaderBase(SourceReader[P]):
    """A source reader that delegates to one `SplitReader` per split.

    Subclasses implement `create_split_reader`. They may also override `on_split_finished`, which
    requests another split by default.

    Args:
        context: The runtime context of the source reader.
        concurrent: Whether to read all splits concurrently, one block from each in turn, instead of
            sequentially. Use this for unbounded splits.
    """

    #: Whether vectorized operators receive columnar batches of the maximum size, regardless of the
    #: requested row count. The engine sets this in batch mode, where no barrier can be delayed.
    maximizes_batches: bool = False

    def __init__(self, context: SourceReaderContext, *, concurrent: bool = False) -> None:
        self.context = context
        self._concurrent = concurrent
        self._waiting: deque[P] = deque()
        self._open: deque[_OpenSplit[P]] = deque()
        self._no_more_splits = False
        self._fetchers: dict[str, _Fetcher[P]] = {}

    @abstractmethod
    def create_split_reader(self, split: P) -> SplitReader[P]:
        """Create a reader for a split.

        Args:
            split: The split to read. The reader must start at `split.position` and ignore
                `split.skip`, which this class applies.

        Returns:
            A new reader for the split.
        """

    def on_split_finished(self, split: P) -> None:
        """Handle a split that has been read to its end.

        By default, this requests another split, unless splits are still queued (for example after a
        restore) or the enumerator has no more splits.

        Args:
            split: The finished split.
        """
        if not (self._no_more_splits or self._waiting):
            self.context.send_split_request()

    # ------------------------------------------------------------------------ SourceReader methods

    def start(self) -> None:
        """Request a split unless splits were restored."""
        if not self._waiting:
            self.context.send_split_request()

    def add_splits(self, splits: Sequence[P]) -> None:
        self._waiting.extend(splits)

    def notify_no_more_splits(self) -> None:
        """Record that the input ends once the assigned splits are finished."""
        self._no_more_splits = True

    def snapshot_state(self, checkpoint_id: int) -> list[P]:
        """Return all unfinished splits, each positioned after its last emitted record.

        Args:
            checkpoint_id: The ID of the checkpoint.
        """
        return [open_split.state() for open_split in self._open] + list(self._waiting)

    def pending_splits(self) -> list[str]:
        """Return the IDs of all splits, except those that have emitted all available records."""
        splits = [open_split.split for open_split in self._open if self._is_pending(open_split)]
        return [split.split_id for split in (*splits, *self._waiting)]

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        """Pause or resume reading from open splits.

        Args:
            pause: The IDs of the splits to pause.
            resume: The IDs of the splits to resume. This takes precedence over `pause`.
        """
        for open_split in self._open:
            open_split.paused = (open_split.paused or open_split.split.split_id in pause) and (
                open_split.split.split_id not in resume
            )

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        while self._waiting and (self._concurrent or not self._open):
            self._begin(self._waiting.popleft())
        if not self._open:
            return (
                InputStatus.END_OF_INPUT if self._no_more_splits else InputStatus.NOTHING_AVAILABLE
            )
        for _ in range(len(self._open)):
            open_split = self._open[0]
            if open_split.paused or not self._fill(open_split):
                self._open.rotate(-1)
                continue
            return self._take(open_split, max_rows)
        return InputStatus.NOTHING_AVAILABLE

    def close(self) -> None:
        """Stop fetcher threads and close every split."""
        for fetcher in self._fetchers.values():
            fetcher.stop()
        for fetcher in self._fetchers.values():
            fetcher.join()
        for open_split in self._open:
            if open_split.split.split_id not in self._fetchers:
                open_split.reader.close()
        self._open.clear()
        self._fetchers.clear()

    # ----------------------------------------------------------------------------------- internals

    def _begin(self, split: P) -> None:
        reader = self.create_split_reader(split)
        self._open.append(_OpenSplit(split, reader))
        if reader.blocking:
            fetcher = _Fetcher(split.split_id, reader, self.context.wake)
            self._fetchers[split.split_id] = fetcher
            fetcher.start()

    def _is_pending(self, open_split: _OpenSplit[P]) -> bool:
        if _has_records(open_split.block):
            return True
        fetcher = self._fetchers.get(open_split.split.split_id)
        return not open_split.caught_up if fetcher is None else fetcher.is_pending()

    def _fill(self, open_split: _OpenSplit[P]) -> bool:
        """Ensure that the split has a current block. Return False if none is available."""
        if open_split.block is not None:
            return True
        fetcher = self._fetchers.get(open_split.split.split_id)
        if fetcher is None:
            open_split.block = open_split.reader.fetch()
            open_split.caught_up = not _has_records(open_split.block)
        else:
            open_split.block = fetcher.poll()
        if open_split.block is None:
            return False
        open_split.emitted = 0
        return True

    def _take(self, open_split: _OpenSplit[P], max_rows: int) -> SplitBatch | InputStatus:
        """Return the next slice of the current block, and advance if the block is exhausted."""
        block = open_split.block
        assert block is not None
        batch = block.batch
        part: RecordBatch | None = None
        if batch is not None:
            length = len(batch)
            if open_split.skip:
                dropped = min(open_split.skip, length)
                open_split.skip -= dropped
                open_split.emitted = dropped
            if open_split.emitted < length:
                if (batch.has_columns or batch.has_changelog) and not self.context.prefers_rows:
                    max_rows = length if self.maximizes_batches else max_rows * COLUMN_ROWS_FACTOR
                    max_rows = min(max_rows, COLUMN_ROWS_MAX)
                if block.whole:
                    max_rows = length
                part = batch.slice(open_split.emitted, min(max_rows, length - open_split.emitted))
                open_split.emitted += len(part)
            if open_split.emitted < length:
                assert part is not None
                return SplitBatch(open_split.split.split_id, part)
        return self._end_block(open_split, block, part)

    def _end_block(
        self, open_split: _OpenSplit[P], block: Block, part: RecordBatch | None
    ) -> SplitBatch | InputStatus:
        # If blocks are smaller after a restore, the records to skip may span several blocks. The
        # remaining count stays in the state until all of them are skipped.
        open_split.split = replace(open_split.split, position=block.position, skip=open_split.skip)
        open_split.block = None
        open_split.emitted = 0
        if not block.finished:
            if part is None:
                return InputStatus.MORE_AVAILABLE
            if self._concurrent:
                self._open.rotate(-1)
            return SplitBatch(open_split.split.split_id, part)
        self._open.remove(open_split)
        fetcher = self._fetchers.pop(open_split.split.split_id, None)
        if fetcher is None:
            open_split.reader.close()
        self.on_split_finished(open_split.split)
        return SplitBatch(open_split.split.split_id, part, finished=True)


def _has_records(block: Block | None) -> bool:
    return block is not None and block.batch is not None and len(block.batch) > 0


class _Fetcher(threading.Thread, Generic[P]):
    """A thread that reads ahead in one split and closes the split reader on exit."""

    def __init__(self, split_id: str, reader: SplitReader[P], wake: Any) -> None:
        super().__init__(name=f"fetcher-{split_id}", daemon=True)
        self._reader = reader
        self._wake = wake
        self._blocks: deque[Block] = deque()
        self._error: BaseException | None = None
        self._room = threading.Semaphore(FETCHED_BLOCKS_MAX)
        self._stopped = False
        self._caught_up = False  # whether the last fetch found no records

    def run(self) -> None:
        try:
            while not self._stopped:
                while not self._room.acquire(timeout=KEEP_ALIVE_S):
                    self._reader.keep_alive()
                block = None
                while not self._stopped and block is None:
                    block = self._reader.fetch()
                    self._caught_up = not _has_records(block)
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
        """Return the next block or None, and re-raise any error from the fetcher thread."""
        if self._blocks:
            self._room.release()
            return self._blocks.popleft()
        if self._error is not None and not self._blocks:
            raise self._error
        return None

    def is_pending(self) -> bool:
        """Return whether records are queued, or the split may have more records to fetch."""
        # Copy the queue, because the fetcher thread appends to it.
        return not self._caught_up or any(map(_has_records, self._blocks.copy()))

    def stop(self) -> None:
        """Signal the thread to stop."""
        self._stopped = True
        self._room.release()

    def join(self, timeout: float | None = CLOSE_TIMEOUT_S) -> None:
        super().join(timeout)
