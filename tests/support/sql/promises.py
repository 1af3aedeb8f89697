"""Runtime verification of `Traits` by an operator inserted after each relation."""

from __future__ import annotations

import datetime
import hashlib
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import patch

from flowyarn.datastream import DataStream, RuntimeContext
from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.functions import ProcessFunction
from flowyarn.table.plan.relations import ROWTIME, Relation, StreamScan, TableScan
from flowyarn.table.plan.traits import Columns, RequiredTraits, Traits, holds_for
from flowyarn.table.runtime.operators.changelog import TIMED_DELETION
from flowyarn.table.runtime.operators.windows import to_ms
from flowyarn.table.translation import core

Record = tuple[Any, ...]


class BrokenPromiseError(Exception):
    """The records of a relation violate its declared traits."""


@contextmanager
def proven(directory: Path) -> Iterator[None]:
    """Add verification operators to the queries translated within a `with` block.

    Args:
        directory: The directory through which subtasks share their observations.
    """
    usual, count = core.translate, 0

    def translate(
        relation: Relation, translation: core.Translation, needs: RequiredTraits
    ) -> DataStream:
        nonlocal count
        stream = usual(relation, translation, needs)
        if isinstance(relation, TableScan | StreamScan):
            return stream  # source records have not been converted to tuples yet
        count += 1
        place = directory / str(count)
        place.mkdir(parents=True)
        promise = Promise(relation.summary, relation.traits, translation.updates(relation), needs)
        spec = specs.ProcessSpec(function=Look(promise, place))
        return translation.in_place(
            stream, lambda way: way._operator("Look", spec, way._same_type())
        )

    with patch.object(core, "translate", translate):
        yield


@dataclass(frozen=True)
class Promise:
    """The guarantees that a relation declares for its records.

    Attributes:
        relation: The summary of the relation.
        has_kinds: Whether the last field of each record is its row kind.
        needs: The consumer's requirements, which may allow retractions of replaced rows to be
            omitted.
    """

    relation: str
    traits: Traits
    has_kinds: bool
    needs: RequiredTraits


class Look(ProcessFunction):
    """Forwards records unchanged, and fails if they violate the declared traits.

    Args:
        promise: The guarantees to verify.
        directory: Holds one symlink per value of the ordering columns. The link names the first
            subtask that emitted the value.
    """

    def __init__(self, promise: Promise, directory: Path) -> None:
        self._promise = promise
        self._directory = directory

    def open(self, runtime_context: RuntimeContext) -> None:
        self._subtask = str(runtime_context.get_index_of_this_subtask())
        #: The current rows. `_of_keys` counts the occurrences of each value of each unique key.
        self._rows: Counter[Record] = Counter()
        self._by_key: dict[Record, Record] = {}
        self._of_keys: Counter[tuple[Columns, Record]] = Counter()
        #: If an update is split across two subtasks, the new row may arrive before the old row is
        #: retracted. Only keys with an ordering guarantee can therefore be checked.
        self._keys = [
            columns
            for columns in self._promise.traits.keys
            if holds_for(self._promise.traits.order, columns)
        ]
        self._seen: set[tuple[str, bool]] = set()

    def process_element(self, value: Record, ctx: ProcessFunction.Context) -> Iterator[Record]:
        promise = self._promise
        row, kind = (value[:-1], value[-1] & ~TIMED_DELETION) if promise.has_kinds else (value, 0)
        row = tuple(map(_plain, row))
        if kind in (0, 2):
            self._look_at_times(row, ctx.timer_service().current_watermark())
        if promise.has_kinds:
            self._look_at_order(row, is_change=kind != 0)
        self._look_at_rows(row, comes=kind in (0, 2))
        yield value

    def _fail(self, violation: str, row: Record) -> None:
        raise BrokenPromiseError(f"{violation}: {row} of {self._promise.relation}")

    def _look_at_times(self, row: Record, watermark: int) -> None:
        for column, kind in self._promise.traits.times.items():
            if kind == ROWTIME and (row[column] is None or _ms(row[column]) <= watermark):
                self._fail(f"times: ${column} is behind the watermark {watermark}", row)
        window = self._promise.traits.window
        if window is not None and window.in_event_time:
            end = row[window.end]
            if end is None or row[window.start] is None or _ms(end) - 1 <= watermark:
                self._fail(f"window: already closed at watermark {watermark}", row)

    def _look_at_order(self, row: Record, *, is_change: bool) -> None:
        """Check that rows with equal ordering columns use one subtask, unless all are inserts."""
        for columns in self._promise.traits.order:
            values = [(column, row[column]) for column in sorted(columns)]
            name = hashlib.md5(repr((sorted(columns), values)).encode()).hexdigest()
            if (name, is_change) in self._seen:
                continue
            self._seen.add((name, is_change))
            told_by, several, changes = (
                self._directory / f"{name}{ending}" for ending in ("", ".several", ".changes")
            )
            try:
                told_by.symlink_to(self._subtask)
            except FileExistsError:
                if str(told_by.readlink()) != self._subtask:
                    several.touch()
            if is_change:
                changes.touch()
            if several.exists() and changes.exists():
                self._fail(f"order: two subtasks emitted rows with the same {values}", row)

    def _look_at_rows(self, row: Record, *, comes: bool) -> None:
        by = self._promise.needs.by
        if by is not None and self._promise.has_kinds:
            key = tuple([row[column] for column in sorted(by)])
            before = self._by_key.pop(key, None)
            if before is not None:
                self._count(before, -1)
            if comes:
                self._by_key[key] = row
                self._count(row, 1)
            return
        self._count(row, 1 if comes else -1)
        if self._rows[row] < 0:
            self._fail("retraction of a nonexistent row", row)

    def _count(self, row: Record, change: int) -> None:
        self._rows[row] += change
        for columns in self._keys:
            key = columns, tuple([row[column] for column in sorted(columns)])
            self._of_keys[key] += change
            if self._of_keys[key] > 1:
                self._fail(f"keys: two rows have the same values in columns {sorted(columns)}", row)


def _plain(field: Any) -> Any:
    """Return a representation of a field that is hashable and equal to itself."""
    return str(field) if isinstance(field, list | dict) or field != field else field


def _ms(time: datetime.datetime) -> int:
    return to_ms(time.replace(tzinfo=None))
