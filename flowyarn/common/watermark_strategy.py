"""Timestamp assignment and watermark generation for event time.

A `WatermarkStrategy` is immutable configuration that is shipped to the tasks. For a custom
strategy, tasks call `create_watermark_generator()` once per subtask or split. For the built-in
strategies, tasks compute the watermarks directly from the timestamps of each batch.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from flowyarn.common.fields import getter, selected_timestamp_field
from flowyarn.common.time import NO_TIMESTAMP, Duration
from flowyarn.system.deprecation import RenamedAttributes

if TYPE_CHECKING:
    from flowyarn.records.batch import RecordBatch

__all__ = [
    "AssignerWithPeriodicWatermarksWrapper",
    "TimestampAssigner",
    "WatermarkAlignment",
    "WatermarkGenerator",
    "WatermarkOutput",
    "WatermarkStrategy",
]


class TimestampAssigner(ABC):
    """Assigns event-time timestamps to records."""

    @abstractmethod
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        """Return the event time of a record, in milliseconds since the epoch.

        This method is called once per record, in order. If it only returns a field of the record,
        flowyarn may read that field directly instead.

        Args:
            value: The record.
            record_timestamp: The record's current timestamp in milliseconds, for example from its
                source, or -2**63 if it has none.
        """


class WatermarkOutput(Protocol):
    """The output to which a `WatermarkGenerator` emits watermarks and reports idleness."""

    def emit_watermark(self, timestamp_ms: int) -> None:
        """Emit a watermark, declaring that no record at or before this time will follow.

        A watermark that is lower than the previous watermark is ignored.

        Args:
            timestamp_ms: The watermark, in milliseconds since the epoch.
        """
        ...

    def mark_idle(self) -> None:
        """Mark this input as idle, so that downstream operators do not wait for it.

        A watermark that is higher than the previous watermark makes the input active again.
        """
        ...

    def mark_active(self) -> None:
        """Mark this input as active, so that downstream operators wait for it again."""
        ...


class WatermarkGenerator(ABC):
    """Generates watermarks for the records of a single subtask or split."""

    @abstractmethod
    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """Observe a record after its timestamp has been assigned.

        This method is called once per record. It can track timestamps for `on_periodic_emit`, or
        emit a watermark immediately (a punctuated generator).

        Args:
            event: The record.
            event_timestamp: The record's timestamp, in milliseconds since the epoch.
            output: The output to emit watermarks to.
        """

    @abstractmethod
    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Emit a watermark if appropriate. Called every `pipeline.auto-watermark-interval`.

        Unless that option is set, the method is also called after each burst of records.

        Args:
            output: The output to emit watermarks to.
        """


class BoundedOutOfOrdernessGenerator(WatermarkGenerator):
    """Generates watermarks that trail the highest timestamp by a fixed delay."""

    def __init__(self, max_out_of_orderness_ms: int) -> None:
        self.max_out_of_orderness_ms = max_out_of_orderness_ms
        self.max_timestamp_ms = NO_TIMESTAMP + max_out_of_orderness_ms + 1

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        if event_timestamp > self.max_timestamp_ms:
            self.max_timestamp_ms = event_timestamp

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Emit the watermark, 1 ms lower because records with an equal timestamp may follow."""
        output.emit_watermark(self.max_timestamp_ms - self.max_out_of_orderness_ms - 1)


class NoWatermarksGenerator(WatermarkGenerator):
    """A generator that never emits watermarks."""

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """Do nothing."""

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Do nothing."""


class BatchTimestampExtractor(ABC):
    """Extracts the times that drive watermarks from a whole batch. Used by table queries.

    Attributes:
        fields: The positions of the fields that the extractor reads. A tuple of positions selects
            a field of a nested row.
        functions: The user-defined functions that the extractor calls. They are opened before the
            first batch.
    """

    fields: frozenset[int | tuple[int, ...]]
    functions: Sequence[Any] = ()

    @abstractmethod
    def of(self, batch: RecordBatch) -> array[int]:
        """Return each record's time in ms since the epoch, or `NO_TIMESTAMP` if it has none."""


@dataclass(frozen=True)
class WatermarkAlignment:
    """Watermark alignment settings: sources that are ahead wait for the rest of their group.

    Attributes:
        group: The name of the group of sources.
        max_drift_ms: The maximum time by which a source may be ahead, in milliseconds.
        update_interval_ms: The interval between watermark comparisons, in milliseconds.
    """

    group: str
    max_drift_ms: int
    update_interval_ms: int


class WatermarkStrategy(RenamedAttributes):
    """Defines how timestamps are assigned and watermarks are generated.

    Create a strategy with a static method such as `for_bounded_out_of_orderness`. Strategies are
    immutable, so the `with_*` methods return copies.

    Args:
        generator_supplier: A callable that returns a new `WatermarkGenerator`.
        max_out_of_orderness_ms: The bound of a built-in strategy in milliseconds, or None.

    Attributes:
        timestamp_assigner: The assigner, or None if records keep their existing timestamps.
        taken_field: The field that the assigner returns, if it only reads a field. The assigner
            then does not have to be called for columnar records.
        max_out_of_orderness_ms: The bound of a built-in strategy (0 for ascending timestamps),
            which lets operators vectorize watermark generation. None for a custom generator and for
            `no_watermarks()`.
        idle_timeout_ms: The time without records after which an input is idle. None disables
            idleness detection.
        alignment: The watermark alignment settings, or None.
        batch_times: The extractor of the times that drive watermarks, or None to use the records'
            timestamps.
        each_record: Whether a watermark follows every record that advances event time. Requires
            `max_out_of_orderness_ms`.
    """

    _deprecated_names = {"makes_watermarks": "generates_watermarks"}

    def __init__(
        self,
        generator_supplier: Callable[[], WatermarkGenerator],
        max_out_of_orderness_ms: int | None = None,
    ) -> None:
        self._generator_supplier = generator_supplier
        self.max_out_of_orderness_ms = max_out_of_orderness_ms
        self.timestamp_assigner: TimestampAssigner | None = None
        self.taken_field: int | str | None = None
        self.idle_timeout_ms: int | None = None
        self.alignment: WatermarkAlignment | None = None
        self.batch_times: BatchTimestampExtractor | None = None
        self.each_record = False

    @staticmethod
    def for_monotonous_timestamps() -> WatermarkStrategy:
        """Create a strategy for ascending timestamps.

        Returns:
            A strategy whose watermark trails the highest timestamp by 1 ms.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy.max_out_of_orderness_ms
            0
        """
        return WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(0))

    @staticmethod
    def for_bounded_out_of_orderness(max_out_of_orderness: Duration) -> WatermarkStrategy:
        """Create a strategy for records that are out of order by a bounded amount of time.

        Args:
            max_out_of_orderness: The maximum time by which a record's timestamp may lag behind the
                highest timestamp seen so far.

        Returns:
            A strategy whose watermark trails the highest timestamp by the bound plus 1 ms.

        Raises:
            ValueError: If `max_out_of_orderness` is negative.

        Example:
            >>> from flowyarn.common import Duration, WatermarkStrategy
            >>> bound = Duration.of_seconds(5)
            >>> strategy = WatermarkStrategy.for_bounded_out_of_orderness(bound)
            >>> strategy.max_out_of_orderness_ms
            5000
        """
        bound_ms = max_out_of_orderness.to_millis()
        if bound_ms < 0:
            raise ValueError(
                f"max_out_of_orderness must not be negative, got {max_out_of_orderness}"
            )
        return WatermarkStrategy(_Bounded(bound_ms), bound_ms)

    @staticmethod
    def no_watermarks() -> WatermarkStrategy:
        """Return a strategy that generates no watermarks, for jobs that use processing time.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> WatermarkStrategy.no_watermarks().generates_watermarks
            False
        """
        return WatermarkStrategy(NoWatermarksGenerator)

    @staticmethod
    def for_generator(
        generator_supplier: Callable[[], WatermarkGenerator],
    ) -> WatermarkStrategy:
        """Return a strategy that uses a custom `WatermarkGenerator`.

        Args:
            generator_supplier: A callable that returns a new generator. Each subtask or split gets
                its own generator.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> from flowyarn.common.watermark_strategy import WatermarkGenerator
            >>> class Punctuated(WatermarkGenerator):
            ...     def on_event(self, event, event_timestamp, output):
            ...         output.emit_watermark(event_timestamp - 1)
            ...
            ...     def on_periodic_emit(self, output):
            ...         pass
            >>> strategy = WatermarkStrategy.for_generator(Punctuated)
            >>> isinstance(strategy.create_watermark_generator(), Punctuated)
            True
        """
        return WatermarkStrategy(generator_supplier)

    @staticmethod
    def for_batch_times(
        times: BatchTimestampExtractor, delay_ms: int = 0, *, each_record: bool = False
    ) -> WatermarkStrategy:
        """Return a strategy whose watermark trails the highest extracted time by `delay_ms`.

        The records' timestamps are not changed. Tables use this method to generate their
        watermarks. It is not part of PyFlink.

        Args:
            times: The extractor that computes a time for each record of a batch.
            delay_ms: The watermark delay in milliseconds. A record that is at least this much older
                than the highest time is late.
            each_record: Whether to emit a watermark after every record that advances event time.

        Example:
            >>> from array import array
            >>> from flowyarn.common import WatermarkStrategy
            >>> from flowyarn.common.watermark_strategy import BatchTimestampExtractor
            >>> class FirstField(BatchTimestampExtractor):
            ...     fields = frozenset({0})
            ...
            ...     def of(self, batch):
            ...         return array("q", [row[0] for row in batch.rows()])
            >>> strategy = WatermarkStrategy.for_batch_times(FirstField(), delay_ms=1000)
            >>> strategy.generates_watermarks
            True
        """
        bound_ms = delay_ms - 1
        strategy = WatermarkStrategy(_Bounded(bound_ms), bound_ms)
        return strategy._with(batch_times=times, each_record=each_record)

    def with_timestamp_assigner(self, timestamp_assigner: TimestampAssigner) -> WatermarkStrategy:
        """Return a copy of this strategy that assigns timestamps with an assigner.

        Args:
            timestamp_assigner: A `TimestampAssigner`, or a callable that takes the record and its
                current timestamp and returns milliseconds since the epoch.

        Raises:
            TypeError: If the argument is not callable and has no `extract_timestamp` method.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_assigner(lambda event, _: event[1])
            >>> strategy.timestamp_assigner.extract_timestamp(("click", 1000), 0)
            1000
        """
        if not hasattr(timestamp_assigner, "extract_timestamp"):
            if not callable(timestamp_assigner):
                raise TypeError(f"{timestamp_assigner!r} is not a TimestampAssigner")
            timestamp_assigner = _FunctionAssigner(timestamp_assigner)
        return self._with(
            timestamp_assigner=timestamp_assigner,
            taken_field=selected_timestamp_field(timestamp_assigner.extract_timestamp),
        )

    def with_timestamp_field(self, field: int | str) -> WatermarkStrategy:
        """Return a copy of this strategy that reads timestamps from a field of each record.

        For columnar records, this avoids a function call per record. This method is not part of
        PyFlink.

        Args:
            field: The position or name of a field that contains milliseconds since the epoch.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy = strategy.with_timestamp_field(1)
            >>> strategy.timestamp_assigner.extract_timestamp(("click", 1000), 0)
            1000
        """
        return self._with(timestamp_assigner=FieldTimestampAssigner(field), taken_field=None)

    def with_idleness(self, idle_timeout: Duration) -> WatermarkStrategy:
        """Return a copy of this strategy that marks inputs without records as idle.

        An idle input does not hold back the watermark of downstream operators.

        Args:
            idle_timeout: The time without records after which an input is idle.

        Raises:
            ValueError: If `idle_timeout` is not positive.

        Example:
            >>> from flowyarn.common import Duration, WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> strategy.with_idleness(Duration.of_minutes(1)).idle_timeout_ms
            60000
        """
        if idle_timeout.to_millis() <= 0:
            raise ValueError(f"idle timeout must be positive, got {idle_timeout}")
        return self._with(idle_timeout_ms=idle_timeout.to_millis())

    def with_watermark_alignment(
        self,
        watermark_group: str,
        max_allowed_watermark_drift: Duration,
        update_interval: Duration | None = None,
    ) -> WatermarkStrategy:
        """Return a copy of this strategy that aligns the watermarks of a group of sources.

        A source that is too far ahead waits for the other sources in its group. Pass the strategy
        to `from_source`, because alignment is not supported downstream of a source.

        Args:
            watermark_group: The name of the group of sources to align.
            max_allowed_watermark_drift: The maximum time by which a source's watermark may be ahead
                of the rest of the group.
            update_interval: The interval between watermark comparisons. Defaults to 1 second.

        Example:
            >>> from flowyarn.common import Duration, WatermarkStrategy
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> drift = Duration.of_seconds(20)
            >>> strategy.with_watermark_alignment("orders", drift).alignment.max_drift_ms
            20000
        """
        interval = update_interval or Duration.of_seconds(1)
        alignment = WatermarkAlignment(
            watermark_group, max_allowed_watermark_drift.to_millis(), interval.to_millis()
        )
        return self._with(alignment=alignment)

    @property
    def generates_watermarks(self) -> bool:
        """Whether this strategy is not based on `no_watermarks()`. Not part of PyFlink."""
        return self._generator_supplier is not NoWatermarksGenerator

    def create_watermark_generator(self) -> WatermarkGenerator:
        """Return a new watermark generator for a subtask or split.

        Example:
            >>> from flowyarn.common import WatermarkStrategy
            >>> from flowyarn.common.watermark_strategy import WatermarkGenerator
            >>> strategy = WatermarkStrategy.for_monotonous_timestamps()
            >>> isinstance(strategy.create_watermark_generator(), WatermarkGenerator)
            True
        """
        return self._generator_supplier()

    def _with(self, **attributes: Any) -> WatermarkStrategy:
        changed = copy.copy(self)
        changed.__dict__.update(attributes)
        return changed


@dataclass(frozen=True)
class _Bounded:
    bound_ms: int

    def __call__(self) -> WatermarkGenerator:
        return BoundedOutOfOrdernessGenerator(self.bound_ms)


class FieldTimestampAssigner(TimestampAssigner):
    """Reads timestamps from a field of each record.

    Attributes:
        field: The position or name of the field.
    """

    def __init__(self, field: int | str) -> None:
        self.field = field
        self._get = getter((field,))

    def __reduce__(self) -> tuple[type[FieldTimestampAssigner], tuple[int | str]]:
        return FieldTimestampAssigner, (self.field,)

    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        timestamp: int = self._get(value)
        return timestamp


@dataclass(frozen=True)
class _FunctionAssigner(TimestampAssigner):
    function: Callable[[Any, int], int]

    @property
    def extract_timestamp(self) -> Callable[[Any, int], int]:
        return self.function


class AssignerWithPeriodicWatermarksWrapper(WatermarkStrategy):
    """A strategy that wraps a legacy assigner of both timestamps and watermarks.

    Args:
        assigner: An object with two methods. `extract_timestamp(element, previous_timestamp)` is
            called for every record. `get_current_watermark()` is called periodically and returns
            None if no watermark is available yet.
    """

    def __init__(self, assigner: Any) -> None:
        super().__init__(lambda: _AssignerGenerator(assigner))
        self.timestamp_assigner = assigner
        self.taken_field = selected_timestamp_field(assigner.extract_timestamp)


class _AssignerGenerator(WatermarkGenerator):
    def __init__(self, assigner: Any) -> None:
        self._assigner = assigner

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """Do nothing, because the assigner has already seen the record."""

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        watermark = self._assigner.get_current_watermark()
        if watermark is not None:
            output.emit_watermark(watermark)
