"""Batch queries as fragments: their plans, and their results with each kind of exchange."""

from __future__ import annotations

import datetime
import json
import random
import sqlite3
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from flowyarn.common import Row, Types
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.fragments import FragmentSpec
from flowyarn.datastream.functions import ProcessFunction
from flowyarn.datastream.transformations import OperatorTransformation, walk
from flowyarn.errors import FlowyarnError
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.integration

THRESHOLD = "table.optimizer.join.broadcast-threshold"
Rows = list[tuple[Any, ...]]


def random_rows(count: int) -> Rows:
    """Return rows with a unique `id`, and with NULLs and duplicates in `k` and `v`."""
    rng = random.Random(count)
    values = [None, *range(count // 8 + 4)]
    return [(n, rng.choice(values), rng.choice([None, 0, 1, 2, 3])) for n in range(count)]


TABLES = {"big": random_rows(160), "small": random_rows(12), "vacant": []}


def session(directory: Path, parallelism: int) -> StreamTableEnvironment:
    """Create a batch session in which each of `TABLES` consists of three files."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(parallelism)
    tables = StreamTableEnvironment.create(env, EnvironmentSettings.in_batch_mode())
    for name, rows in TABLES.items():
        (directory / name).mkdir(exist_ok=True)
        for number in range(3):
            lines = [json.dumps({"id": n, "k": k, "v": v}) + "\n" for n, k, v in rows[number::3]]
            (directory / name / f"{number}.json").write_text("".join(lines))
        key_type = "BIGINT" if name == "small" else "INT"
        tables.execute_sql(
            f"CREATE TABLE {name} (id INT, k {key_type}, v INT) WITH "
            f"('connector' = 'filesystem', 'path' = '{directory / name}', 'format' = 'json')"
        )
    return tables


def results(tables: StreamTableEnvironment, queries: Sequence[str]) -> list[Rows]:
    """Run queries in one job, and return the rows of each query in the order of emission."""
    streams: list[DataStream] = []
    for number, query in enumerate(queries):
        stream = tables.to_data_stream(tables.sql_query(query))
        tagged = stream.map(lambda row, n=number: (n, tuple(row)), Types.PICKLED_BYTE_ARRAY())
        streams.append(tagged.set_parallelism(1))
    rows: list[Rows] = [[] for _ in queries]
    with streams[0].union(*streams[1:]).execute_and_collect() as records:
        for number, row in records:
            rows[number].append(row)
    return rows


def expected_rows(query: str) -> Rows:
    """Return the result of a query in SQLite."""
    database = sqlite3.connect(":memory:")
    for name, rows in TABLES.items():
        database.execute(f"CREATE TABLE {name} (id INT, k INT, v INT)")
        database.executemany(f"INSERT INTO {name} VALUES (?, ?, ?)", rows)
    rows = database.execute(query).fetchall()
    database.close()
    return rows


def fragments(tables: StreamTableEnvironment, query: str) -> list[OperatorTransformation]:
    """Return the fragment operators of a query, inputs first."""
    stream = tables.to_data_stream(tables.sql_query(query))
    return [
        step
        for step in walk([stream._transformation])
        if isinstance(step, OperatorTransformation) and isinstance(step.spec, FragmentSpec)
    ]


def exchanges(tables: StreamTableEnvironment, query: str) -> list[str]:
    """Return the sorted partitioner names of a query's exchanges."""
    stream = tables.to_data_stream(tables.sql_query(query))
    steps: list[Any] = walk([stream._transformation])
    return sorted([step.partitioner.kind.name for step in steps if hasattr(step, "partitioner")])


UNORDERED = [
    "SELECT b.id, s.id FROM big b JOIN small s ON b.k = s.k AND b.v < s.v",
    "SELECT b.id, s.id FROM small s LEFT JOIN big b ON b.k = s.k + 1 AND s.v > 0",
    "SELECT b.id, s.id FROM big b FULL JOIN small s ON b.id < s.id - 9",
    "SELECT s.k, COUNT(*) FROM big b LEFT JOIN small s ON b.k = s.k GROUP BY s.k",
    "SELECT b.k, COUNT(*) FROM big b FULL JOIN small s ON b.k = s.id GROUP BY b.k",
    "SELECT id FROM small s WHERE EXISTS (SELECT 1 FROM big b WHERE b.k = s.k AND b.v > s.v)",
    "SELECT id FROM small s WHERE NOT EXISTS (SELECT 1 FROM big b WHERE b.k = s.k AND b.v > s.v)",
    "SELECT COUNT(*), SUM(v), MAX(k) FROM vacant",
    "SELECT v, COUNT(DISTINCT k), SUM(id) FROM big GROUP BY v",
    "SELECT id, RANK() OVER (PARTITION BY v ORDER BY k) FROM big",
    "SELECT id FROM (SELECT id, ROW_NUMBER() OVER (PARTITION BY v ORDER BY k DESC, id) AS n "
    "FROM big) WHERE n BETWEEN 2 AND 3",
    "WITH t AS (SELECT k, SUM(v) AS s FROM big GROUP BY k) "
    "SELECT k, s FROM t WHERE s = (SELECT MAX(s) FROM t) UNION ALL SELECT id, v FROM small",
]
ORDERED = [
    "SELECT k, COUNT(*) AS n FROM big GROUP BY k ORDER BY n DESC, k",
    "SELECT id FROM big ORDER BY v DESC, id LIMIT 7 OFFSET 3",
]


@pytest.mark.extended(except_for=["1--1"])
@pytest.mark.slow
@pytest.mark.parametrize(("parallelism", "threshold"), [(1, -1), (2, -1), (2, 1 << 20)])
def test_results_match_sqlite(tmp_path: Path, parallelism: int, threshold: int) -> None:
    tables = session(tmp_path, parallelism)
    tables.get_config().set(THRESHOLD, str(threshold))
    queries = [*UNORDERED, *ORDERED]
    for query, rows in zip(queries, results(tables, queries), strict=True):
        compared: Any = list if query in ORDERED else Counter
        assert compared(rows) == compared(expected_rows(query)), query


@pytest.mark.slow
def test_plan_is_correct_if_parallelism_changes_after_translation(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    stream = tables.to_data_stream(tables.sql_query(UNORDERED[3]))
    stream._env.get_configuration().set_string("parallelism.default", "2")
    with stream.execute_and_collect() as rows:
        assert Counter(map(tuple, rows)) == Counter(expected_rows(UNORDERED[3]))


def test_query_is_one_fragment_at_parallelism_one(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    assert not fragments(tables, "SELECT id + 1 FROM big UNION ALL SELECT v FROM small WHERE k > 1")
    (fragment,) = fragments(
        tables,
        "SELECT s.v, SUM(b.id) FROM big b JOIN small s ON b.k = s.k AND b.v + 4711 > s.v "
        "GROUP BY s.v ORDER BY s.v",
    )
    assert fragment.name == "Fragment(Join, GroupAggregate, Sort)"
    assert "joinType=[INNER]" in str(fragment.description)
    assert "4711" not in str(fragment.description)


def test_shared_subplan_is_computed_once(tmp_path: Path) -> None:
    shared, consumer = fragments(
        session(tmp_path, 1),
        "WITH t AS (SELECT k, SUM(v) AS s FROM big GROUP BY k) "
        "SELECT * FROM t a JOIN t b ON a.s = b.k",
    )
    assert (shared.name, consumer.name) == ("Fragment(GroupAggregate)", "Fragment(Join)")


def test_statements_share_a_subplan(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    tables.execute_sql("CREATE VIEW t AS SELECT k, SUM(v) AS s FROM big GROUP BY k")
    tables.execute_sql("CREATE TABLE sink (n INT) WITH ('connector' = 'blackhole')")
    statements = tables.create_statement_set()
    statements.add_insert_sql("INSERT INTO sink SELECT MAX(s + k) FROM t")
    statements.add_insert_sql("INSERT INTO sink SELECT MIN(s + k) FROM t")
    statements.attach_as_datastream()
    names = [step.name for step in tables._env._transformations]
    assert names.count("Fragment(GroupAggregate)") == 3


def test_small_join_input_is_broadcast(tmp_path: Path) -> None:
    tables = session(tmp_path, 2)
    query = "SELECT b.id FROM big b JOIN small s ON b.k = s.k"
    assert exchanges(tables, query) == ["BROADCAST"]
    tables.get_config().set(THRESHOLD, "-1")
    assert exchanges(tables, query) == ["HASH", "HASH"]


def test_aggregation_reuses_partitioning_of_join(tmp_path: Path) -> None:
    tables = session(tmp_path, 2)
    tables.get_config().set(THRESHOLD, "-1")
    query = "SELECT s.k, b.v, COUNT(*) FROM big b JOIN small s ON b.k = s.k GROUP BY s.k, b.v"
    assert exchanges(tables, query) == ["HASH", "HASH"]


@pytest.mark.parametrize(
    ("query", "operator"),
    [
        ("SELECT * FROM small s LEFT JOIN big b ON s.k = b.k", "RIGHT JOIN"),
        ("SELECT * FROM small WHERE k IN (SELECT id FROM big)", "RIGHT_SEMI"),
        ("SELECT * FROM big WHERE k IN (SELECT id FROM small)", "SEMI JOIN"),
    ],
)
def test_smaller_input_is_build_side(tmp_path: Path, query: str, operator: str) -> None:
    (fragment,) = fragments(session(tmp_path, 1), query)
    assert isinstance(fragment.spec, FragmentSpec)
    assert operator in fragment.spec.query.sql


def counting_function(calls: Path) -> Any:
    """Return a function for `left >= right` that appends one byte per call to a file."""

    def is_counted(left: int, right: int) -> bool:
        with calls.open("a") as file:
            file.write("x")
        return left >= right

    return udf(is_counted, result_type=DataTypes.BOOLEAN())


@pytest.mark.slow
def test_join_with_one_key_evaluates_condition_once_per_match(tmp_path: Path) -> None:
    calls = tmp_path / "calls"
    tables, count = session(tmp_path, 1), 4_000
    tables.create_temporary_function("is_counted", counting_function(calls))
    many = tables.from_elements([(1, n) for n in range(count)], ["k", "n"])
    tables.create_temporary_view("many", many)
    tables.create_temporary_view("few", tables.from_elements([(1, 0), (2, 0)], ["k", "n"]))
    query = "SELECT COUNT(*) FROM many a JOIN few b ON a.k = b.k AND is_counted(a.n, b.n)"
    stream = tables.to_data_stream(tables.sql_query(query))
    # Without keyed operators, no list of a key's rows is stored again for each row.
    assert not any(any(getattr(step, "keys", ())) for step in walk([stream._transformation]))
    with stream.execute_and_collect() as rows:
        assert list(map(tuple, rows)) == [(count,)]
    assert calls.stat().st_size == count


@pytest.mark.slow
def test_semi_join_with_one_key_is_not_quadratic(tmp_path: Path) -> None:
    calls = tmp_path / "calls"
    tables, count = session(tmp_path, 1), 600
    tables.create_temporary_function("is_counted", counting_function(calls))
    tables.create_temporary_view(
        "t", tables.from_elements([(1, n) for n in range(count)], ["k", "n"])
    )
    query = (
        "SELECT COUNT(*) FROM t a WHERE n < 300 AND "
        "EXISTS (SELECT 1 FROM t b WHERE a.k = b.k AND is_counted(a.n, -b.n))"
    )
    assert results(tables, [query]) == [[(300,)]]
    assert calls.stat().st_size <= 2 * count


@pytest.mark.slow
def test_join_condition_is_evaluated_only_for_matching_keys(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    tables.create_temporary_view("a", tables.from_elements([(1, "5"), (2, "x")], ["k", "s"]))
    tables.create_temporary_view("b", tables.from_elements([(1, "7"), (3, "y")], ["k", "s"]))
    condition = "a.k = b.k AND CAST(a.s AS INT) < CAST(b.s AS INT)"
    inner, full, semi = results(
        tables,
        [
            f"SELECT a.k, b.k FROM a JOIN b ON {condition}",
            f"SELECT a.k, b.k FROM a FULL JOIN b ON {condition}",
            f"SELECT k FROM a WHERE EXISTS (SELECT 1 FROM b WHERE {condition})",
        ],
    )
    assert (inner, set(full), semi) == ([(1, 1)], {(1, 1), (2, None), (None, 3)}, [(1,)])


@pytest.mark.slow
def test_ties_are_resolved_by_arrival_order(tmp_path: Path) -> None:
    tables, count = session(tmp_path, 1), 5_000
    rows = [(n, n % 2, n % 3) for n in range(count)]
    tables.create_temporary_view("t", tables.from_elements(rows, ["id", "k", "v"]))
    tables.execute_sql("CREATE VIEW timed AS SELECT *, PROCTIME() AS p FROM t")
    first = "SELECT id FROM (SELECT id, ROW_NUMBER() OVER (PARTITION BY k ORDER BY {}) AS n "
    first += "FROM timed) WHERE n = 1"
    ordered, limited, earliest, latest, previous = results(
        tables,
        [
            "SELECT id FROM t ORDER BY v DESC",
            "SELECT id FROM t ORDER BY v LIMIT 2 OFFSET 1",
            first.format("v"),
            first.format("p DESC"),
            "SELECT id, LAG(id) OVER (PARTITION BY k ORDER BY v) FROM t",
        ],
    )
    assert ordered == [(n,) for n in sorted(range(count), key=lambda n: -(n % 3))]
    assert limited == [(3,), (6,)]
    assert sorted(earliest) == [(0,), (3,)]
    assert sorted(latest) == [(count - 2,), (count - 1,)]
    assert all(before == n - 6 for n, before in previous if n >= 6)


class Timestamps(ProcessFunction):
    """Emits the timestamp of each record."""

    def process_element(self, value: Any, ctx: ProcessFunction.Context) -> Any:
        return [ctx.timestamp()]


@pytest.mark.slow
def test_records_have_timestamps_after_a_fragment(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    times = [(datetime.datetime(1970, 1, 1, 0, 0, second),) for second in (1, 2, 12)]
    row_type = DataTypes.ROW([DataTypes.FIELD("ts", DataTypes.TIMESTAMP(3))])
    tables.create_temporary_view("t", tables.from_elements(times, row_type))
    windows = tables.sql_query(
        "SELECT window_time, COUNT(*) FROM TABLE(TUMBLE(TABLE t, DESCRIPTOR(ts), "
        "INTERVAL '10' SECOND)) GROUP BY window_start, window_end, window_time"
    )
    with tables.to_data_stream(windows).process(Timestamps()).execute_and_collect() as timestamps:
        assert sorted(timestamps) == [9_999, 19_999]


@pytest.mark.extended
def test_interval_join_compares_only_close_rows(tmp_path: Path) -> None:
    tables = session(tmp_path, 1)
    tables.execute_sql(
        "CREATE TABLE timed (id INT, k INT, v INT, "
        "ts AS TO_TIMESTAMP_LTZ(CAST(id - 80 AS BIGINT) * 1000, 3), WATERMARK FOR ts AS ts) WITH "
        f"('connector' = 'filesystem', 'path' = '{tmp_path / 'big'}', 'format' = 'json')"
    )

    def are_close(left: int, right: int) -> bool:
        assert abs(left - right) < 30, "the join compares distant rows"
        return True

    tables.create_temporary_function("are_close", udf(are_close, result_type=DataTypes.BOOLEAN()))
    shapes = [
        "SELECT a.id, b.id FROM {table} a JOIN {table} b ON {condition}",
        "SELECT a.id, b.id FROM {table} a LEFT JOIN {table} b ON {condition}",
        "SELECT a.id, b.id FROM {table} b LEFT JOIN {table} a ON {condition}",
    ]
    timed_shapes = [*shapes[:2], shapes[1].replace("LEFT", "RIGHT")]
    queries, references = [], []
    for timed_shape, shape in zip(timed_shapes, shapes, strict=True):
        for lower, upper in ((-3, 5), (0, 0), (2, 7), (-6, -4)):
            condition = (
                "a.v = b.v AND are_close(a.id, b.id) AND b.ts BETWEEN "
                f"a.ts + INTERVAL '{lower}' SECOND AND a.ts + INTERVAL '{upper}' SECOND"
            )
            queries.append(timed_shape.format(table="timed", condition=condition))
            condition = f"a.v = b.v AND b.id - a.id BETWEEN {lower} AND {upper}"
            references.append(shape.format(table="big", condition=condition))
    for rows, reference in zip(results(tables, queries), references, strict=True):
        assert Counter(rows) == Counter(expected_rows(reference)), reference


def test_value_that_contradicts_its_declared_type_is_reported() -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    tables = StreamTableEnvironment.create(env, EnvironmentSettings.in_batch_mode())
    rows = env.from_collection([1, 40]).map(
        lambda bits: Row(2**bits), Types.ROW_NAMED(["x"], [Types.INT()])
    )
    tables.create_temporary_view("powers", tables.from_data_stream(rows))
    tables.to_data_stream(tables.sql_query("SELECT DISTINCT x FROM powers")).print()
    with pytest.raises(FlowyarnError, match="a column of type INT contains a value that does not"):
        env.execute()
