"""Collection of the elements that an operator under test emits."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.errors import SerializationError
from flowyarn.records.batch import RecordBatch
from flowyarn.records.values import all_immutable
from flowyarn.system import cloudpickle_io
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.elements import ControlElement, StreamStatus, Watermark


class Emitted(NamedTuple):
    """An element that an operator emitted.

    Attributes:
        kind: `"record"`, `"watermark"` or `"status"`.
        value: The record, the watermark in milliseconds, or whether the output became idle.
        timestamp: The event time of a record in milliseconds, or None.
    """

    kind: str
    value: Any
    timestamp: int | None = None


class MutationDetector:
    """A detector of in-place changes to records, based on pickled copies."""

    def __init__(self) -> None:
        self._seen: list[tuple[list[Any], bytes]] = []

    def remember(self, rows: list[Any]) -> None:
        """Store a pickled copy of the records unless they are all immutable."""
        if not all_immutable(rows):
            with suppress(SerializationError):
                self._seen.append((list(rows), cloudpickle_io.dumps(rows, "records")))

    def check(self, done: str) -> None:
        """Assert that no remembered record has changed.

        Args:
            done: The participle phrase that completes "after it was" in the failure message.

        Raises:
            AssertionError: If a record has changed.
        """
        for rows, seen in self._seen:
            for was, now in zip(cloudpickle_io.loads(seen), rows, strict=True):
                assert _is_same(was, now), (
                    f"a record was changed after it was {done}: {was} -> {now}"
                )


class CollectingOutput:
    """A result partition for tests that stores the emitted elements in memory.

    Args:
        room: A callable that `available` calls each time to decide whether the output can accept
            records. By default, the output is always available.

    Attributes:
        emitted: The records, watermarks and status changes, in order.
    """

    by_pace = awaits_idle = False

    def __init__(self, room: Callable[[], bool] | None = None) -> None:
        self.emitted: list[Emitted] = []
        self._room = room
        self._watermark = NO_TIMESTAMP
        self._shipped = MutationDetector()

    def emit(self, batch: RecordBatch) -> None:
        """Collect the records of a batch.

        Args:
            batch: The batch, which must not contain watermarks.

        Raises:
            AssertionError: If the batch contains watermarks, or its numbers of timestamps and
                records differ.
        """
        assert not batch.watermarks, "a batch that leaves a chain must not contain watermarks"
        stamps = batch.timestamps
        if stamps is not None:
            assert len(stamps) == len(batch), "a batch must have one timestamp per record"
        self._shipped.remember(batch.rows())
        for index, row in enumerate(batch.rows()):
            stamp = None if stamps is None or stamps[index] == NO_TIMESTAMP else stamps[index]
            self.emitted.append(Emitted("record", row, stamp))

    @property
    def records_out(self) -> int:
        """The number of collected records."""
        return sum(element.kind == "record" for element in self.emitted)

    def batch_rows(self) -> int:
        """Return the preferred number of rows per batch, which is always the maximum."""
        return ROWS_MAX

    def check_unchanged(self) -> None:
        """Assert that no record was mutated after it was emitted.

        In a real job, downstream operators may still reference an emitted record.

        Raises:
            AssertionError: If an emitted record has changed.
        """
        self._shipped.check("emitted")

    def broadcast(self, element: ControlElement) -> None:
        """Collect an advancing watermark or a stream status change.

        Args:
            element: The control element. All other control elements are ignored.
        """
        if isinstance(element, Watermark):
            if element.timestamp_ms > self._watermark:
                self._watermark = element.timestamp_ms
                self.emitted.append(Emitted("watermark", element.timestamp_ms))
        elif isinstance(element, StreamStatus):
            self.emitted.append(Emitted("status", element.idle))

    def truncate(self, count: int) -> None:
        """Discard all elements after the first `count`, and reset the watermark accordingly.

        Args:
            count: The number of elements to retain.
        """
        del self.emitted[count:]
        watermarks = [element.value for element in self.emitted if element.kind == "watermark"]
        self._watermark = max(watermarks, default=NO_TIMESTAMP)

    def available(self) -> bool:
        """Return whether the output can accept records."""
        return self._room is None or self._room()

    def check_connections(self) -> None:
        """Do nothing, because this output has no connections."""

    def flush(self, until_ms: float = 0.0) -> None:
        """Do nothing, because this output does not buffer.

        Args:
            until_ms: Ignored.
        """

    def pass_on(self) -> None:
        """Do nothing, because this output does not buffer."""

    def next_flush_ms(self) -> float | None:
        """Return None, because this output does not buffer."""
        return None

    def on_available(self, wake: Callable[[], None]) -> None:
        """Do nothing. Callers must poll `available` instead.

        Args:
            wake: Ignored.
        """

    def close(self, *, discard: bool) -> None:
        """Do nothing, because this output has no resources to release.

        Args:
            discard: Ignored.
        """


def _is_same(was: Any, now: Any) -> bool:
    before, after = _bytes(was), _bytes(now)
    # Pickles of equal objects may differ if strings were shared, so unpickled objects are compared,
    # too. Comparing only those would fail for NaN.
    return before == after or before == _bytes(cloudpickle_io.loads(after)) or bool(was == now)


def _bytes(record: Any) -> bytes:
    return cloudpickle_io.dumps(record, "a record")
