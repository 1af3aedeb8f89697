"""Joins of two inputs by key.

Records of both have the fields of their row first, then those of the key. A key with a NULL in it
equals none.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final

from flowyarn.datastream.process_functions import KeyedCoProcessFunction
from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.evaluation.calculation import time_zone
from flowyarn.table.runtime.evaluation.rows import row_filter
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_BEFORE,
    ChangelogSpec,
    QueryFunction,
    Record,
    at_end,
    identity,
)
from flowyarn.table.runtime.operators.windows import Timeline, WindowQueryFunction, to_ms

LEFT: Final = 0
RIGHT: Final = 1

#: Kind of join -> for the left and the right input, whether a row without a partner is emitted with
#: NULLs.
OUTER: Final = {"LEFT": (True, False), "RIGHT": (False, True), "FULL": (True, True)}


class JoinCondition:
    """Which rows of two sides go together.

    Args:
        widths: how many fields a row of each side has.
        condition: what must be true of the fields of both, beside equal keys.
    """

    def __init__(
        self, widths: tuple[int, int], condition: Expression | None, zone: str = "UTC"
    ) -> None:
        self.widths = widths
        self._condition = condition
        self._zone = zone
        self._passes: Any = None

    def __getstate__(self) -> dict[str, Any]:
        """Without what is made for a task."""
        return {**self.__dict__, "_passes": None}

    def row(self, side: int, record: Record) -> Record:
        """The record without its key."""
        return record[: self.widths[side]]

    def has_key(self, side: int, record: Record, kinds: bool) -> bool:
        """Whether the record can have partners."""
        return None not in record[self.widths[side] : len(record) - kinds]

    def partners(self, side: int, row: Record, others: list[Record]) -> list[Record]:
        """Those rows of the other side that go with a row."""
        if self._condition is None or not others:
            return others
        if self._passes is None:
            self._passes = row_filter(self._condition, time_zone(self._zone))
        pairs = [row + other if side == LEFT else other + row for other in others]
        return [other for other, passes in zip(others, self._passes(pairs), strict=True) if passes]

    def pair(self, side: int, row: Record | None, other: Record | None) -> Record:
        """A row of a side, or NULLs, beside one of the other, or NULLs."""
        left, right = (row, other) if side == LEFT else (other, row)
        return (left or (None,) * self.widths[LEFT]) + (right or (None,) * self.widths[RIGHT])


class RegularJoin(QueryFunction, KeyedCoProcessFunction):
    """Joins what there is on both sides, for ever; rows come and go.

    Args:
        kind: as in `Join`.
        kinds: whose records have a kind of change.
        ttls_ms: how long rows of each side are kept after their last use; 0: for ever.
    """

    def __init__(
        self,
        kind: str,
        matching: JoinCondition,
        kinds: tuple[bool, bool],
        changes: ChangelogSpec,
        ttls_ms: tuple[int, int],
    ) -> None:
        self._kind = kind
        self._outer = OUTER.get(kind, (False, False))
        self._matching = matching
        self._kinds = kinds
        self._changes = changes
        self._ttls_ms = ttls_ms

    def open(self, runtime_context: RuntimeContext) -> None:
        #: For each input, the state of its rows: row -> (row, how often it is there, number of its
        #: partners).
        self._rows = [
            runtime_context.get_map_state(replace(self._changes, ttl_ms=ttl_ms).map_state(name))
            for name, ttl_ms in zip(("left", "right"), self._ttls_ms, strict=True)
        ]

    def process_element1(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> Any:
        return list(self._change(LEFT, value))

    def process_element2(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> Any:
        return list(self._change(RIGHT, value))

    def _change(self, side: int, record: Record) -> Iterator[Record]:
        matching, mine, theirs = self._matching, self._rows[side], self._rows[1 - side]
        removes = self._kinds[side] and record[-1] % 2 == 1
        row = matching.row(side, record)
        partners = []
        if matching.has_key(side, record, self._kinds[side]):
            partners = matching.partners(side, row, [one for one, _, _ in theirs.values()])
        held = [theirs.get(identity(partner)) for partner in partners]
        counts = sum(one[1] for one in held if one)
        place = identity(row)
        before = mine.get(place) or (row, 0, 0)
        count = before[1] + (-1 if removes else 1)
        if count > 0:
            mine.put(place, (row, count, counts))
        else:
            mine.remove(place)
        if self._kind in ("SEMI", "ANTI"):
            yield from self._semi(side, row, removes, held, counts)
            return
        change = DELETE if removes else INSERT
        if not counts and self._outer[side]:
            yield self._made(matching.pair(side, row, None), change)
        for one in held:
            assert one is not None, "it was there"
            other, times, partners_before = one
            after = partners_before + (-1 if removes else 1)
            theirs.put(identity(other), (other, times, after))
            alone = self._outer[1 - side]
            for _ in range(times):
                if alone and not partners_before and not removes:
                    yield self._made(matching.pair(side, None, other), DELETE)
                yield self._made(matching.pair(side, row, other), change)
                if alone and not after and removes:
                    yield self._made(matching.pair(side, None, other), INSERT)

    def _semi(
        self, side: int, row: Record, removes: bool, held: list[Any], partners: int
    ) -> Iterator[Record]:
        """Rows of the left side that have a partner, or that have none."""
        wanted = self._kind == "SEMI"
        if side == LEFT:
            if bool(partners) == wanted:
                yield self._made(row, DELETE if removes else INSERT)
            return
        for other, times, before in held:
            after = before + (-1 if removes else 1)
            self._rows[LEFT].put(identity(other), (other, times, after))
            if bool(before) != bool(after):
                change = INSERT if bool(after) == wanted else DELETE
                yield from [self._made(other, change)] * times

    def _made(self, row: Record, kind: int) -> Record:
        return (*row, kind) if self._changes.output_has_row_kind else row


class BoundedJoiner:
    """Joins rows that are all there.

    Args:
        kind: as in `Join`.
    """

    def __init__(self, kind: str, matching: JoinCondition) -> None:
        self._kind = kind
        self._outer = OUTER.get(kind, (False, False))
        self._matching = matching

    def joined(self, lefts: list[Record], rights: list[Record]) -> Iterator[Record]:
        """What the records of a key on both sides give together."""
        matching = self._matching
        others = [matching.row(RIGHT, one) for one in rights if matching.has_key(RIGHT, one, False)]
        joined: set[int] = set()
        for record in lefts:
            row = matching.row(LEFT, record)
            partners = []
            if matching.has_key(LEFT, record, False):
                partners = matching.partners(LEFT, row, others)
            if self._kind in ("SEMI", "ANTI"):
                if bool(partners) == (self._kind == "SEMI"):
                    yield row
                continue
            if self._outer[RIGHT]:
                joined.update(map(id, partners))
            for other in partners:
                yield row + other
            if not partners and self._outer[LEFT]:
                yield matching.pair(LEFT, row, None)
        if self._outer[RIGHT]:
            without_key = [
                matching.row(RIGHT, one) for one in rights if None in one[matching.widths[RIGHT] :]
            ]
            for other in [*others, *without_key]:
                if id(other) not in joined:
                    yield matching.pair(LEFT, None, other)


class WindowJoin(WindowQueryFunction):
    """Joins the rows of a window when it is over.

    Args:
        window_ends: the field of each side that says when the window ends.
    """

    def __init__(
        self, pairing: BoundedJoiner, window_ends: tuple[int, int], zone: str | None
    ) -> None:
        self._timeline = Timeline(zone)
        self._pairing = pairing
        self._window_ends = window_ends

    def ends(self, records: Sequence[Record], side: int) -> list[int | None]:
        field = self._window_ends[side]
        times = [record[field] for record in records]
        known = {time: to_ms(time) for time in set(times)}
        return [known[time] for time in times]

    def add(self, held: dict[Any, Any], records: list[tuple[Any, Record]], side: int) -> None:
        for key, record in records:
            if key not in held:
                held[key] = ([], [])
            held[key][side].append(record)

    def results(self, end_ms: int, held: Iterable[tuple[Any, Any]]) -> Iterator[Record]:
        """The rows of all keys, joined."""
        for _, sides in held:
            yield from self._pairing.joined(*sides)


class BatchJoin(QueryFunction, KeyedCoProcessFunction):
    """Joins all rows of a key when they are through: in BATCH mode."""

    def __init__(self, pairing: BoundedJoiner, changes: ChangelogSpec) -> None:
        self._pairing = pairing
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        self._rows = [
            runtime_context.get_state(self._changes.value_state(name)) for name in ("left", "right")
        ]

    def process_element1(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> None:
        self._keep(LEFT, value, ctx)

    def process_element2(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> None:
        self._keep(RIGHT, value, ctx)

    def _keep(self, side: int, record: Record, ctx: KeyedCoProcessFunction.Context) -> None:
        held = self._rows[side].value()
        if held is None:
            at_end(ctx)
            held = []
        held.append(record)
        self._rows[side].update(held)

    def on_timer(
        self, timestamp: int, ctx: KeyedCoProcessFunction.OnTimerContext
    ) -> Iterator[Record]:
        lefts, rights = [state.value() or [] for state in self._rows]
        for state in self._rows:
            state.clear()
        return self._pairing.joined(lefts, rights)


class TemporalRowTimeJoin(QueryFunction, KeyedCoProcessFunction):
    """Joins each row with the version that a table's row had at its time.

    Rows wait until event time has come so far; then versions that nobody asks for any more go.

    Args:
        outer: a row without a version comes with NULLs.
        times: the field of each side with its time.
        kinds: whose records have a kind of change.
    """

    def __init__(
        self,
        outer: bool,
        matching: JoinCondition,
        times: tuple[int, int],
        kinds: tuple[bool, bool],
        changes: ChangelogSpec,
    ) -> None:
        self._outer = outer
        self._matching = matching
        self._times = times
        self._kinds = kinds
        self._changes = changes

    def open(self, runtime_context: RuntimeContext) -> None:
        #: State: time in ms -> the rows that wait for the watermark to reach it.
        self._waiting = runtime_context.get_map_state(self._changes.map_state("waiting"))
        #: State: time from which a version of the right row is valid -> the row, or None if it was
        #: deleted then.
        self._versions = runtime_context.get_map_state(self._changes.map_state("versions"))

    def process_element1(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> Any:
        """A row waits for its time; one that comes late does not."""
        time_ms = to_ms(value[self._times[LEFT]])
        if time_ms <= ctx.timer_service().current_watermark():
            return self._joined([value], time_ms)
        self._waiting.put(time_ms, [*(self._waiting.get(time_ms) or []), value])
        ctx.timer_service().register_event_time_timer(time_ms)
        return None

    def process_element2(self, value: Record, ctx: KeyedCoProcessFunction.Context) -> None:
        """A version begins, or ends."""
        change = value[-1] if self._kinds[RIGHT] else INSERT
        if change == UPDATE_BEFORE:
            return
        row = None if change == DELETE else self._matching.row(RIGHT, value)
        time_ms = to_ms(value[self._times[RIGHT]])
        self._versions.put(time_ms, (row,))
        ctx.timer_service().register_event_time_timer(time_ms)

    def on_timer(self, timestamp: int, ctx: KeyedCoProcessFunction.OnTimerContext) -> list[Record]:
        """Time has come so far: join the rows that waited for it, and forget old versions."""
        results = self._joined(self._waiting.get(timestamp) or [], timestamp)
        self._waiting.remove(timestamp)
        for time_ms in self._begun(timestamp)[:-1]:
            self._versions.remove(time_ms)
        return results

    def _begun(self, time_ms: int) -> list[int]:
        """Since when versions hold that have begun by then."""
        return sorted([one for one in self._versions if one <= time_ms])

    def _joined(self, records: list[Record], time_ms: int) -> list[Record]:
        """Rows of a time with the version of it."""
        begun, matching = self._begun(time_ms) if records else [], self._matching
        (version,) = (self._versions.get(begun[-1]) if begun else None) or (None,)
        results = []
        for record in records:
            row, change = matching.row(LEFT, record), record[len(record) - self._kinds[LEFT] :]
            partners = []
            if version is not None and matching.has_key(LEFT, record, self._kinds[LEFT]):
                partners = matching.partners(LEFT, row, [version])
            if partners or self._outer:
                results.append(matching.pair(LEFT, row, partners[0] if partners else None) + change)
        return results
