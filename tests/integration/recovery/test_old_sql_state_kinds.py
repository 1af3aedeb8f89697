"""Restoring each stateful SQL operator from every release, stored in tests/sql_state_savepoints.

The job reads the first half of its input before the savepoint, and the second half after it. A
stored archive contains the savepoint, the output that was committed with it,
and the results of an uninterrupted run of the same release.

To store the state of the installed flowyarn version, run `PYTHONPATH=tests/support python
tests/integration/recovery/test_old_sql_state_kinds.py NAME`.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import shutil
import sqlite3
import sys
import tempfile
import time
from collections import Counter
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet
import pytest
from old_savepoints import HERE, releases, stop_with_savepoint
from processes import await_condition

from flowyarn.common import Configuration, Row, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors import NumberSequenceSource
from flowyarn.errors import FlowyarnError
from flowyarn.table import (
    AggregateFunction,
    DataTypes,
    Schema,
    StreamTableEnvironment,
    Table,
    TableDescriptor,
)
from flowyarn.table.expressions import col, row_interval
from flowyarn.table.udf import udaf, udf, udtf
from flowyarn.table.window import Tumble
from flowyarn_engine.entrypoint.savepoint_content import preview_restore
from flowyarn_engine.graph.job_graph import build_job_graph
from flowyarn_engine.graph.stream_graph import build_stream_graph

pytestmark = pytest.mark.integration

STORED = Path(__file__).resolve().parents[2] / "sql_state_savepoints"
ROWS, KEYS = 120, 3
#: The first row after the savepoint. It is inside a window, a session and a match of every key.
CUT = 67
_START = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
_SCHEMA = pa.schema(
    {
        "id": pa.int64(),
        "k": pa.int32(),
        "price": pa.decimal128(10, 2),
        "ts": pa.timestamp("ms", "UTC"),
        "tags": pa.list_(pa.string()),
        "counts": pa.map_(pa.string(), pa.int32()),
        "item": pa.struct({"name": pa.string(), "weight": pa.decimal128(6, 3)}),
    }
)
_COLUMNS = """id BIGINT, k INT, price DECIMAL(10, 2), ts TIMESTAMP_LTZ(3), tags ARRAY<STRING>,
    counts MAP<STRING, INT>, item ROW<name STRING, weight DECIMAL(6, 3)>"""
_TIMES = "p AS PROCTIME(), WATERMARK FOR ts AS ts - INTERVAL '5' SECOND"
_VALUES = "id, k, price, tags, counts, item"
_AGGREGATES = """COUNT(*) AS n, COUNT(DISTINCT item.name) AS names, SUM(price) AS total,
    AVG(price) AS mean, MIN(price) AS low, MAX(item.weight) AS high,
    SUM(id) FILTER (WHERE counts['a'] > 1) AS some_ids"""


def _windows(function: str, sizes: str, table: str = "t") -> str:
    return f"TABLE({function}(TABLE {table}, DESCRIPTOR(ts), {sizes}))"


def _ranked(partition: str, order: str, table: str = "t", columns: str = _VALUES) -> str:
    place = f"ROW_NUMBER() OVER (PARTITION BY {partition} ORDER BY {order}) AS place"
    return f"SELECT {columns} FROM (SELECT *, {place} FROM {table}) WHERE place"


def _over(order: str, frame: str) -> str:
    return f"""SELECT id, item, SUM(price) OVER w AS total, MAX(item.weight) OVER w AS high FROM t
        WINDOW w AS (PARTITION BY k ORDER BY {order} {frame})"""


_TUMBLE = _windows("TUMBLE", "INTERVAL '40' SECOND")
_SESSION = _windows("SESSION", "INTERVAL '10' SECOND", "t PARTITION BY k")
_BY_WINDOW = "GROUP BY k, window_start, window_end"
_PAIR = "SELECT a.id, a.item, a.counts, b.id AS other, b.price, b.tags"
_NEAR = "a.k = b.k AND b.ts BETWEEN a.ts + INTERVAL '9' SECOND AND a.ts + INTERVAL '15' SECOND"

#: The views that QUERIES read. Their filters use each kind of type. Do not change them.
VIEWS = {
    "t": """SELECT * FROM json_events WHERE price <> 8.51 AND item.weight < 0.950
        AND CARDINALITY(tags) < 3 AND ts > TO_TIMESTAMP_LTZ(1767225601000, 3)""",
    "u": "SELECT * FROM parquet_events WHERE price > 1.50 AND item.name <> 'item 4' AND id <> 70",
    "totals": """SELECT MOD(id, 20) AS g, COUNT(*) AS n, SUM(price) AS total FROM t
        GROUP BY MOD(id, 20)""",
    "tenths": "SELECT * FROM u WHERE MOD(id, 10) = 0",
    "versions": _ranked("k", "ts DESC", "tenths", "k, id, item, ts") + " = 1",
}
#: The queries that the stored savepoints were taken from. Do not change them.
QUERIES = {
    "group": f"""SELECT k, {_AGGREGATES}, MIN(ts) AS since, FIRST_VALUE(price) AS opening,
        LAST_VALUE(item.name) AS latest, LISTAGG(item.name) AS listed, ARRAY_AGG(price) AS prices,
        COLLECT(item.name) AS bag, VAR_POP(id) AS spread FROM t GROUP BY k""",
    "group_with_other_functions": """SELECT k, PERCENTILE(price, 0.5) AS middle,
        APPROX_COUNT_DISTINCT(item.name) AS names, sum_of_squares(id) AS squares FROM u
        GROUP BY k""",
    "group_by_values": """SELECT ROUND(price, -1) AS band, FLOOR(ts TO HOUR) AS hour_start, tags,
        COUNT(*) AS n FROM u GROUP BY ROUND(price, -1), FLOOR(ts TO HOUR), tags""",
    "group_of_changes": """SELECT MOD(g, 2) AS parity, COUNT(DISTINCT n) AS sizes,
        MIN(total) AS low, SUM(total) AS total FROM totals WHERE total > 10.00
        GROUP BY MOD(g, 2)""",
    "distinct_rows": "SELECT DISTINCT k, tags FROM t",
    "intersection": "SELECT id - 60 AS id FROM t INTERSECT SELECT id FROM u",
    "top_n": _ranked("k", "price DESC, id") + " <= 3",
    "top_n_of_changes": _ranked("MOD(g, 2)", "total DESC, g", "totals", "g, place") + " <= 3",
    "first_in_event_time": _ranked("MOD(id, 80)", "ts") + " = 1",
    "last_in_event_time": _ranked("k", "ts DESC", "u") + " = 1",
    "first_in_processing_time": _ranked("MOD(id, 80)", "p") + " = 1",
    "last_in_processing_time": _ranked("k", "p DESC") + " = 1",
    "limited": "SELECT id, price, item FROM t ORDER BY price, id LIMIT 5",
    "sorted_by_time": f"SELECT {_VALUES}, ts FROM t ORDER BY ts",
    "bounded_sort": "SELECT * FROM numbers WHERE price > 1.00 ORDER BY price DESC",
    "bounded_sort_of_changes": """SELECT MOD(id, 7) AS g, SUM(price) AS total FROM numbers
        GROUP BY MOD(id, 7) ORDER BY total""",
    "tumble": f"SELECT k, window_start, {_AGGREGATES} FROM {_TUMBLE} {_BY_WINDOW}",
    "hop": f"""SELECT k, window_start, {_AGGREGATES}
        FROM {_windows("HOP", "INTERVAL '20' SECOND, INTERVAL '1' MINUTE", "u")} {_BY_WINDOW}""",
    "cumulate": f"""SELECT k, window_end, {_AGGREGATES}
        FROM {_windows("CUMULATE", "INTERVAL '20' SECOND, INTERVAL '2' MINUTE")} {_BY_WINDOW}""",
    "session": f"SELECT k, window_start, {_AGGREGATES} FROM {_SESSION} {_BY_WINDOW}",
    "session_rows": f"SELECT {_VALUES}, window_start, window_end FROM {_SESSION}",
    "group_window": f"""SELECT k, TUMBLE_START(ts, INTERVAL '50' SECOND) AS since, {_AGGREGATES}
        FROM u GROUP BY k, TUMBLE(ts, INTERVAL '50' SECOND)""",
    "window_top_n": _ranked("window_start, window_end", "price DESC, id", _TUMBLE) + " <= 2",
    "window_first": _ranked("window_start, window_end, k", "ts", _TUMBLE) + " = 1",
    "window_join": f"""{_PAIR} FROM (SELECT * FROM {_TUMBLE}) a
        LEFT JOIN (SELECT * FROM {_windows("TUMBLE", "INTERVAL '40' SECOND", "u")}) b
        ON a.id = b.id + 9 AND a.window_start = b.window_start AND a.window_end = b.window_end""",
    "over_unbounded": _over("ts", ""),
    "over_rows": _over("ts", "ROWS BETWEEN 4 PRECEDING AND CURRENT ROW"),
    "over_range": _over("ts", "RANGE BETWEEN INTERVAL '20' SECOND PRECEDING AND CURRENT ROW"),
    "over_lag": "SELECT id, LAG(item.weight) OVER (PARTITION BY k ORDER BY ts) AS weight FROM t",
    "over_in_processing_time": _over("p", "ROWS BETWEEN 2 PRECEDING AND CURRENT ROW"),
    "inner_join": f"""{_PAIR} FROM t a JOIN u b ON a.id = b.id + 30
        WHERE a.price > 2.00 AND b.item.weight > 0.100 AND a.price <> b.price""",
    "full_join": f"{_PAIR} FROM t a FULL JOIN u b ON a.id + 30 = b.id AND b.price < 30.00",
    "join_of_changes": "SELECT g, total, item FROM totals LEFT JOIN u ON g = id WHERE n > 1",
    "semi_join": f"SELECT {_VALUES} FROM t WHERE id IN (SELECT id - 30 FROM u WHERE price > 9.00)",
    "anti_join": f"""SELECT {_VALUES} FROM t
        WHERE NOT EXISTS (SELECT 1 FROM u WHERE u.id = t.id + 30) AND k > 0""",
    "interval_join": f"{_PAIR} FROM t a JOIN u b ON {_NEAR}",
    "outer_interval_join": f"{_PAIR} FROM t a LEFT JOIN u b ON {_NEAR} AND b.price > 20.00",
    "interval_join_in_processing_time": f"""{_PAIR} FROM t a JOIN u b ON a.id + 30 = b.id
        AND b.p BETWEEN a.p - INTERVAL '36500' DAY(5) AND a.p + INTERVAL '36500' DAY(5)""",
    "temporal_join": """SELECT t.id, v.id AS other, v.item
        FROM t LEFT JOIN versions FOR SYSTEM_TIME AS OF t.ts v ON t.k = v.k""",
    "lookup_of_changes": """SELECT s.g, s.total, r.rate
        FROM (SELECT *, PROCTIME() AS p FROM totals) s
        JOIN rates FOR SYSTEM_TIME AS OF s.p r ON s.g = r.g WHERE r.rate > 0.50""",
    "non_deterministic_column": "SELECT g, doubled(n) AS n, total FROM totals",
    "non_deterministic_table": "SELECT g, total, x FROM totals, LATERAL TABLE(below(n)) AS b(x)",
    "normalized": "SELECT k, price, item FROM updates WHERE price > 0.10",
    "matches": """SELECT * FROM t MATCH_RECOGNIZE (PARTITION BY k ORDER BY ts
        MEASURES a.id AS id, a.item AS item, SUM(b.price) AS total, c.ts AS until
        PATTERN (a b+ c)
        DEFINE a AS a.price > 0.50, b AS MOD(b.id, 16) > 1, c AS MOD(c.id, 16) < 2)""",
}
#: These queries read a slow bounded source, and emit nothing before it ends.
_BOUNDED = {"bounded_sort", "bounded_sort_of_changes"}


class SumOfSquares(AggregateFunction):
    def create_accumulator(self) -> list[int]:
        return [0]

    def accumulate(self, accumulator: list[int], number: int) -> None:
        accumulator[0] += number * number

    def get_value(self, accumulator: list[int]) -> int:
        return accumulator[0]


def _event(number: int) -> dict[str, Any]:
    # A pause after every 50 rows ends the sessions.
    return {
        "id": number,
        "k": number % KEYS,
        "price": Decimal(number * 851 % 4001) / 100,
        "ts": _START + datetime.timedelta(seconds=number + number // 50 * 20),
        "tags": ["x", None, "y"][: number % 7 // 2],
        "counts": {"a": number % 4, "b": None},
        "item": {"name": f"item {number % 11}", "weight": Decimal(number * 37 % 1000) / 1000},
    }


def _json_value(value: Decimal | datetime.datetime) -> float | str:
    return float(value) if isinstance(value, Decimal) else f"{value:%Y-%m-%d %H:%M:%S}Z"


def add_input(numbers: range) -> None:
    """Add one file to each source table."""
    events = [_event(number) for number in numbers]
    updates = [{"op": "c", "after": event} for event in events]
    for name in ("json", "updates", "parquet"):
        path = Path("input", name, f"{numbers.start:03}")
        path.parent.mkdir(parents=True, exist_ok=True)
        if name == "parquet":
            pyarrow.parquet.write_table(pa.Table.from_pylist(events, _SCHEMA), path)
        else:
            documents = events if name == "json" else updates
            lines = [json.dumps(document, default=_json_value) for document in documents]
            path.write_text("\n".join(lines) + "\n")


def _declare_tables(t_env: StreamTableEnvironment, is_bounded: bool) -> None:
    with contextlib.closing(sqlite3.connect("tables.db")) as database, database:
        database.execute("CREATE TABLE IF NOT EXISTS rates (g BIGINT PRIMARY KEY, rate NUMERIC)")
        database.execute("CREATE TABLE IF NOT EXISTS groups (n BIGINT PRIMARY KEY, size BIGINT)")
        database.executemany("REPLACE INTO rates VALUES (?, ?)", [(g, g / 4) for g in range(20)])
    files = "'connector' = 'filesystem'"
    files += "" if is_bounded else ", 'source.monitor-interval' = '1 h'"
    jdbc = f"'connector' = 'jdbc', 'url' = 'jdbc:sqlite:{HERE}/tables.db'"
    for name in ("json", "parquet"):
        t_env.execute_sql(f"""CREATE TABLE {name}_events ({_COLUMNS}, {_TIMES})
            WITH ({files}, 'path' = '{HERE}/input/{name}', 'format' = '{name}')""")
    t_env.execute_sql(f"""CREATE TABLE updates ({_COLUMNS}, PRIMARY KEY (k) NOT ENFORCED)
        WITH ({files}, 'path' = '{HERE}/input/updates', 'format' = 'debezium-json')""")
    t_env.execute_sql(f"""CREATE TABLE rates (g BIGINT, rate DECIMAL(6, 2))
        WITH ({jdbc}, 'table-name' = 'rates')""")
    t_env.execute_sql(f"""CREATE TABLE upserts (n BIGINT PRIMARY KEY NOT ENFORCED, size BIGINT)
        WITH ({jdbc}, 'table-name' = 'groups')""")
    for name, query in VIEWS.items():
        t_env.execute_sql(f"CREATE VIEW {name} AS {query}")


def _tables(t_env: StreamTableEnvironment) -> dict[str, Table]:
    """Return the result of each query by name."""
    bigint = DataTypes.BIGINT()
    # An unnamed lambda is identified by its bytecode, which differs between Python versions.
    doubled = udf(lambda n: n * 2, result_type=bigint, deterministic=False, name="doubled")
    below = udtf(lambda n: range(n), result_types=[bigint], deterministic=False, name="below")
    squares = udaf(SumOfSquares(), result_type=bigint, accumulator_type=DataTypes.ARRAY(bigint))
    t_env.create_temporary_function("sum_of_squares", squares)
    t_env.create_temporary_function("doubled", doubled)
    t_env.create_temporary_function("below", below)
    tables = {name: t_env.sql_query(query) for name, query in QUERIES.items()}
    by_count = t_env.from_path("t").window(Tumble.over(row_interval(8)).on(col("p")).alias("w"))
    tables["row_window"] = by_count.group_by(col("k"), col("w")).select(
        col("k"), col("price").sum.alias("total")
    )
    return tables


def build(
    parallelism: int, options: dict[str, str], is_bounded: bool = True
) -> StreamExecutionEnvironment:
    """Return an environment with one job that writes every query to the working directory."""
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(options))
    env.set_parallelism(parallelism)
    t_env = StreamTableEnvironment.create(env)
    t_env.get_config().set("table.local-time-zone", "UTC")
    t_env.get_config().set("table.exec.source.cdc-events-duplicate", "true")

    def priced(number: int) -> Row:
        time.sleep(0 if is_bounded else 0.05)  # the savepoint must precede the end of the source
        return Row(number, Decimal(number) / 4)

    numbers = env.from_source(NumberSequenceSource(1, 600), None, "Numbers").uid("numbers")
    row_type = Types.ROW_NAMED(["id", "price"], [Types.LONG(), Types.BIG_DEC()])
    t_env.create_temporary_view("numbers", t_env.from_data_stream(numbers.map(priced, row_type)))
    _declare_tables(t_env, is_bounded)
    statements = t_env.create_statement_set()
    for name, table in _tables(t_env).items():
        schema = Schema.new_builder().from_row_data_type(table.get_schema().to_row_data_type())
        sink = TableDescriptor.for_connector("filesystem").schema(schema.build())
        sink = sink.option("path", f"{HERE}/output/{name}").format("debezium-json")
        t_env.create_temporary_table(f"{name}_output", sink.build())
        statements.add_insert(f"{name}_output", table)
    # The planner cannot derive the key of an expression, so it stores the rows of each key.
    statements.add_insert_sql("INSERT INTO upserts SELECT g + 1, n FROM totals WHERE total > 5.00")
    statements.attach_as_datastream()
    return env


def results() -> dict[str, dict[str, int]]:
    """Apply the committed changes, and return how often each query contains each row."""
    tables = {}
    for directory in Path("output").glob("*"):
        rows: Counter[str] = Counter()
        for part in directory.glob("part-*"):
            for change in map(json.loads, part.read_text().splitlines()):
                row = json.dumps(change["after"] or change["before"], sort_keys=True)
                rows[row] += 1 if change["after"] else -1
        tables[directory.name] = {row: count for row, count in sorted(rows.items()) if count}
    with contextlib.closing(sqlite3.connect("tables.db")) as database:
        tables["upserts"] = {str(row): 1 for row in database.execute("SELECT * FROM groups")}
    return tables


@pytest.mark.slow
@pytest.mark.parametrize(
    ("backend", "parallelism"),
    [("hashmap", 1), pytest.param("rocksdb", 3, marks=pytest.mark.extended)],
)
@pytest.mark.parametrize("stored", releases(STORED))
def test_restored_queries_keep_all_state_and_complete_the_stored_output(
    stored: Path, backend: str, parallelism: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(stored / "job.zip")
    expected = json.loads(Path("expected.json").read_text())
    add_input(range(CUT, ROWS))
    savepoint = str(tmp_path / "savepoint")
    options = {"execution.state-recovery.path": savepoint, "state.backend.type": backend}
    env = build(parallelism, options)

    graph = build_job_graph(build_stream_graph(env._pipeline("job")), job_id="0" * 32).graph
    match = preview_restore(graph, savepoint)
    assert match and {line.split("  ")[0] for line in match.lines()} == {"kept"}
    env.execute()
    assert results() == expected


@pytest.mark.extended
def test_rejected_restore_names_the_split_option_that_0_1_ignored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    shutil.unpack_archive(STORED / "0.1.0" / "job.zip")
    option = "table.optimizer.distinct-agg.split.enabled"
    env = build(1, {"execution.state-recovery.path": str(tmp_path / "savepoint"), option: "true"})
    with pytest.raises(FlowyarnError) as error:
        env.execute()
    assert f"set {option} to false" in error.value.hint


def make(target: Path) -> None:
    """Stop the job after the first half of the input, and store its directory in `target`."""
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(ROWS))
        build(1, {}).execute()
        expected = results()
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        add_input(range(CUT))
        options = {"execution.checkpointing.interval": "1 s"}
        client = build(1, options, is_bounded=False).execute_async()
        streaming = expected.keys() - _BOUNDED
        await_condition(lambda: all(map(results().get, streaming)))
        with tempfile.TemporaryDirectory() as savepoints:
            shutil.copytree(stop_with_savepoint(client, savepoints), "savepoint")
        assert not any(map(results().get, _BOUNDED))
        Path("expected.json").write_text(json.dumps(expected))
        shutil.make_archive(str(target / "job"), "zip")

        # Without the savepoint, the second half must not be enough for the expected results.
        add_input(range(CUT, ROWS))
        for path in Path("input").glob("*/000"):
            path.unlink()
        build(1, {}).execute()
        stateless = [name for name in streaming if results()[name] == expected[name]]
        assert not stateless, f"these queries do not need their state: {stateless}"


if __name__ == "__main__":
    make(STORED / sys.argv[1])
