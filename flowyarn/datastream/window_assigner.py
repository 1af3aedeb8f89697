"""Window assigners. Import these classes from `flowyarn.datastream.window`."""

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
    """Base class for window assigners, which assign each record to zero or more windows.

    All times are in milliseconds.
    """

    class WindowAssignerContext(ABC):
        """Access to the processing time and keyed state during window assignment."""

        @abstractmethod
        def get_current_processing_time(self) -> int:
            """Return the current processing time, in milliseconds."""

        @abstractmethod
        def get_runtime_context(self) -> RuntimeContext:
            """Return the runtime context, which provides the state of the current key."""

    @abstractmethod
    def assign_windows(
        self, element: T, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[W]:
        """Return the windows that a record belongs to.

        Args:
            element: The record to assign.
            timestamp: The record's timestamp in milliseconds, or `NO_TIMESTAMP` if it has none.
            context: The context for accessing the processing time and state.
        """

    @abstractmethod
    def get_default_trigger(self, env: Any) -> Trigger[T, W]:
        """Return the trigger to use if the program does not set a trigger.

        Args:
            env: The execution environment.
        """

    @abstractmethod
    def get_window_serializer(self) -> Any:
        """Return the serializer for this assigner's windows."""

    @abstractmethod
    def is_event_time(self) -> bool:
        """Return whether the windows are based on event time."""


class MergingWindowAssigner(WindowAssigner[T, W]):
    """Base class for assigners whose windows can merge, such as session windows."""

    class MergeCallback(ABC, Generic[W2]):
        """A callback that is notified of the windows to merge."""

        @abstractmethod
        def merge(self, to_be_merged: Iterable[W2], merge_result: W2) -> None:
            """Merge the windows in `to_be_merged` into the window `merge_result`."""

    @abstractmethod
    def merge_windows(
        self, windows: Iterable[W], callback: MergingWindowAssigner.MergeCallback[W]
    ) -> None:
        """Determine which windows to merge, and report each merge to the callback.

        Args:
            windows: The candidate windows.
            callback: The callback whose `merge` method is called for each group of windows to
                merge.
        """


class SessionWindowTimeGapExtractor(ABC):
    """Base class for functions that compute a session gap for each record."""

    @abstractmethod
    def extract(self, element: Any) -> int:
        """Return the session gap for a record, in milliseconds. The gap must be positive.

        Args:
            element: The record that is being assigned to a session.
        """


#: A session gap extractor, or a function with the signature of its `extract` method.
GapExtractor = SessionWindowTimeGapExtractor | Callable[[Any], int]


class CountTumblingWindowAssigner(WindowAssigner[Any, CountWindow]):
    """An assigner of non-overlapping windows with a fixed number of records per key.

    Args:
        window_size: The number of records per window.

    Raises:
        ArgumentValueError: If `window_size` is not positive.
    """

    def __init__(self, window_size: int) -> None:
        _check_counts(window_size)
        self._window_size = window_size
        self._count_descriptor = ValueStateDescriptor("tumble-count-assigner", Types.LONG())

    @staticmethod
    def of(window_size: int) -> CountTumblingWindowAssigner:
        """Return an assigner of tumbling count windows.

        Args:
            window_size: The number of records per window.

        Raises:
            ArgumentValueError: If `window_size` is not positive.
        """
        return CountTumblingWindowAssigner(window_size)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[CountWindow]:
        count = context.get_runtime_context().get_state(self._count_descriptor)
        number = count.value() or 0
        count.update(number + 1)
        return [CountWindow(number // self._window_size)]

    def get_default_trigger(self, env: Any) -> Trigger[Any, CountWindow]:
        """Return a trigger that fires when a window is full.

        Args:
            env: The execution environment.
        """
        return CountTrigger(self._window_size)

    def get_window_serializer(self) -> CountWindowSerializer:
        return CountWindowSerializer()

    def is_event_time(self) -> bool:
        """Return false, because count windows do not use event time."""
        return False

    def __repr__(self) -> str:
        return f"CountTumblingWindowAssigner({self._window_size})"


class CountSlidingWindowAssigner(WindowAssigner[Any, CountWindow]):
    """An assigner of sliding windows with a fixed number of records per key.

    Args:
        window_size: The number of records per window.
        window_slide: The number of records between the starts of consecutive windows.

    Raises:
        ArgumentValueError: If `window_size` or `window_slide` is not positive.
    """

    def __init__(self, window_size: int, window_slide: int) -> None:
        _check_counts(window_size, window_slide)
        self._window_size = window_size
        self._window_slide = window_slide
        self._count_descriptor = ValueStateDescriptor("slide-count-assigner", Types.LONG())

    @staticmethod
    def of(window_size: int, window_slide: int) -> CountSlidingWindowAssigner:
        """Return an assigner of sliding count windows.

        Args:
            window_size: The number of records per window.
            window_slide: The number of records between the starts of consecutive windows.

        Raises:
            ArgumentValueError: If `window_size` or `window_slide` is not positive.
        """
        return CountSlidingWindowAssigner(window_size, window_slide)

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[CountWindow]:
        """Return the windows that contain the record, newest first, and count it for its key.

        Args:
            element: The record to assign.
            timestamp: The record's timestamp, in milliseconds.
            context: The context for accessing the processing time and state.
        """
        count = context.get_runtime_context().get_state(self._count_descriptor)
        number = count.value() or 0
        count.update(number + 1)
        newest = number // self._window_slide
        oldest = max(0, -((self._window_size - 1 - number) // self._window_slide))
        return [CountWindow(window_id) for window_id in range(newest, oldest - 1, -1)]

    def get_default_trigger(self, env: Any) -> Trigger[Any, CountWindow]:
        """Return a trigger that fires when a window is full.

        Args:
            env: The execution environment.
        """
        return CountTrigger(self._window_size)

    def get_window_serializer(self) -> CountWindowSerializer:
        return CountWindowSerializer()

    def is_event_time(self) -> bool:
        """Return false, because count windows do not use event time."""
        return False

    def __repr__(self) -> str:
        return f"CountSlidingWindowAssigner({self._window_size}, {self._window_slide})"


class GlobalWindows(WindowAssigner[Any, GlobalWindow]):
    """An assigner that puts all records of a key into a single global window.

    Args:
        default_trigger: The trigger to use if the windowed stream does not set a trigger. If None,
            the window never fires by default.
    """

    def __init__(self, default_trigger: Trigger[Any, Any] | None = None) -> None:
        self._default_trigger = default_trigger or NeverTrigger()

    @staticmethod
    def create() -> GlobalWindows:
        """Return a global window assigner whose default trigger never fires."""
        return GlobalWindows()

    @staticmethod
    def create_with_end_of_stream_trigger() -> GlobalWindows:
        """Return a global window assigner whose window fires at the end of the stream."""
        return GlobalWindows(EventTimeTrigger())

    def assign_windows(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> Collection[GlobalWindow]:
        return [GlobalWindow.get()]

    def get_default_trigger(self, env: Any) -> Trigger[Any, GlobalWindow]:
        """Return the trigger passed to the constructor, or else a trigger that never fires.

        Args:
            env: The execution environment.
        """
        return self._default_trigger

    def get_window_serializer(self) -> GlobalWindowSerializer:
        return GlobalWindowSerializer()

    def is_event_time(self) -> bool:
        """Return false, because global windows do not use event time."""
        return False

    def __repr__(self) -> str:
        return "GlobalWindows()"


class _EventTime:
    """Mixin for assigners that use record timestamps."""

    def get_default_trigger(self, env: Any) -> Trigger[Any, TimeWindow]:
        """Return a trigger that fires when the watermark passes the end of the window.

        Args:
            env: The execution environment.
        """
        return EventTimeTrigger()

    def get_window_serializer(self) -> TimeWindowSerializer:
        """Return a serializer for time windows."""
        return TimeWindowSerializer()

    def is_event_time(self) -> bool:
        """Return true, because the windows use event time."""
        return True

    def _time(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> int:
        if timestamp is None or timestamp <= NO_TIMESTAMP:
            raise ProgramError(
                f"{type(self).__name__} was given a record without timestamp",
                detail=f"the record: {short(element)}",
                hint="call assign_timestamps_and_watermarks(...) before the window, or use "
                "processing-time windows",
            )
        return timestamp


class _ProcessingTime:
    """Mixin for assigners that use processing time."""

    def get_default_trigger(self, env: Any) -> Trigger[Any, TimeWindow]:
        """Return a trigger that fires when processing time passes the end of the window.

        Args:
            env: The execution environment.
        """
        return ProcessingTimeTrigger()

    def get_window_serializer(self) -> TimeWindowSerializer:
        """Return a serializer for time windows."""
        return TimeWindowSerializer()

    def is_event_time(self) -> bool:
        """Return false, because the windows use processing time."""
        return False

    def _time(
        self, element: Any, timestamp: int, context: WindowAssigner.WindowAssignerContext
    ) -> int:
        return context.get_current_processing_time()


class WindowStagger(Enum):
    """The strategy for staggering window start and firing times across subtasks."""

    #: Windows start at the same times in all subtasks.
    ALIGNED = 0
    #: Each subtask shifts its windows by a random offset.
    RANDOM = 1
    #: Each subtask aligns its windows to the processing time of its first record.
    NATURAL = 2

    def get_stagger_offset(self, current_processing_time: int, size: int) -> int:
        """Return the offset by which a subtask shifts its windows, in milliseconds.

        Args:
            current_processing_time: The processing time at which the subtask's first record
                arrived, in milliseconds.
            size: The window size, in milliseconds.
        """
        if self is WindowStagger.RANDOM:
            return random.randrange(size)
        return current_processing_time % size if self is WindowStagger.NATURAL else 0


class _Tumbling(WindowAssigner[Any, TimeWindow]):
    """Base class for assigners of fixed-size, non-overlapping time windows."""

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
        #: The stagger offset, determined when the first record arrives.
        self._staggered: int | None = None

    @property
    def is_aligned(self) -> bool:
        """Whether windows start at the same times in all subtasks."""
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
    """An assigner of fixed-size, non-overlapping event-time windows.

    Args:
        size: The window size, in milliseconds.
        offset: The offset of window starts from multiples of `size`, in milliseconds.
        window_stagger: The strategy for staggering windows across subtasks. By default, windows are
            aligned.

    Raises:
        ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than `size`.
    """

    @staticmethod
    def of(
        size: Time,
        offset: Time | None = None,
        window_stagger: WindowStagger = WindowStagger.ALIGNED,
    ) -> TumblingEventTimeWindows:
        """Return an assigner of tumbling event-time windows.

        Windows start at multiples of `size`, shifted by `offset` and the stagger offset.

        Args:
            size: The window size.
            offset: The offset of the window starts, or None for no offset.
            window_stagger: The strategy for staggering windows across subtasks. By default, windows
                are aligned.

        Raises:
            ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than
                `size`.
        """
        return TumblingEventTimeWindows(milliseconds(size), _ms(offset), window_stagger)


class TumblingProcessingTimeWindows(_ProcessingTime, _Tumbling):
    """An assigner of fixed-size, non-overlapping processing-time windows.

    Args:
        size: The window size, in milliseconds.
        offset: The offset of window starts from multiples of `size`, in milliseconds.
        window_stagger: The strategy for staggering windows across subtasks. By default, windows are
            aligned.

    Raises:
        ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than `size`.
    """

    @staticmethod
    def of(
        size: Time,
        offset: Time | None = None,
        window_stagger: WindowStagger = WindowStagger.ALIGNED,
    ) -> TumblingProcessingTimeWindows:
        """Return an assigner of tumbling processing-time windows.

        Windows start at multiples of `size`, shifted by `offset` and the stagger offset.

        Args:
            size: The window size.
            offset: The offset of the window starts, or None for no offset.
            window_stagger: The strategy for staggering windows across subtasks. By default, windows
                are aligned.

        Raises:
            ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than
                `size`.
        """
        return TumblingProcessingTimeWindows(milliseconds(size), _ms(offset), window_stagger)


class _Sliding(WindowAssigner[Any, TimeWindow]):
    """Base class for assigners of fixed-size time windows that start at a fixed interval."""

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
        """Return all windows that contain the record's time, newest first.

        Args:
            element: The record to assign.
            timestamp: The record's timestamp, in milliseconds.
            context: The context for accessing the processing time and state.
        """
        time = self._time(element, timestamp, context)
        newest = time - (time - self._offset) % self._slide
        return [
            TimeWindow(start, start + self._size)
            for start in range(newest, time - self._size, -self._slide)
        ]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._size}, {self._slide}, {self._offset})"


class SlidingEventTimeWindows(_EventTime, _Sliding):
    """An assigner of fixed-size event-time windows that start at a fixed interval.

    Args:
        size: The window size, in milliseconds.
        slide: The time between the starts of consecutive windows, in milliseconds.
        offset: The offset of window starts from multiples of `slide`, in milliseconds.

    Raises:
        ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than `slide`.
    """

    @staticmethod
    def of(size: Time, slide: Time, offset: Time | None = None) -> SlidingEventTimeWindows:
        """Return an assigner of sliding event-time windows.

        Args:
            size: The window size.
            slide: The time between the starts of consecutive windows.
            offset: The offset of window starts from multiples of `slide`, or None for no offset.

        Raises:
            ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than
                `slide`.
        """
        return SlidingEventTimeWindows(milliseconds(size), milliseconds(slide), _ms(offset))


class SlidingProcessingTimeWindows(_ProcessingTime, _Sliding):
    """An assigner of fixed-size processing-time windows that start at a fixed interval.

    Args:
        size: The window size, in milliseconds.
        slide: The time between the starts of consecutive windows, in milliseconds.
        offset: The offset of window starts from multiples of `slide`, in milliseconds.

    Raises:
        ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than `slide`.
    """

    @staticmethod
    def of(size: Time, slide: Time, offset: Time | None = None) -> SlidingProcessingTimeWindows:
        """Return an assigner of sliding processing-time windows.

        Args:
            size: The window size.
            slide: The time between the starts of consecutive windows.
            offset: The offset of window starts from multiples of `slide`, or None for no offset.

        Raises:
            ArgumentValueError: If `size` is not positive, or if `abs(offset)` is not less than
                `slide`.
        """
        size_ms, slide_ms = milliseconds(size), milliseconds(slide)
        return SlidingProcessingTimeWindows(size_ms, slide_ms, _ms(offset))


class _Session(MergingWindowAssigner[Any, TimeWindow]):
    """Base class for assigners of session windows with a fixed gap."""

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
        """Return a new window for the record, to be merged with overlapping sessions.

        Args:
            element: The record to assign.
            timestamp: The record's timestamp, in milliseconds.
            context: The context for accessing the processing time and state.
        """
        time = self._time(element, timestamp, context)
        return [TimeWindow(time, time + self._session_gap)]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._session_gap})"


class EventTimeSessionWindows(_EventTime, _Session):
    """An assigner of session windows that end after a gap of inactivity in event time.

    Args:
        session_gap: The period of inactivity that ends a session, in milliseconds.

    Raises:
        ArgumentValueError: If `session_gap` is not positive.
    """

    @staticmethod
    def with_gap(size: Time) -> EventTimeSessionWindows:
        """Return an assigner of event-time session windows with a fixed gap.

        Args:
            size: The period of inactivity that ends a session.

        Raises:
            ArgumentValueError: If `size` is not positive.
        """
        return EventTimeSessionWindows(milliseconds(size))

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicEventTimeSessionWindows:
        """Return an assigner of event-time session windows with a per-record gap.

        Args:
            extractor: A `SessionWindowTimeGapExtractor` or callable that returns a positive gap for
                each record, in milliseconds.
        """
        return DynamicEventTimeSessionWindows(extractor)


class ProcessingTimeSessionWindows(_ProcessingTime, _Session):
    """An assigner of session windows that end after a gap of inactivity in processing time.

    Args:
        session_gap: The period of inactivity that ends a session, in milliseconds.

    Raises:
        ArgumentValueError: If `session_gap` is not positive.
    """

    @staticmethod
    def with_gap(size: Time) -> ProcessingTimeSessionWindows:
        """Return an assigner of processing-time session windows with a fixed gap.

        Args:
            size: The period of inactivity that ends a session.

        Raises:
            ArgumentValueError: If `size` is not positive.
        """
        return ProcessingTimeSessionWindows(milliseconds(size))

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicProcessingTimeSessionWindows:
        """Return an assigner of processing-time session windows with a per-record gap.

        Args:
            extractor: A `SessionWindowTimeGapExtractor` or callable that returns a positive gap for
                each record, in milliseconds.
        """
        return DynamicProcessingTimeSessionWindows(extractor)


class _DynamicSession(MergingWindowAssigner[Any, TimeWindow]):
    """Base class for assigners of session windows with a per-record gap."""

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
        """Return a new window for the record, to be merged with overlapping sessions.

        Args:
            element: The record to assign.
            timestamp: The record's timestamp, in milliseconds.
            context: The context for accessing the processing time and state.

        Raises:
            ArgumentValueError: If the gap extracted from the record is not positive.
        """
        time = self._time(element, timestamp, context)
        gap = self._gap(element)
        if gap <= 0:
            raise ArgumentValueError(
                "dynamic session time gap must satisfy 0 < gap",
                detail=f"gap {gap} for record {element!r}",
            )
        return [TimeWindow(time, time + gap)]

    def __repr__(self) -> str:
        return f"{type(self).__name__}()"


class DynamicEventTimeSessionWindows(_EventTime, _DynamicSession):
    """An assigner of event-time session windows whose gap is computed for each record.

    Args:
        session_window_time_gap_extractor: A `SessionWindowTimeGapExtractor` or callable that
            returns a positive gap for each record, in milliseconds.
    """

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicEventTimeSessionWindows:
        """Return an assigner of event-time session windows with a per-record gap.

        Args:
            extractor: A `SessionWindowTimeGapExtractor` or callable that returns a positive gap for
                each record, in milliseconds.
        """
        return DynamicEventTimeSessionWindows(extractor)


class DynamicProcessingTimeSessionWindows(_ProcessingTime, _DynamicSession):
    """An assigner of processing-time session windows whose gap is computed for each record.

    Args:
        session_window_time_gap_extractor: A `SessionWindowTimeGapExtractor` or callable that
            returns a positive gap for each record, in milliseconds.
    """

    @staticmethod
    def with_dynamic_gap(
        extractor: GapExtractor,
    ) -> DynamicProcessingTimeSessionWindows:
        """Return an assigner of processing-time session windows with a per-record gap.

        Args:
            extractor: A `SessionWindowTimeGapExtractor` or callable that returns a positive gap for
                each record, in milliseconds.
        """
        return DynamicProcessingTimeSessionWindows(extractor)


def _ms(time: Time | None) -> int:
    return 0 if time is None else milliseconds(time)


def _check_counts(*counts: int) -> None:
    if any(count <= 0 for count in counts):
        raise ArgumentValueError(f"window size and slide must be positive, got {counts}")
