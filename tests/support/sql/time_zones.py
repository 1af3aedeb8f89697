"""The time zone dimension: random windows over TIMESTAMP_LTZ around a clock change.

The input rows are in order and each row advances the watermark, so no row is late.
The oracle assigns windows with `datetime` arithmetic and has no notion of closing a window. Equal
results therefore imply that every row is conserved and every window fires once.
"""

from __future__ import annotations

import tempfile
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple
from unittest.mock import patch
from zoneinfo import ZoneInfo

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment
from flowyarn.table.runtime.operators.windows import Timeline
from flowyarn.table.runtime.stateful.window_contents import TopRows
from flowyarn.table.runtime.stateful.windows import WindowFunction

#: Time zones and the UTC times of their clock changes.
CLOCK_CHANGES: Final = (
    ("Europe/Berlin", "2024-10-27 01:00"),  # repeats an hour
    ("America/New_York", "2024-03-10 07:00"),  # skips an hour
    ("Australia/Lord_Howe", "2024-04-06 15:00"),  # repeats half an hour
    ("Australia/Lord_Howe", "2024-10-05 15:30"),  # skips half an hour
    ("America/Sao_Paulo", "2018-02-18 02:00"),  # repeats the hour before midnight
    ("America/Sao_Paulo", "2018-11-04 03:00"),  # skips midnight
    ("America/Havana", "2023-11-05 05:00"),  # repeats midnight
    ("Pacific/Apia", "2011-12-30 10:00"),  # skips a day
    ("Pacific/Kwajalein", "1969-09-30 13:00"),  # repeats 23 hours, before the epoch
    ("Antarctica/Troll", "2024-10-27 01:00"),  # repeats two hours
    ("Europe/Dublin", "2024-03-31 01:00"),  # ends a negative daylight saving time
    ("Europe/Moscow", "2014-10-25 22:00"),  # changes its standard time
    ("Asia/Kathmandu", "1985-12-31 18:30"),  # skips 15 minutes
)
_ORIGIN: Final = datetime(1970, 1, 1)
_MINUTE: Final = timedelta(minutes=1)
_BOUNDS: Final = "window_start, window_end"

Bounds = tuple[datetime, datetime]


class _Event(NamedTuple):
    """An input row, whose `number` increases with its `time` in the session time zone."""

    number: int
    key: int
    time: datetime


def _interval(length: timedelta) -> str:
    return f"INTERVAL '{int(length.total_seconds())}' SECOND(6)"


@dataclass(frozen=True)
class _Windows:
    """A window definition. For sessions, `size` is the gap."""

    kind: str
    size: timedelta
    step: timedelta
    offset: timedelta

    @classmethod
    def random(cls, chance: Random, kinds: Sequence[str], *, offsets: bool = True) -> _Windows:
        kind, step = chance.choice(kinds), chance.choice([1, 10, 25, 30, 60, 90, 1440]) * _MINUTE
        offset = chance.choice([0, 0, 5, -7, 40]) * _MINUTE * offsets
        if kind == "SESSION":  # no row is exactly one gap after another, which would be a race
            return cls(kind, step + _MINUTE / 2, step, timedelta())
        size = step * (1 if kind == "TUMBLE" else chance.randint(2, 4))
        return cls(kind, size, step, offset if abs(offset) < step else timedelta())

    @property
    def lengths(self) -> str:
        lengths = [self.step, self.size] if self.kind in ("HOP", "CUMULATE") else [self.size]
        return ", ".join(map(_interval, lengths + [self.offset] * bool(self.offset)))

    def sql(self, table: str = "t", time: str = "ts") -> str:
        keys = " PARTITION BY k" * (self.kind == "SESSION")
        return f"TABLE({self.kind}(TABLE {table}{keys}, DESCRIPTOR({time}), {self.lengths}))"

    def containing(self, time: datetime) -> list[Bounds]:
        """Return the aligned windows that contain a local time."""
        period = self.step if self.kind == "HOP" else self.size
        start = time - (time - _ORIGIN - self.offset) % period
        steps = [self.step * number for number in range(self.size // self.step)]
        if self.kind == "HOP":
            return [(start - step, start - step + self.size) for step in steps]
        return [(start, end) for step in steps if (end := start + self.size - step) > time]

    def contents(self, events: Sequence[_Event]) -> dict[tuple[int, Bounds], list[int]]:
        """Return the row numbers by key and window."""
        contents = defaultdict(list)
        sessions: defaultdict[int, list[list[_Event]]] = defaultdict(list)
        for event in sorted(events, key=lambda event: event.time):
            if self.kind != "SESSION":
                for bounds in self.containing(event.time):
                    contents[event.key, bounds].append(event.number)
            elif sessions[event.key] and event.time < sessions[event.key][-1][-1].time + self.size:
                sessions[event.key][-1].append(event)
            else:
                sessions[event.key].append([event])
        for key, sessions_of_key in sessions.items():
            for session in sessions_of_key:
                bounds = session[0].time, session[-1].time + self.size
                contents[key, bounds] = [event.number for event in session]
        return contents


def _window_time(end: datetime, zone: ZoneInfo) -> datetime:
    """Return the local `window_time`. As in Flink, a skipped time is moved forward."""
    last = (end - timedelta(milliseconds=1)).replace(tzinfo=zone)
    return last.astimezone(UTC).astimezone(zone).replace(tzinfo=None)


def _query(
    kind: str, chance: Random, events: Sequence[_Event], zone: ZoneInfo
) -> tuple[str, list[Any]]:
    """Return a random query of a kind, and its expected rows."""
    is_legacy = kind == "group windows"
    kinds = ["TUMBLE", "HOP", "SESSION"] + ["CUMULATE"] * (not is_legacy)
    windows = _Windows.random(chance, kinds, offsets=not is_legacy)
    rows, contents = windows.sql(), windows.contents(events)
    counts = [(key, *bounds, len(numbers)) for (key, bounds), numbers in contents.items()]
    counted = (
        f"WITH w AS (SELECT k, {_BOUNDS}, window_time AS wt, COUNT(*) AS c FROM {rows} "
        f"{chance.choice(['', 'WHERE window_start < window_end'])} "
        f"GROUP BY k, {_BOUNDS}, window_time) "
    )
    if kind == "aggregations":
        sql = f"{counted} SELECT k, {_BOUNDS}, c, CAST(wt AS TIMESTAMP(3)) FROM w"
        return sql, [(*row, _window_time(row[2], zone)) for row in counts]
    if is_legacy:
        name, arguments = windows.kind, f"(ts, {windows.lengths})"
        bounds = f"{name}_START{arguments}, {name}_END{arguments}"
        return f"SELECT k, {bounds}, COUNT(*) FROM t GROUP BY k, {name}{arguments}", counts
    if kind == "window top n":
        order, last = chance.choice([("n", 2), ("n DESC", 3), ("ts", 1), ("ts DESC", 1)])
        number = f"ROW_NUMBER() OVER (PARTITION BY k, {_BOUNDS} ORDER BY {order})"
        sql = f"SELECT n, {_BOUNDS} FROM (SELECT *, {number} AS r FROM {rows}) WHERE r <= {last}"
        return sql, [
            (number, *bounds)
            for (_, bounds), numbers in contents.items()
            for number in sorted(numbers, reverse="DESC" in order)[:last]
        ]
    if kind == "window joins":
        sql = (
            f"SELECT x.n, y.c, x.window_end FROM (SELECT * FROM {rows}) x "
            f"{chance.choice(['JOIN', 'LEFT JOIN', 'FULL JOIN'])} w y ON x.k = y.k "
            "AND x.window_start = y.window_start AND x.window_end = y.window_end"
        )
        return counted + sql, [
            (number, len(numbers), end)
            for (_, (_, end)), numbers in contents.items()
            for number in numbers
        ]
    if kind == "window time":  # an interval join loses rows that are behind the watermark
        sql = (
            "SELECT x.k, x.window_start, x.window_end, y.c FROM w x JOIN w y ON x.k = y.k "
            "AND x.window_start = y.window_start AND x.wt BETWEEN y.wt - INTERVAL '1' SECOND "
            "AND y.wt + INTERVAL '1' SECOND AND x.window_end <= y.window_end "
            "AND x.window_end >= y.window_end"
        )
        return counted + sql, counts
    outer, sums = _Windows.random(chance, ["TUMBLE", "HOP", "CUMULATE"]), Counter[Bounds]()
    for _, _, end, count in counts:
        sums.update(dict.fromkeys(outer.containing(_window_time(end, zone)), count))
    counted += ", results AS (SELECT wt, c FROM w) "
    sql = f"SELECT {_BOUNDS}, SUM(c) FROM {outer.sql('results', 'wt')} GROUP BY {_BOUNDS}"
    return counted + sql, [(*bounds, total) for bounds, total in sums.items()]


_KINDS: Final = (
    "aggregations",
    "group windows",
    "window top n",
    "window joins",
    "window time",
    "cascades",
)


def _run(
    queries: Sequence[str], lines: Sequence[str], zone: str, parallelism: int, streaming: bool
) -> list[Counter[Any]]:
    """Run the queries in one job on a table of CSV lines, and return the rows of each."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    mode = EnvironmentSettings.in_streaming_mode if streaming else EnvironmentSettings.in_batch_mode
    tables = StreamTableEnvironment.create(env, mode())
    tables.get_config().set("table.local-time-zone", zone)
    results = [Counter[Any]() for _ in queries]
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
        Path(directory, "rows.csv").write_text("".join(lines))
        tables.execute_sql(
            "CREATE TABLE t (n INT, k INT, s BIGINT, ts AS TO_TIMESTAMP_LTZ(s, 0), "
            "WATERMARK FOR ts AS ts) WITH ('connector' = 'filesystem', 'format' = 'csv', "
            f"'path' = '{directory}', 'scan.watermark.emit.strategy' = 'on-event')"
        )
        streams = [
            tables.to_data_stream(tables.sql_query(sql)).map(_tagged(number))
            for number, sql in enumerate(queries)
        ]
        with streams[0].union(*streams[1:]).execute_and_collect() as rows:
            for number, row in rows:
                results[number][row] += 1
    return results


def _tagged(number: int) -> Callable[[Any], Any]:
    return lambda row: (number, tuple(row))


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    chance = Random(seed)
    name, change = CLOCK_CHANGES[(seed - 1) % len(CLOCK_CHANGES)]
    zone, parallelism, streaming = ZoneInfo(name), (seed - 1) % 3 + 1, seed % 5 != 0
    minutes = {*chance.sample(range(-150, 150), 40), *chance.sample(range(-2000, 2000), 15), 0}
    events, lines = [], []
    for number, minute in enumerate(sorted(minutes)):
        instant = datetime.fromisoformat(change).replace(tzinfo=UTC) + minute * _MINUTE
        key = chance.randrange(3)
        events.append(_Event(number, key, instant.astimezone(zone).replace(tzinfo=None)))
        lines.append(f"{number},{key},{int(instant.timestamp())}\n")
    kinds = [_KINDS[number % len(_KINDS)] for number in range(queries)]
    cases = [_query(kind, Random(f"{seed} {n}"), events, zone) for n, kind in enumerate(kinds)]
    results = _run([sql for sql, _ in cases], lines, name, parallelism, streaming)
    for kind, (sql, rows), actual in zip(kinds, cases, results, strict=True):
        missing, unexpected = Counter(rows) - actual, actual - Counter(rows)
        difference = (
            f"{name}, {parallelism=}, {streaming=}: {sql}\n"
            f"  missing: {list(missing)[:3]}, unexpected: {list(unexpected)[:3]}"
        )
        yield kind, difference if missing or unexpected else ""


class _EarlyTimeline(Timeline):
    """A timeline that closes a window at the first occurrence of its end."""

    def last_ms(self, end_ms: int) -> int:
        return self.instants_ms(end_ms)[0] - 1


def _window_top_n_closes_early() -> AbstractContextManager[Any]:
    initialize = WindowFunction.__init__

    def closing_early(self: Any, signature: Any, contents: Any, zone: Any, *others: Any) -> None:
        initialize(self, signature, contents, zone, *others)
        if isinstance(contents, TopRows):
            # Tasks run in other processes, so the bug must be shipped with the pickled functions.
            self.timeline = _EarlyTimeline(zone)

    return patch.object(WindowFunction, "__init__", closing_early)


#: The bugs that the queries must detect. Each is active within a `with` block.
BUGS: Final = {"window Top-N closes early": _window_top_n_closes_early}
