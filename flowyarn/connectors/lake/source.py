"""Finds the files of a lake table, once or again and again as it grows, and leads its event time.

The files of one commit cover the same times: one of each writer and partition. A watermark that
followed the first would make the rows of the others late. So watermarks come from the enumerator,
which knows what is left. They never pass what the job's strategy makes of the files that were read,
and they advance

* between two commits; what the table has at the start counts as one, since compactions mix rows;
* or, where a `TimeColumn` is known, up to the earliest row of the files that are left. These are
  read in the order of their earliest rows then.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from itertools import chain
from typing import Any, Final, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.connectors.lake.reader import LakeReader, LakeSplit
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    Boundedness,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)
from flowyarn.io.file_splits import split_bytes
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn.records.data_types import RowType

#: Each split reads its file's footer, and is kept in checkpoints.
_PART_BYTES_MIN: Final = 1024


class IncrementalScanResult(NamedTuple):
    """What has come to a table.

    Attributes:
        seen: how far the table was looked at: plain data, for checkpoints.
        commits: the files that are new, whole, as they came together and in that order.
    """

    seen: Any
    commits: Sequence[Sequence[LakeSplit]]


class TableHistory(ABC):
    """Tells how a table has grown. Called on a thread of its own, which may wait."""

    @abstractmethod
    def since(self, seen: Any) -> IncrementalScanResult:
        """What has come since a former look; None: what there is to begin with.

        Raises:
            InputError: that cannot be told any more, or rows were changed.
        """


class LakeSource(Source):
    """Reads the rows of a table as Rows.

    Args:
        row_type: the columns that are read.
        interval_ms: how long after one look at the table follows the next; None: look once.
        by_time: splits tell their earliest times.
        part_bytes: how large splits are, about; None: whole files, but in BATCH mode as many parts
            as keep all readers busy.

    Raises:
        ConfigurationError: splits would be tiny.
    """

    def __init__(
        self,
        row_type: RowType,
        interval_ms: int | None,
        by_time: bool,
        part_bytes: int | None = None,
    ) -> None:
        if part_bytes is not None and part_bytes < _PART_BYTES_MIN:
            raise ConfigurationError(
                f"split-size is {_PART_BYTES_MIN} bytes or more, not {part_bytes}"
            )
        self._part_bytes = part_bytes
        self.row_type = row_type
        self._interval_ms = interval_ms
        self._by_time = by_time
        if interval_ms is not None:
            self.boundedness = Boundedness.CONTINUOUS_UNBOUNDED

    @abstractmethod
    def history(self) -> TableHistory:
        """What tells an enumerator the table's files."""

    def get_produced_type(self) -> TypeInformation:
        return self.row_type.to_type_info()

    def uses_enumerator_watermarks(self, split: Any) -> bool:
        return True

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[LakeSplit]:
        return LakeEnumerator(
            context, self.history(), self._interval_ms, self._by_time, restored, self._part_bytes
        )

    def create_reader(self, context: SourceReaderContext) -> SourceReader[LakeSplit]:
        return LakeReader(context, self.row_type)


class _State(NamedTuple):
    """What a checkpoint has of an enumerator, as a plain tuple."""

    left: Sequence[LakeSplit] = ()
    seen: Any = None
    is_complete: bool = False
    reached_ms: int = NO_TIMESTAMP


class LakeEnumerator(SplitEnumerator[LakeSplit]):
    """Gives the files of a table to readers that ask, in their order, and watermarks before them.

    Args:
        context: the engine's.
        history: the table's.
        interval_ms: see `LakeSource`.
        by_time: see `LakeSource`.
        restored: what `snapshot_state` gave.
        part_bytes: see `LakeSource`.
    """

    def __init__(
        self,
        context: SplitEnumeratorContext,
        history: TableHistory,
        interval_ms: int | None,
        by_time: bool = False,
        restored: Any = None,
        part_bytes: int | None = None,
    ) -> None:
        self._context = context
        self._part_bytes = part_bytes
        self._history = history
        self._interval_ms = interval_ms
        self._by_time = by_time
        state = _State(*(restored or ()))
        self._seen = state.seen
        self._complete = state.is_complete
        self._left = deque(state.left)
        #: How far the files that were read have come; and what of that the others allow.
        self._reached_ms = state.reached_ms
        self._watermark_ms = NO_TIMESTAMP
        #: Readers that wait for a file, in their order -> the last watermark sent to them.
        self._asking: dict[int, int] = {}

    def start(self) -> None:
        if not self._complete:
            self._context.call_async(self._look, self._looked, period_ms=self._interval_ms)

    def _look(self) -> IncrementalScanResult:
        return self._history.since(self._seen)

    def _looked(self, growth: IncrementalScanResult | None, error: BaseException | None) -> None:
        if error is not None:
            raise error
        assert growth is not None
        commits = growth.commits
        if self._seen is None:  # what is there at the start counts as one commit
            commits = [list(chain(*commits))]
        self._seen = growth.seen
        part_bytes = self._part_bytes or self._shared_bytes(growth)
        for commit in filter(None, commits):
            first, *others = [part for one in commit for part in _parts(one, part_bytes)]
            self._left += [replace(first, begins_commit=True), *others]
        if self._by_time and any(commits):
            self._left = deque(sorted(self._left, key=lambda one: one.earliest_ms))
        self._complete = self._interval_ms is None
        self._serve()

    def _shared_bytes(self, growth: IncrementalScanResult) -> int | None:
        """The size of parts that keep all readers busy; None where the order of rows matters."""
        readers = self._context.parallelism
        if not self._context.batch or readers == 1:
            return None
        return split_bytes(sum([one.end for files in growth.commits for one in files]), readers)

    def _serve(self) -> None:
        for reader in list(self._asking):
            if self._advance() > self._asking[reader]:
                self._asking[reader] = self._watermark_ms
                self._context.send_watermark(reader, self._watermark_ms)
            if self._left:
                del self._asking[reader]
                self._context.assign_split(self._left.popleft(), reader)
            elif self._complete:
                del self._asking[reader]
                self._context.signal_no_more_splits(reader)

    def _advance(self) -> int:
        """The watermark that holds for all files which are left, and for those that will come."""
        if self._context.batch:
            return NO_TIMESTAMP
        limit_ms = MAX_WATERMARK
        if self._left and self._by_time:
            limit_ms = self._left[0].earliest_ms - 1
            if not self._context.makes_watermarks:  # then the files' times alone do, as in Flink
                self._reached_ms = max(self._reached_ms, limit_ms)
        elif self._left and not self._left[0].begins_commit:
            limit_ms = NO_TIMESTAMP
        self._watermark_ms = max(self._watermark_ms, min(self._reached_ms, limit_ms))
        return self._watermark_ms

    def handle_split_request(self, subtask_index: int) -> None:
        self._asking[subtask_index] = NO_TIMESTAMP
        self._serve()

    def handle_split_watermark(self, timestamp_ms: int) -> None:
        self._reached_ms = max(self._reached_ms, timestamp_ms)
        self._serve()

    def snapshot_state(self, checkpoint_id: int) -> Any:
        return tuple(_State(list(self._left), self._seen, self._complete, self._reached_ms))


def _parts(split: LakeSplit, part_bytes: int | None) -> list[LakeSplit]:
    """A file as parts of about so many bytes; None: as it is."""
    if part_bytes is None:
        return [split]
    count = max((split.end + part_bytes // 2) // part_bytes, 1)
    bounds = [split.end * number // count for number in range(count + 1)]
    return [
        replace(split, split_id=f"{split.split_id}:{begin}", start=begin, end=end)
        for begin, end in zip(bounds, bounds[1:], strict=False)
    ]
