"""How a stream gets event time: where timestamps come from, and when watermarks are sent.

A `WatermarkStrategy` is configuration: immutable, shipped to the tasks. There it builds what runs:
one `WatermarkGenerator` a subtask (or a split), from `create_watermark_generator()`.
"""

from __future__ import annotations

import copy
from abc import ABC, abstractmethod
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

from flowyarn.common.fields import getter, taken_time
from flowyarn.common.time import NO_TIMESTAMP, Duration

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
    """Says when a record happened."""

    @abstractmethod
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        """The record's event time in ms since the epoch. Called once a record, in order.

        Args:
            value: the record.
            record_timestamp: the timestamp it has already (from its source, say), or
                -2**63 where it has none.
        """


class WatermarkOutput(Protocol):
    """Where a generator sends what it has to say."""

    def emit_watermark(self, timestamp_ms: int) -> None:
        """No record older than that (or as old) will come. One that goes back is ignored."""
        ...

    def mark_idle(self) -> None:
        """Nothing will come for now: do not wait for this input. The next watermark ends it."""
        ...

    def mark_active(self) -> None:
        """Wait for this input again."""
        ...


class WatermarkGenerator(ABC):
    """Decides when a watermark is sent. One instance sees one subtask's (or split's) records."""

    @abstractmethod
    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """A record passed. Called once a record, after its timestamp was assigned: remember what
        is needed, or emit at once (a punctuated generator)."""

    @abstractmethod
    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Called every `pipeline.auto-watermark-interval`: emit, or do nothing."""


class BoundedOutOfOrdernessGenerator(WatermarkGenerator):
    """Watermarks that trail the greatest timestamp by a fixed time."""

    def __init__(self, max_out_of_orderness_ms: int) -> None:
        self.max_out_of_orderness_ms = max_out_of_orderness_ms
        self.max_timestamp_ms = NO_TIMESTAMP + max_out_of_orderness_ms + 1

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        if event_timestamp > self.max_timestamp_ms:
            self.max_timestamp_ms = event_timestamp

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Say how far it has come. (Records with the greatest timestamp may still follow.)"""
        output.emit_watermark(self.max_timestamp_ms - self.max_out_of_orderness_ms - 1)


class NoWatermarksGenerator(WatermarkGenerator):
    """Never sends one."""

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """Nothing."""

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        """Nothing."""


class BatchTimestampExtractor(ABC):
    """Says which times watermarks follow, for a whole batch at once: what queries have.

    Attributes:
        fields: the positions of the fields that it reads.
        functions: functions of the user's that it calls; they are opened before the first batch.
    """

    fields: frozenset[int]
    functions: Sequence[Any] = ()

    @abstractmethod
    def of(self, batch: RecordBatch) -> array[int]:
        """A time for each record, in ms since the epoch; NO_TIMESTAMP where it has none."""


@dataclass(frozen=True)
class WatermarkAlignment:
    """Sources of a group that are ahead of the others wait for them.

    Attributes:
        group: the name that the sources share.
        max_drift_ms: how far one may be ahead.
        update_interval_ms: how often they compare.
    """

    group: str
    max_drift_ms: int
    update_interval_ms: int


class WatermarkStrategy:
    """Where timestamps come from and when watermarks are sent. Immutable: `with_...` copies.

    Attributes:
        timestamp_assigner: or None: records keep the timestamps they have.
        taken_field: the field that the assigner takes, if it does nothing else: where records are
            columns, it need not be called.
        max_out_of_orderness_ms: of the built-in strategies (0 for ascending timestamps); None for
            a generator of the user's, and for none. Lets an operator work on whole columns.
        idle_timeout_ms: an input without records for so long counts as idle; None never.
        alignment: or None.
        batch_times: what watermarks follow, if not the records' timestamps.
        each_record: a watermark stands behind each record that brings time forward; needs
            `max_out_of_orderness_ms`.
    """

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
        """Timestamps ascend: the watermark follows the last one closely."""
        return WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(0))

    @staticmethod
    def for_bounded_out_of_orderness(max_out_of_orderness: Duration) -> WatermarkStrategy:
        """Records come at most so much later than a younger one.

        Raises:
            ValueError: the bound is negative.
        """
        bound_ms = max_out_of_orderness.to_millis()
        if bound_ms < 0:
            raise ValueError(f"records cannot be out of order by {max_out_of_orderness}")
        return WatermarkStrategy(_Bounded(bound_ms), bound_ms)

    @staticmethod
    def no_watermarks() -> WatermarkStrategy:
        """None are sent: for jobs that go by processing time."""
        return WatermarkStrategy(NoWatermarksGenerator)

    @staticmethod
    def for_generator(
        generator_supplier: Callable[[], WatermarkGenerator],
    ) -> WatermarkStrategy:
        """Watermarks of a generator of one's own; `generator_supplier()` makes one a subtask."""
        return WatermarkStrategy(generator_supplier)

    @staticmethod
    def for_batch_times(
        times: BatchTimestampExtractor, delay_ms: int = 0, *, each_record: bool = False
    ) -> WatermarkStrategy:
        """Watermarks that are `delay_ms` behind the greatest time; timestamps stay as they are.

        Not in PyFlink: tables have their watermarks by it.

        Args:
            times: which times.
            delay_ms: a record that is so much older than the greatest time is late.
            each_record: see the class's attributes.
        """
        bound_ms = delay_ms - 1
        strategy = WatermarkStrategy(_Bounded(bound_ms), bound_ms)
        return strategy._with(batch_times=times, each_record=each_record)

    def with_timestamp_assigner(self, timestamp_assigner: TimestampAssigner) -> WatermarkStrategy:
        """The same with timestamps from `timestamp_assigner` (or a function of the same form)."""
        if not hasattr(timestamp_assigner, "extract_timestamp"):
            if not callable(timestamp_assigner):
                raise TypeError(f"{timestamp_assigner!r} is no TimestampAssigner")
            timestamp_assigner = _FunctionAssigner(timestamp_assigner)
        return self._with(
            timestamp_assigner=timestamp_assigner,
            taken_field=taken_time(timestamp_assigner.extract_timestamp),
        )

    def with_timestamp_field(self, field: int | str) -> WatermarkStrategy:
        """The same with timestamps from a field of the records, in ms since the epoch.

        Not in PyFlink: where records are columns, no function is called per record.
        """
        return self._with(timestamp_assigner=FieldTimestampAssigner(field), taken_field=None)

    def with_idleness(self, idle_timeout: Duration) -> WatermarkStrategy:
        """The same, counting an input as idle that had no record for so long.

        Raises:
            ValueError: the time is not positive.
        """
        if idle_timeout.to_millis() <= 0:
            raise ValueError(f"an idle timeout must be positive, not {idle_timeout}")
        return self._with(idle_timeout_ms=idle_timeout.to_millis())

    def with_watermark_alignment(
        self,
        watermark_group: str,
        max_allowed_watermark_drift: Duration,
        update_interval: Duration | None = None,
    ) -> WatermarkStrategy:
        """The same, keeping the sources of a group within `max_allowed_watermark_drift`."""
        interval = update_interval or Duration.of_seconds(1)
        alignment = WatermarkAlignment(
            watermark_group, max_allowed_watermark_drift.to_millis(), interval.to_millis()
        )
        return self._with(alignment=alignment)

    @property
    def makes_watermarks(self) -> bool:
        """Whether it is another one than `no_watermarks()`. Not in PyFlink."""
        return self._generator_supplier is not NoWatermarksGenerator

    def create_watermark_generator(self) -> WatermarkGenerator:
        """A new generator."""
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
    """Takes timestamps from a field of the records.

    Attributes:
        field: its position or name.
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
    """The strategy of an assigner of the old kind: one object that does both.

    Args:
        assigner: has `extract_timestamp(element, previous_timestamp)`, called for every record, and
            `get_current_watermark()`, asked periodically; None means none yet.
    """

    def __init__(self, assigner: Any) -> None:
        super().__init__(lambda: _AssignerGenerator(assigner))
        self.timestamp_assigner = assigner
        self.taken_field = taken_time(assigner.extract_timestamp)


class _AssignerGenerator(WatermarkGenerator):
    def __init__(self, assigner: Any) -> None:
        self._assigner = assigner

    def on_event(self, event: Any, event_timestamp: int, output: WatermarkOutput) -> None:
        """Nothing: the assigner saw the record."""

    def on_periodic_emit(self, output: WatermarkOutput) -> None:
        watermark = self._assigner.get_current_watermark()
        if watermark is not None:
            output.emit_watermark(watermark)
