"""Sources one after the other: files of the past, then a topic. PyFlink's module of that name.

All readers are at the same source. One that has read its part says so; when all have, the
enumerator makes that of the next source, and tells every reader to go on with it. What it says
reaches a reader behind the barrier of the last checkpoint (see `connectors.base`), so in each
checkpoint the enumerator and all splits belong to one source.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    Boundedness,
    InputStatus,
    Source,
    SourceReader,
    SourceReaderContext,
    SplitBatch,
    SplitEnumerator,
    SplitEnumeratorContext,
)

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

__all__ = ["HybridSource", "HybridSourceBuilder"]


class HybridSource(Source):
    """Reads one source to its end, then the next.

        source = HybridSource.builder(files).add_source(topic).build()
        env.from_source(source, WatermarkStrategy.for_monotonous_timestamps(), "orders")

    All have to give records of the same type. Only the last one may be without an end. Where it
    begins is said when it is made: a `KafkaSource` for example at a timestamp that the files reach.
    """

    def __init__(self, sources: Sequence[Source]) -> None:
        self.sources = tuple(sources)
        self.boundedness = self.sources[-1].boundedness

    @staticmethod
    def builder(first_source: Source) -> HybridSourceBuilder:
        """Begin with the source that is read first."""
        return HybridSourceBuilder(first_source)

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> SplitEnumerator[HybridSplit]:
        """Runs the enumerators one after the other."""
        return _Enumerator(context, self.sources, restored)

    def create_reader(self, context: SourceReaderContext) -> SourceReader[HybridSplit]:
        """Runs the readers one after the other."""
        return _Reader(context, self.sources)

    def bounded_replay(self, ends: dict[str, Any]) -> HybridSource:
        return HybridSource([source.bounded_replay(ends) for source in self.sources])

    def get_produced_type(self) -> TypeInformation | None:
        """What all sources say, if they agree."""
        first, *others = [source.get_produced_type() for source in self.sources]
        return first if all(other == first for other in others) else None

    def uses_enumerator_watermarks(self, split: HybridSplit) -> bool:
        return self.sources[split.index].uses_enumerator_watermarks(split.split)

    def serialize_splits(self, splits: Sequence[HybridSplit]) -> bytes:
        """Each as its own source has it."""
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
    """Puts sources in a row."""

    def __init__(self, first_source: Source) -> None:
        self._sources = [_checked(first_source)]

    def add_source(self, source: Source) -> HybridSourceBuilder:
        """Read this one when those before have ended.

        Raises:
            ConfigurationError: the one before never ends.
        """
        before = self._sources[-1]
        if before.boundedness is not Boundedness.BOUNDED:
            raise ConfigurationError(
                f"nothing can follow {before!r}: it has no end",
                hint="only the last source of a HybridSource may be without one; a KafkaSource "
                "gets one by set_bounded()",
            )
        self._sources.append(_checked(source))
        return self

    def build(self) -> HybridSource:
        """The source."""
        return HybridSource(self._sources)


def _checked(source: Source) -> Source:
    if not isinstance(source, Source):
        raise ConfigurationError(
            f"a HybridSource is made of sources, not of {source!r}",
            hint="call build() on a source's builder",
        )
    return source


@dataclass(frozen=True)
class HybridSplit:
    """A split of one of the sources.

    Attributes:
        index: which source, from 0.
        split: as that source has it.
    """

    index: int
    split: Any

    @property
    def split_id(self) -> str:
        """Unique among all sources."""
        return _id(self.index, self.split.split_id)


def _id(index: int, split_id: str) -> str:
    return f"{index}/{split_id}"


@dataclass(frozen=True)
class _GoOn:
    """To readers: read this source from now on."""

    index: int


@dataclass(frozen=True)
class _Finished:
    """To the enumerator: this reader has read its part of that source."""

    index: int


class _Enumerator(SplitEnumerator[HybridSplit]):
    """Its state is which source is read, and the state of that one's enumerator."""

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
        """Begin with the first source, or with the one that a checkpoint has."""
        self._inner = _InnerContext(self._context, self._index)
        source, state = self._sources[self._index], self._state
        self._enumerator = source.create_enumerator(self._inner, state)
        self._enumerator.start()

    def add_reader(self, subtask_index: int) -> None:
        self._context.send_event(subtask_index, _GoOn(self._index))
        self._inner.readers.append(subtask_index)
        self._enumerator.add_reader(subtask_index)

    def handle_split_request(self, subtask_index: int) -> None:
        """It is for the current source: readers ask before they say that they have finished."""
        self._enumerator.handle_split_request(subtask_index)

    def handle_split_watermark(self, timestamp_ms: int) -> None:
        """It is for the current source, as requests are."""
        self._enumerator.handle_split_watermark(timestamp_ms)

    def handle_source_event(self, subtask_index: int, event: Any) -> None:
        """A reader has finished, or says something to the current source."""
        if not isinstance(event, _Finished):
            self._enumerator.handle_source_event(subtask_index, event)
            return
        assert event.index == self._index, "a reader is at another source"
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


class _InnerContext:
    """The `SplitEnumeratorContext` of one source's enumerator.

    Attributes:
        readers: those that were told to read this source.
        closed: another source is read now.
    """

    def __init__(self, context: SplitEnumeratorContext, index: int) -> None:
        self.source_id = context.source_id
        self.parallelism = context.parallelism
        self.batch = context.batch
        self.makes_watermarks = context.makes_watermarks
        self.clock = context.clock
        self.readers: list[int] = []
        self.closed = False
        self._context = context
        self._index = index
        self.signal_no_more_splits = context.signal_no_more_splits
        self.send_event = context.send_event
        self.send_watermark = context.send_watermark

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
        #: Restored splits that cannot be given to a reader yet, since the current source is not
        #: known.
        self._restored: list[HybridSplit] = []
        self._index = -1
        self._reader: SourceReader[Any] | None = None

    def add_splits(self, splits: Sequence[HybridSplit]) -> None:
        if self._reader is None:
            self._restored += splits
        else:
            self._reader.add_splits([split.split for split in splits])

    def handle_source_event(self, event: Any) -> None:
        if isinstance(event, _GoOn):
            self._go_on(event.index)
        else:
            assert self._reader is not None, "an event of a source that is not read"
            self._reader.handle_source_event(event)

    def _go_on(self, index: int) -> None:
        self._index = index
        self._reader = self._sources[index].create_reader(self._context)
        if self._restored:
            self._reader.add_splits([one.split for one in self._restored])
            self._restored = []
        self._reader.start()

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        if self._reader is None:
            return InputStatus.NOTHING_AVAILABLE
        polled = self._reader.poll_next(max_rows)
        if isinstance(polled, SplitBatch):
            return polled._replace(split_id=_id(self._index, polled.split_id))
        if polled is InputStatus.END_OF_INPUT and self._index + 1 < len(self._sources):
            self.close()
            self._context.send_event(_Finished(self._index))
            return InputStatus.NOTHING_AVAILABLE
        return polled

    def notify_no_more_splits(self) -> None:
        # The message may come again after the last reader has finished.
        if self._reader is not None:
            self._reader.notify_no_more_splits()

    def snapshot_state(self, checkpoint_id: int) -> list[HybridSplit]:
        if self._reader is None:
            return list(self._restored)
        splits = self._reader.snapshot_state(checkpoint_id)
        return [HybridSplit(self._index, split) for split in splits]

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        if self._reader is not None:
            begin = _id(self._index, "")
            own = [[one.removeprefix(begin) for one in some] for some in (pause, resume)]
            self._reader.pause_or_resume_splits(*own)

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        if self._reader is not None:
            self._reader.notify_checkpoint_complete(checkpoint_id)

    def close(self) -> None:
        reader, self._reader = self._reader, None
        if reader is not None:
            reader.close()
