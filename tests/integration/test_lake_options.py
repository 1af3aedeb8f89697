"""What Iceberg and Delta tables do when asked: new columns, files in order or left out, upserts."""

from __future__ import annotations

import datetime
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from iceberg import SCHEMA, new_catalog, new_table
from pyarrow import parquet

from flowyarn.common import Row, RowKind
from flowyarn.connectors.delta.committer import DeltaCommitter
from flowyarn.connectors.delta.sink import DeltaSink
from flowyarn.connectors.iceberg.history import Reading, Snapshots
from flowyarn.connectors.lake.files import DataFile
from flowyarn.datastream.connectors import DeliveryGuarantee
from flowyarn.errors import FlowyarnError
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_sink

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.fixture
def tables() -> TableEnvironment:
    made = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
    made.get_config().set("parallelism.default", "1")
    return made


def rows_of(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as rows:
        return [tuple(row) for row in rows]


def place_of(kind: str, folder: Path) -> str:
    """The options of CREATE TABLE that name a table."""
    options = {"connector": kind, "table-path": str(folder / "orders")}
    if kind == "iceberg":
        names = {"catalog-name": "lake", "catalog-database": "sales", "catalog-table": "orders"}
        options = {"connector": kind, **new_catalog(folder).options, **names}
    return ", ".join([f"'{key}' = '{value}'" for key, value in options.items()])


@pytest.mark.parametrize(
    ("kind", "option"), [("iceberg", "merge-schema"), ("delta", "mergeSchema")]
)
def test_columns_are_added_when_asked_for(
    kind: str, option: str, tables: TableEnvironment, tmp_path: Path
) -> None:
    run, place = tables.execute_sql, place_of(kind, tmp_path)
    run(f"CREATE TABLE narrow (id BIGINT) WITH ({place})")
    run(f"CREATE TABLE wide (id BIGINT, price DECIMAL(5, 2) NOT NULL, l ARRAY<INT>) WITH ({place})")
    run("INSERT INTO narrow VALUES (1)").wait()
    with pytest.raises(FlowyarnError, match="has no column 'price'"):
        run("INSERT INTO wide VALUES (2, 1.5, ARRAY[3])").wait()
    tables.get_config().set("parallelism.default", "2")  # both subtasks want to add them
    run(f"INSERT INTO wide /*+ OPTIONS('{option}' = 'true') */ VALUES (2, 1.5, ARRAY[3])").wait()
    tables.get_config().set("parallelism.default", "1")
    run(f"CREATE TABLE whole (id BIGINT, price DECIMAL(5, 2), l ARRAY<INT>) WITH ({place})")
    assert rows_of(tables, "SELECT * FROM whole") == [(1, None, None), (2, 1.5, [3])]


def test_files_of_iceberg_are_read_in_the_order_of_their_times(tmp_path: Path) -> None:
    loader, years = new_table(new_catalog(tmp_path)), [2024, 1960, 2026, 2025]
    for year in years:
        row = {"id": year, "at": datetime.datetime(year, 1, 1)}
        loader.load().append(pa.Table.from_pylist([row], SCHEMA))

    def read(time_column: str | None) -> list[int]:
        reading = Reading(time_column=time_column)
        files = Snapshots(loader, ["id"], reading, None).since(None).files
        return [parquet.read_table(one.path)["id"][0].as_py() for one in files]

    assert read(None) == years
    assert read("at") == sorted(years)
    with pytest.raises(FlowyarnError, match="watermark-column 'name' .* is a string"):
        read("name")


@pytest.mark.parametrize(
    "condition",
    [
        "id > 1",
        "`a name` = 'a b/c%=2'",
        "id IN (2, 7) OR `a name` > 'b'",
        "`day` >= DATE '2024-01-02' AND id < 5",
        "at > TIMESTAMP '2024-01-02 00:00:00.000400'",
    ],
)
def test_files_of_delta_without_such_rows_are_not_read(
    condition: str, tables: TableEnvironment, tmp_path: Path
) -> None:
    columns = "id BIGINT, `a name` STRING, `day` DATE, at TIMESTAMP(6)"
    place = place_of("delta", tmp_path)
    tables.execute_sql(f"CREATE TABLE t ({columns}) PARTITIONED BY (`day`) WITH ({place})")
    for number in (1, 2):
        day = f"2024-01-0{number}"
        row = f"'a b/c%={number}', DATE '{day}', TIMESTAMP '{day} 00:00:00.0005'"
        tables.execute_sql(f"INSERT INTO t VALUES ({number}, {row})").wait()
        if number == 1:
            Path(DeltaTable(tmp_path / "orders").file_uris()[0]).unlink()
    assert rows_of(tables, f"SELECT id FROM t WHERE {condition}") == [(2,)]


# ------------------------------------------------------------------------------- upserts of Delta

FIELDS = DataTypes.ROW(
    [
        DataTypes.FIELD("the Key", DataTypes.BIGINT(False)),
        DataTypes.FIELD("part", DataTypes.STRING()),
        DataTypes.FIELD("n", DataTypes.BIGINT(False)),
    ]
)


@pytest.mark.parametrize("seed", range(3))
def test_the_latest_row_of_each_key_is_left_in_delta(seed: int, tmp_path: Path) -> None:
    """Rows come, change and go, in any division into checkpoints; jobs are killed."""
    rng, changes, left = Random(seed), [], {}
    for number in range(100):
        values = {"the Key": rng.randrange(15), "part": rng.choice(["a", "b", None]), "n": number}
        changes.append(Row(**values))
        changes[-1].set_row_kind(rng.choice([*RowKind]))
        left.pop(values["the Key"], None)
        if changes[-1].get_row_kind() in (RowKind.INSERT, RowKind.UPDATE_AFTER):
            left[values["the Key"]] = Row(**values)

    def read() -> list[Row]:
        query = QueryBuilder().register("given", DeltaTable(tmp_path))
        found = query.execute('SELECT "the Key", part, n FROM given')
        return [Row(**row) for row in pa.table(found).to_pylist()]

    check_sink(
        DeltaSink(str(tmp_path), FIELDS, ["part"] if seed % 2 else [], keys=["the Key"]),
        changes,
        read,
        seed,
        guarantee=DeliveryGuarantee.EXACTLY_ONCE,
        expected=left.values(),
        key=lambda row: row["the Key"],
        input_type=FIELDS.to_type_info(),
    )
    assert not list(tmp_path.glob("*/*/*.parquet")), "files of changes are removed"


def test_a_merge_that_changes_nothing_may_come_again(tmp_path: Path) -> None:
    write_deltalake(tmp_path, pa.table({"id": [1]}))
    keys = tmp_path / "keys.parquet"
    parquet.write_table(pa.table({"id": [2]}), keys)
    for _ in range(2):
        committer = DeltaCommitter(str(tmp_path), DeltaTable(tmp_path))
        assert not committer.commit([DataFile("sink", 1, str(keys), 1, keys=(0,))])
    assert DeltaTable(tmp_path).transaction_version("sink") == 1
    assert not keys.exists()


def test_a_query_that_changes_rows_of_delta(tables: TableEnvironment, tmp_path: Path) -> None:
    run, place = tables.execute_sql, f"{place_of('delta', tmp_path)}, 'upsert-enabled' = 'true'"
    with pytest.raises(FlowyarnError, match="upsert-enabled needs a primary key"):
        run(f"CREATE TABLE t (k STRING, n BIGINT) WITH ({place})")
    run(f"CREATE TABLE t (k STRING, n BIGINT, PRIMARY KEY (k) NOT ENFORCED) WITH ({place})")
    run("INSERT INTO t VALUES ('b', 7), ('c', 8)").wait()
    counts = "SELECT k, COUNT(*) FROM (VALUES ('a'), ('b'), ('a')) AS v (k) GROUP BY k"
    run(f"INSERT INTO t {counts}").wait()
    assert sorted(rows_of(tables, "SELECT * FROM t")) == [("a", 2), ("b", 1), ("c", 8)]
    with pytest.raises(FlowyarnError, match="no value for k|NULL"):
        run("INSERT INTO t SELECT NULLIF(k, 'a'), 1 FROM (VALUES ('a')) AS v (k)").wait()
