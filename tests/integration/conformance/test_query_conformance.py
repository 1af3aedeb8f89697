"""Comparison of queries over tables with event time with Flink. See tests/flink/README.md."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.flink.conformance import LikeFlink

#: The user, the item and the second of each click.
_CLICKS = [(1, 1, 0), (1, 2, 1), (1, 2, 1), (2, 1, 3), (1, 3, 6), (1, 1, 7), (1, 0, 8), (2, 2, 12)]
_ITEMS = "CREATE TEMPORARY VIEW items AS SELECT * FROM (VALUES (1, 10), (2, 20)) AS t(item, score)"
_NUMBERED = (
    "SELECT u, ts FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY u ORDER BY {}) AS n FROM clicks)"
)
#: Test ID -> a query whose column `ts` has event times, but is not a time attribute.
ROWS = {
    "join": "SELECT u, ts FROM clicks JOIN items ON clicks.item = items.item",
    "left_join": "SELECT u, ts FROM clicks LEFT JOIN items ON clicks.item = items.item",
    "semi_join": "SELECT u, ts FROM clicks WHERE item IN (SELECT item FROM items)",
    "group_by": "SELECT u, ts FROM clicks GROUP BY u, ts",
    "union": "SELECT u, ts FROM clicks UNION SELECT item, ts FROM clicks",
    "maximum": "SELECT u, MAX(ts) AS ts FROM clicks GROUP BY u",
    "top_n": _NUMBERED.format("item") + " WHERE n < 4",
    "last_row": _NUMBERED.format("ts DESC") + " WHERE n = 1",
}
_SESSIONS = "TABLE(SESSION(TABLE clicks PARTITION BY u, DESCRIPTOR(ts), INTERVAL '6' SECOND))"
_BOUNDS = "window_start, window_end"
_FILTERED = f"FROM {_SESSIONS} WHERE item = 1"
#: Test ID -> a query with a filter that would split a session if it were applied first.
FILTERED_SESSIONS = {
    "rows": f"SELECT u, {_BOUNDS} {_FILTERED}",
    "by_partition": f"SELECT u, {_BOUNDS}, COUNT(*) {_FILTERED} GROUP BY u, {_BOUNDS}",
    "in_subquery": f"""SELECT u, {_BOUNDS}, COUNT(*) FROM (SELECT * {_FILTERED})
        GROUP BY u, {_BOUNDS}""",
    "distinct": f"SELECT DISTINCT u, {_BOUNDS} {_FILTERED}",
    "by_fewer_keys": f"SELECT {_BOUNDS}, COUNT(*) {_FILTERED} GROUP BY {_BOUNDS}",
    "by_more_keys": f"SELECT u, item, {_BOUNDS}, COUNT(*) {_FILTERED} GROUP BY u, item, {_BOUNDS}",
    "by_start": f"SELECT u, window_start, COUNT(*) {_FILTERED} GROUP BY u, window_start",
    "reads_end": f"SELECT u, window_start, MAX(window_end) {_FILTERED} GROUP BY u, {_BOUNDS}",
    "filters_start": f"""SELECT u, {_BOUNDS}, COUNT(*) {_FILTERED}
        AND window_start > TIMESTAMP '2020-01-01 00:00:00' GROUP BY u, {_BOUNDS}""",
}


def tables(directory: Path, delay_s: int = 60) -> list[str]:
    path = directory / "clicks.json"
    rows = [{"u": u, "item": item, "ts": f"2024-01-01 00:00:{s:02}"} for u, item, s in _CLICKS]
    path.write_text("\n".join(map(json.dumps, rows)))
    clicks = f"""CREATE TABLE clicks (u INT, item INT, ts TIMESTAMP(3),
        WATERMARK FOR ts AS ts - INTERVAL '{delay_s}' SECOND) WITH ('connector' = 'filesystem',
        'format' = 'json', 'path' = '{path}', 'scan.watermark.emit.strategy' = 'on-event')"""
    return [clicks, _ITEMS]


def counts(name: str) -> str:
    size = "ts, INTERVAL '5' SECOND"
    return (
        f"SELECT u, COUNT(*), TUMBLE_START({size}) FROM ({ROWS[name]}) GROUP BY u, TUMBLE({size})"
    )


@pytest.mark.extended(except_for=["join", "group_by", "top_n"])
@pytest.mark.slow(except_for=["join"])
@pytest.mark.parametrize("name", ROWS)
def test_group_window_accepts_former_time_attribute(
    name: str, like_flink: LikeFlink, tmp_path: Path
) -> None:
    like_flink(lambda engine: engine.rows(*tables(tmp_path), counts(name)))


@pytest.mark.extended(except_for=["top_n"])
@pytest.mark.parametrize("name", ["top_n", "maximum"])
def test_group_window_drops_late_retractions(
    name: str, like_flink: LikeFlink, tmp_path: Path
) -> None:
    # A watermark waits for the end of a mini-batch, so larger ones would have fewer late rows.
    settings = {"table.exec.mini-batch.size": "1"}
    like_flink(lambda engine: engine.rows(*tables(tmp_path, 0), counts(name), settings=settings))


@pytest.mark.parametrize("name", ["join", "group_by"])
def test_window_function_rejects_former_time_attribute(
    name: str, like_flink: LikeFlink, tmp_path: Path
) -> None:
    query = f"""SELECT u, COUNT(*), window_start
        FROM TABLE(HOP(({ROWS[name]}), DESCRIPTOR(ts), INTERVAL '5' SECOND, INTERVAL '10' SECOND))
        GROUP BY u, {_BOUNDS}"""
    like_flink(lambda engine: engine.rows(*tables(tmp_path), query))


@pytest.mark.extended(except_for=["rows", "by_partition"])
@pytest.mark.slow(except_for=["rows"])
@pytest.mark.parametrize("name", FILTERED_SESSIONS)
def test_filter_precedes_sessions_only_if_they_are_aggregated_as_a_whole(
    name: str, like_flink: LikeFlink, tmp_path: Path
) -> None:
    like_flink(lambda engine: engine.rows(*tables(tmp_path), FILTERED_SESSIONS[name]))


@pytest.mark.parametrize("join", ["RIGHT", "FULL"])
def test_common_column_of_outer_join_has_value_of_either_input(
    join: str, like_flink: LikeFlink
) -> None:
    right = f"{join} JOIN (VALUES (2, 'p'), (3, 'q')) AS b(id, w) USING (id)"
    query = f"SELECT *, id + 1, a.id, b.id FROM (VALUES (1, 'x'), (2, 'y')) AS a(id, v) {right}"
    like_flink(lambda engine: engine.rows(query))
