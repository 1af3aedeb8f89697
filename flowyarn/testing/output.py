"""What an operator under test emitted, in order."""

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
    """One thing that was emitted.

    Attributes:
        kind: "record", "watermark" or "status".
        value: the record, the watermark in ms, or whether the output became idle.
        timestamp: a record's event time in ms, or None.
    """

    kind: str
    value: Any
    timestamp: int | None = None


class MutationDetector:
    """Knows what records looked like."""

    def __init__(self) -> None:
        self._seen: list[tuple[list[Any], bytes]] = []

    def remember(self, rows: list[Any]) -> None:
        """Note what mutable records look like now."""
        if not all_immutable(rows):
            with suppress(SerializationError):
                self._seen.append((list(rows), cloudpickle_io.dumps(rows, "records")))

    def check(self, done: str) -> None:
        """Fail if a record looks different now.

        Args:
            done: what was done with the records before.

        Raises:
            AssertionError: one does.
        """
        for rows, seen in self._seen:
            for was, now in zip(cloudpickle_io.loads(seen), rows, strict=True):
                assert _is_same(was, now), (
                    f"a record was changed after it was {done}: {was} -> {now}"
                )


class CollectingOutput:
    """A result partition that keeps everything.

    Args:
        room: says, each time it is asked, whether there is room; always, if not given.
    """

    by_pace = False

    def __init__(self, room: Callable[[], bool] | None = None) -> None:
        self.emitted: list[Emitted] = []
        self._room = room
        self._watermark = NO_TIMESTAMP
        self._shipped = MutationDetector()

    def emit(self, batch: RecordBatch) -> None:
        """Keep records."""
        assert not batch.watermarks, "marks do not leave a chain"
        stamps = batch.timestamps
        if stamps is not None:
            assert len(stamps) == len(batch), "timestamps are parallel to the records"
        self._shipped.remember(batch.rows())
        for index, row in enumerate(batch.rows()):
            stamp = None if stamps is None or stamps[index] == NO_TIMESTAMP else stamps[index]
            self.emitted.append(Emitted("record", row, stamp))

    @property
    def records_out(self) -> int:
        """How many records there are."""
        return sum(one.kind == "record" for one in self.emitted)

    def batch_rows(self) -> int:
        """Any number may come at once."""
        return ROWS_MAX

    def check_unchanged(self) -> None:
        """Fail if a record was changed after it was emitted: others may hold it by then.

        Raises:
            AssertionError: one was.
        """
        self._shipped.check("emitted")

    def broadcast(self, element: ControlElement) -> None:
        """Keep watermarks and status."""
        if isinstance(element, Watermark):
            if element.timestamp_ms > self._watermark:
                self._watermark = element.timestamp_ms
                self.emitted.append(Emitted("watermark", element.timestamp_ms))
        elif isinstance(element, StreamStatus):
            self.emitted.append(Emitted("status", element.idle))

    def take_back(self, count: int) -> None:
        """Forget all but the first so many."""
        del self.emitted[count:]
        marks = [one.value for one in self.emitted if one.kind == "watermark"]
        self._watermark = max(marks, default=NO_TIMESTAMP)

    def available(self) -> bool:
        """Whether there is room."""
        return self._room is None or self._room()

    def flush(self, until_ms: float = 0.0) -> None:
        """Nothing is held back."""

    def next_flush_ms(self) -> float | None:
        """Nothing is held back."""
        return None

    def on_available(self, wake: Callable[[], None]) -> None:
        """Whoever asks `available` again finds out."""

    def close(self, *, discard: bool) -> None:
        """Nothing to release."""


def _is_same(was: Any, now: Any) -> bool:
    before, after = _bytes(was), _bytes(now)
    # Pickles of equal objects may differ if strings were shared, so unpickled objects are compared,
    # too. Comparing only those would fail for NaN.
    return before == after or before == _bytes(cloudpickle_io.loads(after)) or bool(was == now)


def _bytes(record: Any) -> bytes:
    return cloudpickle_io.dumps(record, "a record")
