"""The input channel of a blocking edge, which reads shuffle files (see `layout.py`).

One channel reads the files of all producers, one after another. A background thread fetches and
decompresses a limited amount ahead, and the task's thread decodes the records.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import partial
from itertools import chain
from typing import Final, TypeVar

from flowyarn.errors import FlowyarnError, ShuffleDataLostError, ShuffleReadError
from flowyarn.io.filesystems import join
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.checkpoint.files import RangeReader, files_of
from flowyarn_engine.network.channels import ignore
from flowyarn_engine.network.elements import Element, EndOfInput, Watermark
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.shuffle import layout

#: The maximum size of one read, and the number of reads that are in progress at the same time.
READ_BYTES: Final = 1 << 20
READS_AHEAD: Final = 4
#: The thread pauses while the decompressed blocks in the queue have this size.
QUEUED_BYTES_MAX: Final = 2 << 20

_LOST_HINT: Final = (
    "check that nothing deletes the job's files, and that all TaskManagers share the directory"
)

T = TypeVar("T")
_Read = Callable[[], bytes]


class ShuffleReader:
    """An `InputChannel` with a range of subpartitions from each producer of an edge.

    Attributes:
        bytes_in: The size of the consumed records before compression.
    """

    def __init__(self, source: pb.ShuffleInput) -> None:
        self.input_index = source.input_index
        self.bytes_in = 0
        self._source = source
        self._arrived: Callable[[], None] = ignore
        self._changed = threading.Condition()
        #: Blocks that are not decoded yet, followed by the final control elements.
        self._queue: deque[memoryview | Element] = deque()
        self._queued_bytes = 0
        #: The remaining batches of the last decoded block.
        self._batches: deque[Element] = deque()
        self._is_released = False

    def start(self, arrived: Callable[[], None], fail: Callable[[Exception], None]) -> None:
        """Start reading. `arrived` is called once for each element that `take` can return."""
        self._arrived = arrived
        threading.Thread(
            target=self._run, args=(fail,), name="flowyarn-shuffle", daemon=True
        ).start()

    def queued_records(self) -> int:
        """Return 0, because the records of a block are counted only when it is decoded."""
        return 0

    def take(self) -> Element | None:
        """Return the next batch or control element."""
        if not self._batches:
            with self._changed:
                item = self._queue.popleft()
                if not isinstance(item, memoryview):
                    return item
                self._queued_bytes -= len(item)
                self._changed.notify()
            self.bytes_in += len(item)
            self._batches.extend(layout.decode_block(item))
            for _ in range(len(self._batches) - 1):  # the thread has announced only the first
                self._arrived()
        return self._batches.popleft()

    def release(self) -> None:
        """Stop reading."""
        with self._changed:
            self._is_released = True
            self._queue.clear()
            self._changed.notify()

    # ------------------------------------------------------------------------- background threads

    def _run(self, fail: Callable[[Exception], None]) -> None:
        pool = ThreadPoolExecutor(READS_AHEAD, "flowyarn-shuffle")
        try:
            results = [result for result in self._source.results if result.spills]
            plans = _in_order(pool, (partial(self._plan_reads, result) for result in results))
            blocks = layout.split_blocks(_in_order(pool, chain.from_iterable(plans)))
            end: list[memoryview | Element] = [Watermark(MAX_WATERMARK), EndOfInput()]
            for item in chain(blocks, end):
                if not self._put(item):
                    return
        except Exception as error:  # raised again on the task's thread
            fail(error)
        finally:
            pool.shutdown(wait=False, cancel_futures=True)

    def _put(self, item: memoryview | Element) -> bool:
        """Wait for space and queue an item. Return false if the channel was released."""
        with self._changed:
            self._changed.wait_for(
                lambda: self._is_released or self._queued_bytes < QUEUED_BYTES_MAX
            )
            if self._is_released:
                return False
            self._queue.append(item)
            self._queued_bytes += len(item) if isinstance(item, memoryview) else 0
        self._arrived()
        return True

    def _plan_reads(self, result: pb.ShuffleResult) -> Iterator[_Read]:
        """Read the index of a result, and return the reads of this channel's records."""
        read = _reader_of(self._source.directory, result)
        first, end = self._source.first_subpartition, self._source.end_subpartition
        offset, size = layout.index_range(result.spills, first, end)
        ranges = layout.byte_ranges(read(result.index_offset + offset, size), result.spills)
        return (
            partial(read, start, min(READ_BYTES, stop - start))
            for begin, stop in ranges
            for start in range(begin, stop, READ_BYTES)
        )


def _reader_of(directory: str, result: pb.ShuffleResult) -> RangeReader:
    """Return a function that reads a byte range of a result completely."""
    if not result.file:
        data = result.inline
        return lambda offset, size: data[offset : offset + size]
    path = join(directory, result.file)
    read = _explained(path, lambda: files_of(path).range_reader(path))

    def read_completely(offset: int, size: int) -> bytes:
        data = _explained(path, partial(read, offset, size))
        if len(data) < size:
            raise ShuffleDataLostError(f"the shuffle file {path} is truncated", hint=_LOST_HINT)
        return data

    return read_completely


def _explained(path: str, access: Callable[[], T]) -> T:
    """Return the result of a file access, and classify its errors for the JobMaster."""
    try:
        return access()
    except FlowyarnError as error:
        if not files_of(path).exists(path):
            message = f"the shuffle file {path} does not exist"
            raise ShuffleDataLostError(message, hint=_LOST_HINT) from error
        raise ShuffleReadError(
            f"cannot read the shuffle file {path}", detail=error.message, hint=error.hint
        ) from error


def _in_order(pool: Executor, calls: Iterable[Callable[[], T]]) -> Iterator[T]:
    """Yield the results of `calls`, of which `READS_AHEAD` run at the same time."""
    running: deque[Future[T]] = deque()
    for call in calls:
        running.append(pool.submit(call))
        if len(running) == READS_AHEAD:
            yield running.popleft().result()
    while running:
        yield running.popleft().result()
