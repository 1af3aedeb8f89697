"""`HybridSource`, which reads sources in sequence, such as historical files and then a topic.

This module corresponds to PyFlink's module of the same name.

All readers read the same source at any time. Each reader notifies the enumerator when it has
finished its part. When all readers have finished, the enumerator creates the next source's
enumerator and instructs every reader to switch. An event that the enumerator sends after its
snapshot reaches a reader only after that reader's snapshot. The enumerator state and all splits in
a checkpoint therefore belong to the same source.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flowyarn.errors import ConfigurationError, SkippableInputLostError
from flowyarn.io.base import (
    Boundedness,
    InputStatus,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitBatch,
    SplitEnumerator,
    SplitEnumeratorContext,
    reports_pending_splits,
)
from flowyarn.system.deprecation import RenamedAttributes

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

__all__ = ["HybridSource", "HybridSourceBuilder"]


class HybridSource(Source):
    """A source that reads several sources in sequence, each to its end.

    All sources must produce records of the same type. Only the last source may be unbounded. The
    start position of each source is fixed when that source is built. For example, start a
    `KafkaSource` at the timestamp where the preceding files end.

    Create instances with `HybridSource.builder`.

    Args:
        sources: The sources, in reading order.

    Example:
        >>> from flowyarn.common import WatermarkStrategy
        >>> from flowyarn.datastream.connectors.hybrid_source import HybridSource
        >>> from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
        >>> builder = HybridSource.builder(NumberSequenceSource(1, 3))
        >>> source = builder.add_source(NumberSequenceSource(10, 11)).build()
        >>> numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "ids")
        >>> list(numbers.execute_and_collect())
        [1, 2, 3, 10, 11]
    """

    pipelining_reason = "its readers switch to the next source together"

    def __init__(self, sources: Sequence[Source]) -> None:
        self.sources = tuple(sources)
        self.boundedness = self.sources[-1].boundedness
        self.coordinator_libraries = tuple(
            [library for source in self.sources for library in source.coordinator_libraries]
        )

    @staticmethod
    def builder(first_source: Source) -> HybridSourceBuilder:
        """Return a builder for a hybrid source.

        Args:
            first_source: The source to read first.

        Raises:
            ConfigurationError: If `first_source` is not a `Source`.
        """
        return HybridSourceBuilder(first_source)

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[HybridSplit]:
        """Return an enumerator that runs the enumerators of the sources in sequence.

        Args:
            context: The enumerator's runtime context.
            restored: The enumerator state from a checkpoint, or None to start with the first
                source.
        """
        return _Enumerator(context, self.sources, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReader[HybridSplit]:
        """Return a reader that runs the readers of the sources in sequence.

        Args:
            context: The reader's runtime context.
        """
        return _Reader(context, self.sources)

    def bounded_replay(self, ends: dict[str, Any]) -> HybridSource:
        return HybridSource([source.bounded_replay(ends) for source in self.sources])

    def get_produced_type(self) -> TypeInformation | None:
        """Return the record type of the sources, or None if their types differ or are unknown."""
        first, *others = [source.get_produced_type() for source in self.sources]
        return first if all(other == first for other in others) else None

    def uses_enumerator_watermarks(self, split: HybridSplit) -> bool:
        return self.sources[split.index].uses_enumerator_watermarks(split.split)

    def serialize_splits(self, splits: Sequence[HybridSplit]) -> bytes:
        """Return the serialized splits, each encoded by the source that it belongs to.

        Args:
            splits: The splits to serialize.
        """
        return pickle.dumps(
            [
                (split.index, self.sources[split.index].serialize_splits([split.split]))
                for split in splits
            ]
        )

    def deserialize_splits(self, data: bytes) -> list[HybridSplit]:
        return [
            HybridSplit(index, split)
            for index, part in pickle.loads(data)
            for split in self.sources[index].deserialize_splits(part)
        ]

    def __repr__(self) -> str:
        return f"HybridSource({', '.join(map(repr, self.sources))})"


class HybridSourceBuilder:
    """A builder for `HybridSource`. Sources are read in the order in which they are added.

    Args:
        first_source: The source to read first.

    Raises:
        ConfigurationError: If `first_source` is not a `Source`.
    """

    def __init__(self, first_source: Source) -> None:
        self._sources = [_checked(first_source)]

    def add_source(self, source: Source) -> HybridSourceBuilder:
        """Add a source that is read after all previously added sources have finished.

        Args:
            source: The source to add.

        Raises:
            ConfigurationError: If the previous source is unbounded, or if `source` is not a
                `Source`.
        """
        before = self._sources[-1]
        if before.boundedness is not Boundedness.BOUNDED:
            raise ConfigurationError(
                f"cannot add a source after the unbounded source {before!r}",
                hint="only the last source of a HybridSource may be unbounded; use set_bounded() "
                "to bound a KafkaSource",
            )
        self._sources.append(_checked(source))
        return self

    def build(self) -> HybridSource:
        """Return a `HybridSource` that reads the added sources in order."""
        return HybridSource(self._sources)


def _checked(source: Source) -> Source:
    if not isinstance(source, Source):
        raise ConfigurationError(
            f"each part of a HybridSource must be a Source, got {source!r}",
            hint="call build() on the source's builder",
        )
    return source


@dataclass(frozen=True)
class HybridSplit:
    """A split of one of the underlying sources.

    Attributes:
        index: The zero-based index of the source.
        split: The underlying source's split.
    """

    index: int
    split: Any

    @property
    def split_id(self) -> str:
        """The split ID, which is unique across all sources."""
        return _id(self.index, self.split.split_id)


def _id(index: int, split_id: str) -> str:
    return f"{index}/{split_id}"


@dataclass(frozen=True)
class _SwitchSourceEvent:
    """An event that instructs a reader to switch to the source at `index`."""

    index: int


@dataclass(frozen=True)
class _Finished:
    """An event by which a reader reports that it has finished the source at `index`."""

    index: int


class _Enumerator(SplitEnumerator[HybridSplit]):
    """An enumerator whose state is the current source's index and enumerator state."""

    def __init__(
        self, context: SplitEnumeratorContext, sources: Sequence[Source], restored: Any
    ) -> None:
        self._context = context
        self._sources = sources
        self._index: int
        self._state: Any
        self._index, self._state = restored or (0, None)
        self._finished: set[int] = set()
        self._enumerator: SplitEnumerator[Any]

    def start(self) -> None:
        """Create and start the enumerator of the current source."""
        self._inner = _InnerContext(self._context, self._index)
        source, state = self._sources[self._index], self._state
        self._enumerator = source.create_enumerator(self._inner, state)
        self._enumerator.start()

    def add_reader(self, subtask_index: int) -> None:
        self._context.send_event(subtask_index, _SwitchSourceEvent(self._index))
        self._inner.readers.append(subtask_index)
        self._enumerator.add_reader(subtask_index)

    def handle_split_request(self, subtask_index: int) -> None:
        """Forward a split request to the current source's enumerator.

        A request is never stale, because readers send their requests before they report that they
        have finished.
        """
        self._enumerator.handle_split_request(subtask_index)

    def handle_split_watermark(self, timestamp_ms: int) -> None:
        """Forward a split's watermark to the current source's enumerator."""
        self._enumerator.handle_split_watermark(timestamp_ms)

    def handle_source_event(self, subtask_index: int, event: Any) -> None:
        """Record that a reader has finished, or forward its event to the current enumerator."""
        if not isinstance(event, _Finished):
            self._enumerator.handle_source_event(subtask_index, event)
            return
        assert event.index == self._index, (
            "a reader finished a source other than the current source"
        )
        self._finished.add(subtask_index)
        if len(self._finished) == self._context.parallelism:
            self._next_source()

    def _next_source(self) -> None:
        readers = self._inner.readers
        self.close()
        self._finished.clear()
        self._index, self._state = self._index + 1, None
        self.start()
        for subtask_index in readers:
            self.add_reader(subtask_index)

    def snapshot_state(self, checkpoint_id: int) -> Any:
        return self._index, self._enumerator.snapshot_state(checkpoint_id)

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        self._enumerator.notify_checkpoint_complete(checkpoint_id)

    def close(self) -> None:
        """Close the current source's enumerator, which may have work on other threads."""
        self._inner.closed = True
        self._enumerator.close()


class _InnerContext(RenamedAttributes):
    """The `SplitEnumeratorContext` for the enumerator of one underlying source.

    Attributes:
        readers: The subtask indexes of the readers that were switched to this source.
        closed: Whether this source's enumerator has been closed.
    """

    _deprecated_names = {"makes_watermarks": "generates_watermarks"}

    def __init__(self, context: SplitEnumeratorContext, index: int) -> None:
        self.source_id = context.source_id
        self.parallelism = context.parallelism
        self.batch = context.batch
        self.generates_watermarks = context.generates_watermarks
        self.has_idle_timeout = context.has_idle_timeout
        self.clock = context.clock
        self.readers: list[int] = []
        self.closed = False
        self._context = context
        self._index = index
        self.signal_no_more_splits = context.signal_no_more_splits
        self.send_event = context.send_event
        self.send_watermark = context.send_watermark

    @property
    def skips_lost_input(self) -> bool:
        return self._context.skips_lost_input

    def report_skipped_input(self, loss: SkippableInputLostError) -> None:
        self._context.report_skipped_input(loss)

    def registered_readers(self) -> list[int]:
        return sorted(self.readers)

    def assign_split(self, split: Any, subtask_index: int) -> None:
        self._context.assign_split(HybridSplit(self._index, split), subtask_index)

    def call_async(
        self,
        work: Callable[[], Any],
        handler: Callable[[Any, BaseException | None], None],
        *,
        delay_ms: int = 0,
        period_ms: int | None = None,
    ) -> None:
        def handle(result: Any, error: BaseException | None) -> None:
            if self.closed:
                return
            handler(result, error)
            if period_ms is not None:
                self.call_async(work, handler, delay_ms=period_ms, period_ms=period_ms)

        self._context.call_async(work, handle, delay_ms=delay_ms)


class _Reader(SourceReader[HybridSplit]):
    def __init__(self, context: SourceReaderContext, sources: Sequence[Source]) -> None:
        self._context = context
        self._sources = sources
        #: Restored splits, buffered until the enumerator announces the current source.
        self._restored: list[HybridSplit] = []
        self._index = -1
        self._reader: SourceReader[Any] | None = None

    def add_splits(self, splits: Sequence[HybridSplit]) -> None:
        if self._reader is None:
            self._restored += splits
        else:
            self._reader.add_splits([split.split for split in splits])

    def handle_source_event(self, event: Any) -> None:
        if isinstance(event, _SwitchSourceEvent):
            self._switch_source(event.index)
        else:
            assert self._reader is not None, "received a source event while no source is being read"
            self._reader.handle_source_event(event)

    def _switch_source(self, index: int) -> None:
        self._index = index
        self._reader = self._sources[index].create_reader(self._context)
        if self._restored:
            self._reader.add_splits([split.split for split in self._restored])
            self._restored = []
        self._reader.start()

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        if self._reader is None:
            return InputStatus.NOTHING_AVAILABLE
        polled = self._reader.poll_next(max_rows)
        if isinstance(polled, SplitBatch):
            splits = [(_id(self._index, split_id), length) for split_id, length in polled.splits]
            return polled._replace(split_id=_id(self._index, polled.split_id), splits=tuple(splits))
        if polled is InputStatus.END_OF_INPUT and self._index + 1 < len(self._sources):
            self.close()
            self._context.send_event(_Finished(self._index))
            return InputStatus.NOTHING_AVAILABLE
        return polled

    def notify_no_more_splits(self) -> None:
        # The notification may be repeated after the previous reader has finished.
        if self._reader is not None:
            self._reader.notify_no_more_splits()

    def snapshot_state(self, checkpoint_id: int) -> list[HybridSplit]:
        if self._reader is None:
            return list(self._restored)
        splits = self._reader.snapshot_state(checkpoint_id)
        return [HybridSplit(self._index, split) for split in splits]

    def has_caught_up(self) -> bool:
        """Return whether the current source's reader has caught up."""
        reader = self._reader
        return reader is not None and reports_pending_splits(reader) and reader.has_caught_up()

    def pending_splits(self) -> list[str]:
        if self._reader is None:
            return [split.split_id for split in self._restored]
        return [_id(self._index, split_id) for split_id in self._reader.pending_splits()]

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        if self._reader is not None:
            prefix = _id(self._index, "")
            inner_ids = [
                [split_id.removeprefix(prefix) for split_id in split_ids]
                for split_ids in (pause, resume)
            ]
            self._reader.pause_or_resume_splits(*inner_ids)

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        if self._reader is not None:
            self._reader.notify_checkpoint_complete(checkpoint_id)

    def close(self) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.close()
