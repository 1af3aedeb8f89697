"""Tests of pruning, projection and statistics in the scans of filesystem and lake tables.

Most tests drive the sources without a job, so that they can try hundreds of filters.
"""

from __future__ import annotations

import os
import pickle
import threading
from collections import Counter
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from itertools import compress
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pytest
from deltalake import write_deltalake
from iceberg import catalog_in, place_of
from pyarrow import orc, parquet

from flowyarn.io import filesystems
from flowyarn.io.base import InputStatus, SplitBatch
from flowyarn.records.sql_values import to_sql, value_converter
from flowyarn.table import EnvironmentSettings, TableDescriptor, TableEnvironment, connectors
from flowyarn.table.optimizer import Optimizer
from flowyarn.table.plan.expressions import conjuncts
from flowyarn.table.plan.relations import Calc, TableScan, distinct_relations
from flowyarn.table.plan.settings import Settings
from flowyarn.table.runtime.evaluation.calculation import Calculation

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

ZONE = "Asia/Kolkata"
BATCH = Settings(zone=ZONE, batch=True)
START = datetime(2026, 3, 1)
LONG = "x" * 40
COLUMNS = (
    "id BIGINT, n INT, f DOUBLE, d DECIMAL(20, 2), s STRING, born DATE, ts TIMESTAMP(6), "
    "tz TIMESTAMP_LTZ(6), b BOOLEAN, p STRING, q INT"
)
SCHEMA = pa.schema(
    {
        "id": pa.int64(),
        "n": pa.int32(),
        "f": pa.float64(),
        "d": pa.decimal128(20, 2),
        "s": pa.string(),
        "born": pa.date32(),
        "ts": pa.timestamp("us"),
        "tz": pa.timestamp("us", "UTC"),
        "b": pa.bool_(),
        "p": pa.string(),
        "q": pa.int32(),
    }
)
PARTITIONS = {("a", 1): "p=a/q=1", ("a", 10): "p=a/q=10", ("b/c=d", 2): "p=b%2Fc%3Dd/q=2"}
PARTITIONS |= {(None, 2): "p=__DEFAULT_PARTITION__/q=2", ("7", 3): "p=7/q=03"}
STRINGS = ["", "a", "b", LONG + "a", LONG + "z", "x" * 32 + "\U0001f600", "é", "\U0001f600"]
#: Expressions, each with constants to compare it with.
OPERANDS = {
    "id": ["0", "17", "30.5", "59", "n"],
    "n": ["-2", "0", "3", "2.5", "3e0", "CAST(NULL AS INT)"],
    "CAST(n AS TINYINT)": ["0", "44"],
    "f": ["0e0", "-0e0", "1.5", "3", "CAST('NaN' AS DOUBLE)"],
    "d": ["0", "1.25", "1.255", "123456789012345678.91", "123456789012345678.92", "2e0"],
    "s": [f"'{text}'" for text in STRINGS],
    "born": ["DATE '2026-03-02'", "DATE '2026-03-05'", "TIMESTAMP '2026-03-03 00:00:01'"],
    "ts": ["TIMESTAMP '2026-03-01 02:00:00.000402'", "TIMESTAMP '2026-03-01 04:00:00'"],
    "CAST(ts AS DATE)": ["DATE '2026-03-01'"],
    "tz": ["TIMESTAMP '2026-03-01 07:30:00.000402'", "TO_TIMESTAMP_LTZ(1772337600, 0)"],
    "b": ["TRUE", "FALSE"],
    "p": ["'a'", "'b/c=d'", "'7'", "''"],
    "UPPER(p)": ["'A'", "'B/C=D'"],
    "TRY_CAST(p AS INT)": ["7", "q"],
    "COALESCE(p, 'none')": ["'none'", "s"],
    "q": ["1", "2", "3", "10", "n"],
    "MOD(q, 2)": ["0", "1"],
}


def data_files() -> list[pa.Table]:
    """Return two files for each partition. Values cluster in pairs of rows."""
    rng, files = Random(1), []
    for number, (p, q) in enumerate([*PARTITIONS] * 2):
        rows = []
        for index in range(6):
            level = number % 6 + index // 2
            time = START + timedelta(hours=level, microseconds=400 + index)
            row = {
                "n": rng.choice([level - 2, level - 2, 300]) if number == 4 else level - 2,
                "f": rng.choice([level / 2, level / 2, -0.0, float("nan")]),
                "d": Decimal("123456789012345678.91") if level > 5 else Decimal(level) / 4,
                "s": STRINGS[level],
                "born": date(2026, 3, 1 + level),
                "ts": time,
                "tz": time.replace(tzinfo=UTC),
                "b": level > 3,
            }
            if number == 7 or (number % 3 == 0 and index < 3):
                row = {}
            rows.append({"id": number * 6 + index, **row, "p": p, "q": q})
        files.append(pa.Table.from_pylist(rows, SCHEMA))
    return files


def create_table(kind: str, directory: Path, columns: str = COLUMNS) -> TableEnvironment:
    """Write `data_files` with another library, and declare them as the table `t`."""
    files = data_files()
    if kind == "filesystem":
        place = f"'connector' = 'filesystem', 'path' = '{directory}', 'format' = 'parquet'"
        for number, (data, name) in enumerate(zip(files, [*PARTITIONS.values()] * 2, strict=True)):
            (directory / name).mkdir(parents=True, exist_ok=True)
            parquet.write_table(data.drop(["p", "q"]), directory / name / f"part-{number}", 2)
    else:
        place = place_of(kind, directory)
    if kind == "delta":
        for half in (files[:5], files[5:]):
            data = pa.concat_tables(half)
            write_deltalake(directory / "orders", data, partition_by=["p", "q"], mode="append")
    if kind == "iceberg":
        table = catalog_in(directory).load().create_table("sales.orders", SCHEMA)
        table.update_spec().add_identity("p").add_identity("q").commit()
        for half in (files[:5], files[5:]):
            table.append(pa.concat_tables(half))
    return declared(f"({columns}) PARTITIONED BY (p, q) WITH ({place})")


def declared(definition: str) -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set("parallelism.default", "1")
    tables.get_config().set("table.local-time-zone", ZONE)
    tables.execute_sql(f"CREATE TABLE t {definition}")
    return tables


def bound(tables: TableEnvironment, condition: str) -> tuple[TableDescriptor, Any]:
    """Return the table `t`, and a condition on its columns."""
    relations = distinct_relations(tables.sql_query(f"SELECT * FROM t WHERE {condition}")._relation)
    (scan,) = [relation for relation in relations if isinstance(relation, TableScan)]
    (calc,) = [calc for calc in relations if isinstance(calc, Calc) and calc.condition]
    return scan.table, calc.condition


def narrowed(tables: TableEnvironment, where: str, settings: Settings = BATCH) -> TableDescriptor:
    table, condition = bound(tables, where)
    return connectors.narrowed(table, conjuncts(condition), settings)


class Scan:
    """A table's source with one reader, which is driven without a job."""

    def __init__(self, table: TableDescriptor, state: Any = (None, [])) -> None:
        env: Any = SimpleNamespace(from_source=lambda source, *rest: source)
        source = pickle.loads(pickle.dumps(connectors.read(env, table, "t", None)))
        self.converters = [value_converter(f.data_type, to_sql) for f in table.schema.read_fields]
        self.fetched = threading.Semaphore(0)
        self.scans: list[Any] = []
        self.enumerator = source.create_enumerator(
            SimpleNamespace(
                batch=True,
                parallelism=1,
                registered_readers=lambda: [0],
                call_async=lambda work, handler, period_ms: self.scans.append((work, handler)),
                assign_split=lambda split, reader: self.reader.add_splits([split]),
                signal_no_more_splits=lambda reader: self.reader.notify_no_more_splits(),
            ),
            state[0],
        )
        self.reader = source.create_reader(
            SimpleNamespace(
                fields_read=None,
                prefers_rows=True,
                wake=self.fetched.release,
                send_split_request=lambda: self.enumerator.handle_split_request(0),
            )
        )
        self.reader.add_splits(state[1])
        self.enumerator.start()
        self.reader.start()
        for work, handler in self.scans:
            handler(work(), None)

    def rows(self, limit: int | None = None) -> list[tuple[Any, ...]]:
        """Return the available rows, but at most `limit`, with the values that queries see."""
        rows: list[Any] = []
        while len(rows) != limit:
            polled = self.reader.poll_next(1 if limit else 1024)
            if polled is InputStatus.NOTHING_AVAILABLE and self.reader.snapshot_state(1):
                self.fetched.acquire()
            elif polled in (InputStatus.END_OF_INPUT, InputStatus.NOTHING_AVAILABLE):
                break
            if isinstance(polled, SplitBatch) and polled.batch is not None:
                rows += polled.batch.rows()
        return [
            tuple(
                value if convert is None or value is None else convert(value)
                for value, convert in zip(row, self.converters, strict=True)
            )
            for row in rows
        ]

    def ids(self, limit: int | None = None) -> list[int]:
        return [row[0] for row in self.rows(limit)]

    def state(self) -> Any:
        state = self.enumerator.snapshot_state(1), self.reader.snapshot_state(1)
        return pickle.loads(pickle.dumps(state))


def random_condition(rng: Random, depth: int) -> str:
    if depth and rng.random() < 0.7:
        left, right = random_condition(rng, depth - 1), random_condition(rng, depth - 1)
        return f"{rng.choice(['', '', 'NOT'])} ({left} {rng.choice(['AND', 'OR'])} {right})"
    operand = rng.choice([*OPERANDS])
    first, second = rng.choices(OPERANDS[operand], k=2)
    sign, negation = rng.choice(["=", "<>", "<", "<=", ">", ">="]), rng.choice(["", "NOT"])
    return rng.choice(
        [
            f"{negation} ({operand} {sign} {first})",
            f"{first} {sign} {operand}",
            f"{operand} {negation} IN ({first}, {second})",
            f"{operand} {negation} BETWEEN {first} AND {second}",
            f"{operand} IS {negation} NULL",
        ]
    )


@pytest.mark.extended
@pytest.mark.parametrize(
    ("kind", "count"),
    [
        ("filesystem", 200),
        ("delta", 50),
        ("iceberg", 40),
        *[
            pytest.param(kind, 400, marks=pytest.mark.extended)
            for kind in ("filesystem", "delta", "iceberg")
        ],
    ],
)
def test_pruning_retains_every_matching_row(kind: str, count: int, tmp_path: Path) -> None:
    tables, rng, read = create_table(kind, tmp_path), Random(count), 0
    everything = Scan(bound(tables, "id > 0")[0]).rows()
    assert sorted(row[0] for row in everything) == list(range(60))
    for _ in range(count):
        text = random_condition(rng, rng.randrange(3))
        table, condition = bound(tables, text)
        passes = Calculation(condition, (), ZONE).passes
        assert passes is not None
        ids = Scan(connectors.narrowed(table, conjuncts(condition), BATCH)).ids()
        assert {row[0] for row in compress(everything, passes(everything))} <= set(ids), text
        assert len(set(ids)) == len(ids)
        read += len(ids)
    assert read < 0.8 * count * len(everything)


@pytest.mark.extended(except_for=["filesystem"])
@pytest.mark.slow
@pytest.mark.parametrize("kind", ["filesystem", "delta", "iceberg"])
def test_pruned_files_are_not_opened(kind: str, tmp_path: Path) -> None:
    tables = create_table(kind, tmp_path)
    whole = connectors.statistics(bound(tables, "id > 0")[0])
    assert whole is not None and whole.rows == 60
    assert (whole.columns["id"].minimum, whole.columns["id"].maximum) == (0, 59)
    assert whole.columns["q"].distinct == 4
    for path in tmp_path.rglob("*"):
        if "q=" in path.parent.name and path.parent.name != "q=2":
            path.write_text("not Parquet")

    where = "MOD(q, 2) = 0 AND (p IS NULL OR UPPER(p) LIKE 'B/C=%')"
    table = narrowed(tables, where)
    assert connectors.pruning_summary(table) == "partitions=[2 of 5], files=[4 of 10]"
    assert getattr(connectors.statistics(table), "rows", None) == 24
    assert Scan(connectors.projected(table, [])).rows() == [(None,)] * 24
    assert Counter(Scan(connectors.projected(table, ["p"])).rows()) == {("b/c=d",): 12, (None,): 12}
    with tables.execute_sql(f"SELECT COUNT(*) FROM t WHERE {where}").collect() as rows:
        assert [tuple(row) for row in rows] == [(24,)]


@pytest.mark.slow(except_for=["filesystem-*"])
@pytest.mark.parametrize(
    ("kind", "expected"),
    [("filesystem", [16, 17]), ("delta", range(12, 18)), ("iceberg", range(12, 18))],
)
def test_column_bounds_prune_files_and_row_groups(kind: str, expected: Any, tmp_path: Path) -> None:
    table = narrowed(create_table(kind, tmp_path), "id > 16.5 AND NOT (id >= 18 OR d IS NULL)")
    assert Scan(table).ids() == list(expected)
    if kind != "filesystem":
        assert connectors.pruning_summary(table) == "partitions=[1 of 5], files=[1 of 10]"


@pytest.mark.parametrize(
    ("column", "values", "where", "expected"),
    [
        ("STRING", pa.array([9, 10]), "v = '10'", "10"),
        ("INT", pa.array(["9", "10"]), "v = 9", 9),
        ("FLOAT", pa.array([0.1, 0.1]), "v > 0.100000001e0", 0.10000000149011612),
        ("BIGINT", pa.array([1, 2**32 - 1], pa.uint32()), "v > 5", 2**32 - 1),
        ("DECIMAL(5, 1)", pa.array([Decimal("1.26")] * 2), "v = 1.3", Decimal("1.3")),
        ("DATE", pa.array([START + timedelta(hours=1)]), "v = DATE '2026-03-01'", START.date()),
        (
            "TIMESTAMP(6)",
            pa.array([-1500, -1500], pa.timestamp("ns", "Asia/Tokyo")),
            "v = TIMESTAMP '1969-12-31 23:59:59.999998'",
            datetime(1969, 12, 31, 23, 59, 59, 999998),
        ),
    ],
)
def test_bounds_apply_to_the_declared_type(
    column: str, values: pa.Array, where: str, expected: Any, tmp_path: Path
) -> None:
    parquet.write_table(pa.table({"v": values}), tmp_path / "part")
    options = f"'connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'parquet'"
    assert (expected,) in Scan(narrowed(declared(f"(v {column}) WITH ({options})"), where)).rows()


def test_pruned_directories_are_not_listed(tmp_path: Path, monkeypatch: Any) -> None:
    table = narrowed(create_table("filesystem", tmp_path), "p = 'a' AND q > 5")
    listed, scandir = [], os.scandir
    monkeypatch.setattr(os, "scandir", lambda path: listed.append(path) or scandir(path))
    with connectors.planning():
        assert connectors.statistics(table) == connectors.statistics(table)
    assert listed == [str(tmp_path / name) for name in ("", "p=a", "p=a/q=10")]
    assert len(Scan(table).ids()) == 12
    assert listed[3:] == listed[:3]

    (tmp_path / "p=a/q=10/part-1").unlink()
    assert getattr(connectors.statistics(table), "rows", None) == 6
    (tmp_path / "p=a/q=10/part-6").write_text("not Parquet")
    assert connectors.statistics(table) is None


def test_remote_listing_enters_only_selected_directories(tmp_path: Path) -> None:
    root = f"memory://{tmp_path}"
    for name in ("p=a/q=1/part", "p=a/_temporary/part", "p=b/part"):
        with filesystems.create(f"{root}/{name}") as file:
            file.write(b"1")
    selected = filesystems.list_files(root, lambda path: "p=b" not in path)
    assert selected == filesystems.list_files(root)[:1]


def test_streaming_scan_with_watermarks_is_not_pruned(tmp_path: Path) -> None:
    columns = COLUMNS.replace("ts TIMESTAMP(6)", "ts TIMESTAMP(3)") + ", WATERMARK FOR ts AS ts"
    tables = create_table("filesystem", tmp_path, columns)
    assert len(Scan(narrowed(tables, "q = 1", Settings())).ids()) == 60
    assert len(Scan(narrowed(tables, "q = 1")).ids()) == 12


@pytest.mark.extended(except_for=["1", "2"])
@pytest.mark.parametrize("limit", [1, 2, 3, 5, 6, 8])
def test_restore_with_another_filter_continues_after_the_last_row(
    limit: int, tmp_path: Path
) -> None:
    tables = create_table("filesystem", tmp_path)
    order = Scan(bound(tables, "id > 0")[0]).ids()
    first = Scan(narrowed(tables, "q = 1 AND (id < 2 OR id > 3)", Settings()))
    last = first.ids(limit)[-1]
    for table in (bound(tables, "id > 0")[0], narrowed(tables, "q > 0 AND id >= 0", Settings())):
        ids = Scan(connectors.projected(table, ["id"]), first.state()).ids()
        assert ids == order[order.index(last) + 1 :]
    same_filter = Scan(narrowed(tables, "q = 1 AND (id < 2 OR id > 3)", Settings()), first.state())
    assert [n for n in same_filter.ids() if n not in (2, 3)] == [0, 1, 4, 5, *range(30, 36)][limit:]


@pytest.mark.parametrize(("where", "count"), [("q = 10", 24), ("TRUE", 60)])
def test_streaming_queries_share_a_pruned_source(where: str, count: int, tmp_path: Path) -> None:
    tables = create_table("filesystem", tmp_path)
    queries = [f"SELECT id FROM t WHERE {condition}" for condition in ("q = 1", where)]
    relations = [tables.sql_query(query)._relation for query in queries]
    plans = distinct_relations(*Optimizer(Settings()).optimized_together(relations))
    (scan,) = [relation for relation in plans if isinstance(relation, TableScan)]
    assert len(Scan(scan.table).rows()) == count


@pytest.mark.extended
def test_iceberg_delete_files_of_pruned_partitions_are_not_read(tmp_path: Path) -> None:
    tables = declared(
        "(id INT, p STRING, n INT, PRIMARY KEY (id, p) NOT ENFORCED) PARTITIONED BY (p) WITH "
        f"({place_of('iceberg', tmp_path)}, 'upsert-enabled' = 'true')"
    )
    for n in (1, 2):
        tables.execute_sql(f"INSERT INTO t VALUES (1, 'a', {n}), (2, 'b', {n})").wait()
    files = catalog_in(tmp_path).load().load_table("sales.orders").inspect.files().to_pylist()
    pruned = [file for file in files if file["partition"] == {"p": "b"}]
    assert any(file["content"] for file in pruned)
    for file in pruned:
        os.unlink(filesystems.local_path(file["file_path"]))
    table = narrowed(tables, "UPPER(p) = 'A'")
    assert Scan(connectors.projected(table, ["n"])).rows() == [(2,)]
    assert len(Scan(connectors.projected(table, [])).rows()) == 1


def test_monitored_files_count_as_read_when_pruned(tmp_path: Path) -> None:
    for name in ("p=a/1", "p=b/2"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).write_text(name[-1])
    tables = declared(
        f"(id INT, p STRING) PARTITIONED BY (p) WITH ('connector' = 'filesystem', 'path' = "
        f"'{tmp_path}', 'format' = 'csv', 'source.monitor-interval' = '1 s')"
    )
    first = Scan(narrowed(tables, "p = 'a'", Settings()))
    assert first.ids() == [1]
    (tmp_path / "p=b/3").write_text("3")
    assert Scan(narrowed(tables, "p >= 'a'", Settings()), first.state()).ids() == [3]


@pytest.mark.parametrize("form", ["csv", "json", "orc", "parquet"])
def test_projection_does_not_convert_other_columns(form: str, tmp_path: Path) -> None:
    data, path = pa.table({"bad": ["x", "y"] * 50, "n": range(100)}), tmp_path / "part"
    if form in ("orc", "parquet"):
        (orc if form == "orc" else parquet).write_table(data, path)
    else:
        line = '{{"bad": "{bad}", "n": {n}}}\n' if form == "json" else "{bad},{n}\n"
        path.write_text("".join([line.format(**row) for row in data.to_pylist()]))
    options = f"'connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = '{form}'"
    columns = "bad INT, n BIGINT, name STRING METADATA FROM 'file.name'"
    table = bound(declared(f"({columns}) WITH ({options})"), "n > 0")[0]
    assert Scan(connectors.projected(table, ["n"])).ids() == list(range(100))
    assert Scan(connectors.projected(table, ["name"])).rows() == [("part",)] * 100
    assert len(Scan(connectors.projected(table, [])).rows()) == 100
    assert getattr(connectors.statistics(connectors.projected(table, [])), "rows", None) == 100


@pytest.mark.parametrize("kind", [pa.string(), pa.large_string(), pa.string_view()])
def test_repetitive_strings_are_read_as_plain_strings(kind: pa.DataType, tmp_path: Path) -> None:
    values = ["a", None, "é"] * 1000 + [str(number) for number in range(3000)]
    data = pa.table({"v": pa.array(values, kind)})
    parquet.write_table(data, tmp_path / "part", 3000, dictionary_pagesize_limit=100)
    options = f"'connector' = 'filesystem', 'path' = '{tmp_path}', 'format' = 'parquet'"
    assert Scan(bound(declared(f"(v STRING) WITH ({options})"), "v > ''")[0]).ids() == values


def test_datagen_statistics_report_the_number_of_rows() -> None:
    tables = declared("(n INT) WITH ('connector' = 'datagen', 'number-of-rows' = '42')")
    assert getattr(connectors.statistics(bound(tables, "n > 0")[0]), "rows", None) == 42


def test_partition_value_in_the_table_path_does_not_prune(tmp_path: Path) -> None:
    root = tmp_path / "p=old" / "table"
    for number, name in enumerate(["q=1/p=new/part", "q=1/p=other/part"]):
        (root / name).parent.mkdir(parents=True)
        (root / name).write_text(str(number))
    tables = declared(
        "(id INT, q INT, p STRING) PARTITIONED BY (q, p) WITH "
        f"('connector' = 'filesystem', 'path' = '{root}', 'format' = 'csv')"
    )
    assert Scan(narrowed(tables, "p = 'new'")).ids() == [0]


@pytest.mark.extended
def test_large_conditions_prune_an_iceberg_table(tmp_path: Path) -> None:
    tables, nested = create_table("iceberg", tmp_path), "id = 0"
    for level in range(40):
        nested = f"(id < {level % 2 + 1} {'AND' if level % 2 else 'OR'} {nested})"
    conditions = [
        nested,
        f"id IN ({', '.join([str(-n) for n in range(1500)])})",
        *[" OR ".join([f"(id = {-n} AND q = 1)" for n in range(count)]) for count in (60, 300)],
    ]
    for condition in conditions:
        assert Scan(narrowed(tables, condition)).ids() == list(range(6))
