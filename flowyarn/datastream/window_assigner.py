"""Which windows a record belongs to. Users import these from `flowyarn.datastream.window`."""

from __future__ import annotations

import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable
from enum import Enum
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.datastream.trigger import (
    CountTrigger,
    EventTimeTrigger,
    NeverTrigger,
    ProcessingTimeTrigger,
    Trigger,
)
from flowyarn.datastream.utils import ArgumentValueError, milliseconds
from flowyarn.datastream.windows import (
    CountWindow,
    CountWindowSerializer,
    GlobalWindow,
    GlobalWindowSerializer,
    TimeWindow,
    TimeWindowSerializer,
    Window,
)
from flowyarn.errors import ProgramError
from flowyarn.system.text import short

if TYPE_CHECKING:
    from flowyarn.common.time import Time
    from flowyarn.datastream.runtime_context import RuntimeContext

T = TypeVar("T")
W = TypeVar("W", bound=Window)
W2 = TypeVar("W2", bound=Window)


class WindowAssigner(ABC, Generic[T, W]):
    """Assigns each record to any number of windows. All times are ms."""

    class WindowAssignerContext(ABC):
        """What an assigner may ask."""

        @abstractmethod
        def get_current_processing_time(self) -> int:
            """What the processing-time clock says."""

        @abstractmethod
        def get_runtime_context(self) -> RuntimeContext:
            """State of the current key."""

    @abstractmethod
    def assign_windows(
        self, element: T, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[W]:
        """The windows of a record; `timestamp` is NO_TIMESTAMP for one that has none."""

    @abstractmethod
    def get_default_trigger(self, env: Any) -> Trigger[T, W]:
        """The trigger where the program names none."""

    @abstractmethod
    def get_window_serializer(self) -> Any:
        """How its windows are written."""

    @abstractmethod
    def is_event_time(self) -> bool:
        """Whether its windows end by event time."""


class MergingWindowAssigner(WindowAssigner[T, W]):
    """An assigner whose windows may grow together (sessions)."""

    class MergeCallback(ABC, Generic[W2]):
        """Is told which windows become one."""

        @abstractmethod
        def merge(self, to_be_merged: Iterable[W2], merge_result: W2) -> None:
            """These windows become that one."""

    @abstractmethod
    def merge_windows(
        self, windows: Iterable[W], callback: MergingWindowAssigner.MergeCallback[W]
    ) -> None:
        """Find out which windows become one."""


class SessionWindowTimeGapExtractor(ABC):
    """Says for each record how long its session lasts without another one."""

    @abstractmethod
    def extract(self, element: Any) -> int:
        """The gap, ms; more than 0."""


#: Gives the session gap of a record: such an object, or a function like its `extract`.
GapExtractor = SessionWindowTimeGapExtractor | Callable[[Any], int]


class CountTumblingWindowAssigner(WindowAssigner[Any, CountWindow]):
    """Windows of a number of records of a key, one after the other."""

    def __init__(self, window_size: int) -> None:
        _check_counts(window_size)
        self._window_size = window_size
        self._count_descriptor = ValueStateDescriptor("tumble-count-assigner", Types.LONG())

    @staticmethod
    def of(window_size: int) -> CountTumblingWindowAssigner:
        """One for a number of records."""
        return CountTumblingWindowAssigner(window_size)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[CountWindow]:
        count = context.get_runtime_context().get_state(self._count_descriptor)
        number = count.value() or 0
        count.update(number + 1)
        return [CountWindow(number // self._window_size)]

    def get_default_trigger(self, env: Any) -> Trigger[Any, CountWindow]:
        """Fires when the window is full."""
        return CountTrigger(self._window_size)

    def get_window_serializer(self) -> CountWindowSerializer:
        return CountWindowSerializer()

    def is_event_time(self) -> bool:
        """No."""
        return False

    def __repr__(self) -> str:
        return f"CountTumblingWindowAssigner({self._window_size})"


class CountSlidingWindowAssigner(WindowAssigner[Any, CountWindow]):
    """Windows of a number of records of a key, a new one every `window_slide` records."""

    def __init__(self, window_size: int, window_slide: int) -> None:
        _check_counts(window_size, window_slide)
        self._window_size = window_size
        self._window_slide = window_slide
        self._count_descriptor = ValueStateDescriptor("slide-count-assigner", Types.LONG())

    @staticmethod
    def of(window_size: int, window_slide: int) -> CountSlidingWindowAssigner:
        """One for a number of records, and another."""
        return CountSlidingWindowAssigner(window_size, window_slide)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[CountWindow]:
        """All windows that are being filled, the newest first."""
        count = context.get_runtime_context().get_state(self._count_descriptor)
        number = count.value() or 0
        count.update(number + 1)
        newest = number // self._window_slide
        oldest = max(0, -((self._window_size - 1 - number) // self._window_slide))
        return [CountWindow(one) for one in range(newest, oldest - 1, -1)]

    def get_default_trigger(self, env: Any) -> Trigger[Any, CountWindow]:
        """Fires when a window is full."""
        return CountTrigger(self._window_size)

    def get_window_serializer(self) -> CountWindowSerializer:
        return CountWindowSerializer()

    def is_event_time(self) -> bool:
        """No."""
        return False

    def __repr__(self) -> str:
        return f"CountSlidingWindowAssigner({self._window_size}, {self._window_slide})"


class GlobalWindows(WindowAssigner[Any, GlobalWindow]):
    """One window for everything; without `default_trigger`, only a trigger of its own fires it."""

    def __init__(self, default_trigger: Trigger[Any, Any] | None = None) -> None:
        self._default_trigger = default_trigger or NeverTrigger()

    @staticmethod
    def create() -> GlobalWindows:
        """One."""
        return GlobalWindows()

    @staticmethod
    def create_with_end_of_stream_trigger() -> GlobalWindows:
        """One whose window fires when the stream ends."""
        return GlobalWindows(EventTimeTrigger())

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[GlobalWindow]:
        return [GlobalWindow.get()]

    def get_default_trigger(self, env: Any) -> Trigger[Any, GlobalWindow]:
        """Never fires, or when the stream ends."""
        return self._default_trigger

    def get_window_serializer(self) -> GlobalWindowSerializer:
        return GlobalWindowSerializer()

    def is_event_time(self) -> bool:
        """No."""
        return False

    def __repr__(self) -> str:
        return "GlobalWindows()"


class _EventTime:
    """Windows that go by the records' timestamps."""

    def get_default_trigger(self, env: Any) -> Trigger[Any, TimeWindow]:
        """Fires at the window's end."""
        return EventTimeTrigger()

    def get_window_serializer(self) -> TimeWindowSerializer:
        """For time windows."""
        return TimeWindowSerializer()

    def is_event_time(self) -> bool:
        """Yes."""
        return True

    def _time(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> int:
        if timestamp is None or timestamp <= NO_TIMESTAMP:
            raise ProgramError(
                f"{type(self).__name__} was given a record without timestamp",
                detail=f"the record: {short(element)}",
                hint="call assign_timestamps_and_watermarks(...) before the window, or use windows "
                "of processing time",
            )
        return timestamp


class _ProcessingTime:
    """Windows that go by the processing-time clock."""

    def get_default_trigger(self, env: Any) -> Trigger[Any, TimeWindow]:
        """Fires at the window's end."""
        return ProcessingTimeTrigger()

    def get_window_serializer(self) -> TimeWindowSerializer:
        """For time windows."""
        return TimeWindowSerializer()

    def is_event_time(self) -> bool:
        """No."""
        return False

    def _time(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> int:
        return context.get_current_processing_time()


class WindowStagger(Enum):
    """Whether the windows of an operator's subtasks begin, and so fire, at the same times."""

    #: The windows of all subtasks begin at the same times.
    ALIGNED = 0
    #: The windows of each subtask begin later by a random time.
    RANDOM = 1
    #: The windows of a subtask are counted from the time of its first record.
    NATURAL = 2

    def get_stagger_offset(self, current_processing_time: int, size: int) -> int:
        """By how much windows of `size` ms begin later, given when the first record came (ms)."""
        if self is WindowStagger.RANDOM:
            return random.randrange(size)
        return current_processing_time % size if self is WindowStagger.NATURAL else 0


class _Tumbling(WindowAssigner[Any, TimeWindow]):
    """Windows of one length, one after the other."""

    _time: Callable[[Any, int, WindowAssigner.WindowAssignerContext], int]

    def __init__(
        self, size: int, offset: int, window_stagger: WindowStagger = WindowStagger.ALIGNED
    ) -> None:
        if size <= 0 or abs(offset) >= size:
            raise ArgumentValueError(
                f"{type(self).__name__} parameters must satisfy abs(offset) < size",
                detail=f"size {size} ms, offset {offset} ms",
            )
        self._size = size
        self._offset = offset
        self._stagger = window_stagger
        #: The random or natural part of the offset, known from the first record on.
        self._staggered: int | None = None

    @property
    def is_aligned(self) -> bool:
        """Whether the windows of all subtasks begin at the same times."""
        return self._stagger is WindowStagger.ALIGNED

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[TimeWindow]:
        time = self._time(element, timestamp, context)
        if self._staggered is None:
            now = context.get_current_processing_time()
            self._staggered = self._stagger.get_stagger_offset(now, self._size)
        start = time - (time - self._offset - self._staggered) % self._size
        return [TimeWindow(start, start + self._size)]

    def __repr__(self) -> str:
        stagger = "" if self.is_aligned else f", {self._stagger.name}"
        return f"{type(self).__name__}({self._size}, {self._offset}{stagger})"


class TumblingEventTimeWindows(_EventTime, _Tumbling):
    """Windows of one length of event time, one after the other."""

    @staticmethod
    def of(
        size: Time,
        offset: Time | None = None,
        window_stagger: WindowStagger = WindowStagger.ALIGNED,
    ) -> TumblingEventTimeWindows:
        """Windows of a length; they begin at multiples of it plus the offset, and the stagger."""
        return TumblingEventTimeWindows(milliseconds(size), _ms(offset), window_stagger)


class TumblingProcessingTimeWindows(_ProcessingTime, _Tumbling):
    """Windows of one length of processing time, one after the other."""

    @staticmethod
    def of(
        size: Time,
        offset: Time | None = None,
        window_stagger: WindowStagger = WindowStagger.ALIGNED,
    ) -> TumblingProcessingTimeWindows:
        """Windows of a length; they begin at multiples of it plus the offset, and the stagger."""
        return TumblingProcessingTimeWindows(milliseconds(size), _ms(offset), window_stagger)


class _Sliding(WindowAssigner[Any, TimeWindow]):
    """Windows of one length, a new one every slide."""

    _time: Callable[[Any, int, WindowAssigner.WindowAssignerContext], int]

    def __init__(self, size: int, slide: int, offset: int) -> None:
        if abs(offset) >= slide or size <= 0:
            raise ArgumentValueError(
                f"{type(self).__name__} parameters must satisfy abs(offset) < slide and size > 0",
                detail=f"size {size} ms, slide {slide} ms, offset {offset} ms",
            )
        self._size = size
        self._slide = slide
        self._offset = offset

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[TimeWindow]:
        """All windows that hold the record's time, the newest first."""
        time = self._time(element, timestamp, context)
        newest = time - (time - self._offset) % self._slide
        return [
            TimeWindow(start, start + self._size)
            for start in range(newest, time - self._size, -self._slide)
        ]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._size}, {self._slide}, {self._offset})"


class SlidingEventTimeWindows(_EventTime, _Sliding):
    """Windows of one length of event time, a new one every slide."""

    @staticmethod
    def of(size: Time, slide: Time, offset: Time | None = None) -> SlidingEventTimeWindows:
        """Windows of a length, beginning at multiples of the slide plus the offset."""
        return SlidingEventTimeWindows(milliseconds(size), milliseconds(slide), _ms(offset))


class SlidingProcessingTimeWindows(_ProcessingTime, _Sliding):
    """Windows of one length of processing time, a new one every slide."""

    @staticmethod
    def of(size: Time, slide: Time, offset: Time | None = None) -> SlidingProcessingTimeWindows:
        """Windows of a length, beginning at multiples of the slide plus the offset."""
        size_ms, slide_ms = milliseconds(size), milliseconds(slide)
        return SlidingProcessingTimeWindows(size_ms, slide_ms, _ms(offset))


class _Session(MergingWindowAssigner[Any, TimeWindow]):
    """Windows that end when no record came for a gap."""

    _time: Callable[[Any, int, WindowAssigner.WindowAssignerContext], int]

    def __init__(self, session_gap: int) -> None:
        if session_gap <= 0:
            raise ArgumentValueError(
                f"{type(self).__name__} parameters must satisfy 0 < size",
                detail=f"gap {session_gap} ms",
            )
        self._session_gap = session_gap

    def merge_windows(
        self,
        windows: Iterable[TimeWindow],
        callback: MergingWindowAssigner.MergeCallback[TimeWindow],
    ) -> None:
        TimeWindow.merge_windows(windows, callback)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[TimeWindow]:
        """A window of the record's own, which is then merged."""
        time = self._time(element, timestamp, context)
        return [TimeWindow(time, time + self._session_gap)]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._session_gap})"


class EventTimeSessionWindows(_EventTime, _Session):
    """Windows that end when no record came for a gap of event time."""

    @staticmethod
    def with_gap(size: Time) -> EventTimeSessionWindows:
        """Sessions with a gap."""
        return EventTimeSessionWindows(milliseconds(size))

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicEventTimeSessionWindows:
        """Sessions with a gap that each record says."""
        return DynamicEventTimeSessionWindows(extractor)


class ProcessingTimeSessionWindows(_ProcessingTime, _Session):
    """Windows that end when no record came for a gap of processing time."""

    @staticmethod
    def with_gap(size: Time) -> ProcessingTimeSessionWindows:
        """Sessions with a gap."""
        return ProcessingTimeSessionWindows(milliseconds(size))

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicProcessingTimeSessionWindows:
        """Sessions with a gap that each record says."""
        return DynamicProcessingTimeSessionWindows(extractor)


class _DynamicSession(MergingWindowAssigner[Any, TimeWindow]):
    """Sessions with a gap that each record says."""

    _time: Callable[[Any, int, WindowAssigner.WindowAssignerContext], int]

    def __init__(self, session_window_time_gap_extractor: GapExtractor) -> None:
        extractor: Any = session_window_time_gap_extractor
        self._gap: Callable[[Any], int] = getattr(extractor, "extract", extractor)

    def merge_windows(
        self,
        windows: Iterable[TimeWindow],
        callback: MergingWindowAssigner.MergeCallback[TimeWindow],
    ) -> None:
        TimeWindow.merge_windows(windows, callback)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[TimeWindow]:
        """A window of the record's own, which is then merged."""
        time = self._time(element, timestamp, context)
        gap = self._gap(element)
        if gap <= 0:
            raise ArgumentValueError(
                "dynamic session time gap must satisfy 0 < gap", detail=f"gap {gap} of {element!r}"
            )
        return [TimeWindow(time, time + gap)]

    def __repr__(self) -> str:
        return f"{type(self).__name__}()"


class DynamicEventTimeSessionWindows(_EventTime, _DynamicSession):
    """Sessions of event time with a gap that each record says."""

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicEventTimeSessionWindows:
        """Sessions with that gap."""
        return DynamicEventTimeSessionWindows(extractor)


class DynamicProcessingTimeSessionWindows(_ProcessingTime, _DynamicSession):
    """Sessions of processing time with a gap that each record says."""

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicProcessingTimeSessionWindows:
        """Sessions with that gap."""
        return DynamicProcessingTimeSessionWindows(extractor)


def _ms(time: Time | None) -> int:
    return 0 if time is None else milliseconds(time)


def _check_counts(*counts: int) -> None:
    if any(count <= 0 for count in counts):
        raise ArgumentValueError(f"a window's size and slide must be more than 0, not {counts}")
