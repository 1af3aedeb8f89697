"""Tests of Delta tables: exactly-once writes under failures, verified with DataFusion."""

from __future__ import annotations

import datetime
import json
import os
import signal
import string
import struct
import time
from collections.abc import Callable, Iterator
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import unquote

import pyarrow as pa
import pytest
from deadline import DEADLINE_S
from deltalake import CommitProperties, DeltaTable, QueryBuilder, Transaction, write_deltalake
from processes import await_condition, forked_by
from pyarrow import parquet

from flowyarn.common import RestartStrategies, Row, Types, WatermarkStrategy
from flowyarn.connectors.delta.committer import DeltaCommitter
from flowyarn.connectors.lake.files import DataFile, Replacement
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors import DeliveryGuarantee
from flowyarn.datastream.connectors.delta import DeltaSink, DeltaSource
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource
from flowyarn.errors import FlowyarnError
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_sink, check_source

pytestmark = pytest.mark.integration

FIELDS = DataTypes.ROW(
    [
        DataTypes.FIELD("id", DataTypes.BIGINT(False)),
        DataTypes.FIELD("name", DataTypes.STRING()),
        DataTypes.FIELD("day", DataTypes.DATE()),
        DataTypes.FIELD("price", DataTypes.DECIMAL(10, 2)),
    ]
)
NAMES = ["id", "name", "day", "price"]


def random_rows(rng: Random, count: int = 100) -> list[Row]:
    days = [None, datetime.date(2024, 2, 29), datetime.date(1969, 12, 31)]
    names = [None, "a b/c%=", "ü", "x" * 100]
    cents = [None, *range(-2, 3)]
    rows = []
    for number in range(count):
        cent = rng.choice(cents)
        price = None if cent is None else Decimal(cent).scaleb(-2)
        rows.append(Row(id=number, name=rng.choice(names), day=rng.choice(days), price=price))
    return rows


def read_by_others(path: Path | str) -> Iterator[Row]:
    """Read all rows with an independent engine (DataFusion)."""
    query = QueryBuilder().register("given", DeltaTable(str(path)))
    batches = query.execute(f"SELECT {', '.join(NAMES)} FROM given")
    for row in pa.table(batches).to_pylist():
        yield Row(**row)


def unknown_files(path: Path) -> set[str]:
    """Return the files that no version of the table references."""
    lines = [
        line for log in path.glob("_delta_log/*.json") for line in log.read_text().splitlines()
    ]
    added = {unquote(action["add"]["path"]) for action in map(json.loads, lines) if "add" in action}
    files = list(path.rglob("*.parquet"))
    return {str(file.relative_to(path)) for file in files if "_delta_log" not in str(file)} - added


@pytest.mark.extended(except_for=["0", "1", "2"])
@pytest.mark.slow(except_for=["0"])
@pytest.mark.parametrize("seed", range(10))
def test_each_row_is_written_once(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    compacts = seed % 2 == 1
    if not compacts:
        monkeypatch.setattr("flowyarn.connectors.delta.committer.compact", lambda *_: None)
    rng, path = Random(seed), tmp_path / "table"
    sink = DeltaSink.for_row_data(str(path), None, FIELDS)
    keys = rng.choice([(), ("day",), ("name", "day"), ("price",)])
    check_sink(
        sink.with_partition_columns(*keys).build(),
        random_rows(rng),
        lambda: read_by_others(path),
        seed,
        guarantee=DeliveryGuarantee.EXACTLY_ONCE,
        input_type=FIELDS.to_type_info(),
    )
    orphans = unknown_files(path)
    if compacts:
        # `deltalake` leaves the files of a compaction that loses a commit conflict.
        orphans = {name for name in orphans if not Path(name).name.startswith("part-")}
    assert not orphans


def test_with_merge_schema_adds_missing_columns(tmp_path: Path) -> None:
    rows = random_rows(Random(0), 2)
    write_deltalake(tmp_path, table_of(rows[:1]).drop_columns("price"))

    def write(merges: bool) -> None:
        env = StreamExecutionEnvironment.create_local_environment(1)
        sink = DeltaSink.for_row_data(str(tmp_path), None, FIELDS).with_merge_schema(merges)
        env.from_collection(rows[1:], FIELDS.to_type_info()).sink_to(sink.build())
        env.execute()

    rows[0]["price"], rows[1]["price"] = None, Decimal("1.50")
    with pytest.raises(FlowyarnError, match="has no column 'price'"):
        write(False)
    write(True)
    assert sorted(read_by_others(tmp_path), key=lambda row: row.id) == rows


def table_of(rows: list[Row]) -> pa.Table:
    types = [pa.int64(), pa.string(), pa.date32(), pa.decimal128(10, 2)]
    schema = pa.schema(list(zip(NAMES, types, strict=True)))
    return pa.Table.from_pylist([row.as_dict() for row in rows], schema)


@pytest.mark.extended(except_for=["0"])
@pytest.mark.parametrize("seed", range(8))
def test_each_row_is_read_once(seed: int, tmp_path: Path) -> None:
    """The table has deletes, added columns and several versions."""
    rng, path = Random(seed), str(tmp_path)
    rows = random_rows(rng)
    versions = rng.randint(2, 4)
    keys = rng.choice([None, ["day"], ["name", "day"]])
    for number in range(versions):
        part = table_of(rows[number::versions])
        if not number and not keys:
            part = part.drop_columns("price")
        write_deltalake(path, part, mode="append", partition_by=keys, schema_mode="merge")
    if not keys:
        rows = [Row(**{**row.as_dict(), "price": None}) if not i % versions else row
                for i, row in enumerate(rows)]  # fmt: skip
    if seed % 2:
        source = DeltaSource.for_continuous_row_data(path).update_check_interval_millis(1)
        if seed % 4 == 1:
            source.starting_version(0)
    else:
        DeltaTable(path).delete("id % 3 = 0")
        rows = [row for row in rows if row["id"] % 3]
        source = DeltaSource.for_bounded_row_data(path)
    check_source(source.column_names(*NAMES).build(), rows, seed)


@pytest.mark.extended
def test_growing_table_is_copied_exactly_once_when_processes_are_killed(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    """One job writes a table and a second job copies it while slots are killed."""
    cluster = start_cluster(task_managers=2, slots=4)
    first, second, go = tmp_path / "first", tmp_path / "second", tmp_path / "go"
    numbers = 1_000

    def slow(number: int) -> Row:
        if not go.exists():
            time.sleep(0.02)
        return Row(id=number, name=str(number % 3), day=None, price=None)

    def environment() -> StreamExecutionEnvironment:
        env: StreamExecutionEnvironment = cluster.environment()
        env.enable_checkpointing(100)
        env.set_restart_strategy(RestartStrategies.fixed_delay_restart(20, 50))
        return env

    env = environment()
    source = NumberSequenceSource(0, numbers - 1)
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    sink = DeltaSink.for_row_data(str(first), None, FIELDS).with_partition_columns("name")
    stream.map(slow, output_type=FIELDS.to_type_info()).sink_to(sink.build())
    writing = env.execute_async("write")
    await_condition((first / "_delta_log" / f"{1:020}.json").exists)

    env = environment()
    reading = DeltaSource.for_continuous_row_data(str(first)).update_check_interval_millis(50)
    stream = env.from_source(reading.build(), WatermarkStrategy.no_watermarks(), "Growing")
    stream.sink_to(DeltaSink(str(second), FIELDS))
    copying = env.execute_async("copy")

    def copied() -> int:
        is_created = (second / "_delta_log" / f"{0:020}.json").exists()
        return DeltaTable(str(second)).count() if is_created else 0

    for _ in range(3):
        before = copied()
        await_condition(lambda before=before: copied() > before, pause_s=0.1)
        for process in cluster.processes:
            if forked := forked_by(process):
                os.kill(forked[0].pid, signal.SIGKILL)
    go.touch()
    writing.get_job_execution_result().result(DEADLINE_S)
    await_condition(lambda: copied() >= numbers, 60, 0.1)
    copying.cancel().result(DEADLINE_S)
    for path in (first, second):
        assert sorted([row["id"] for row in read_by_others(path)]) == list(range(numbers))


def test_concurrent_committers_commit_files_once(tmp_path: Path) -> None:
    """A JobManager's committer keeps running briefly after the JobManager loses the job."""
    path = str(tmp_path)
    write_deltalake(path, pa.table({"id": [1]}), name="given")
    committers = [DeltaCommitter(path, DeltaTable(path)) for _ in range(2)]
    files = [DataFile("sink", number, f"{path}/{number}.parquet", 1) for number in (1, 2)]
    assert not committers[0].commit(files[:1])
    assert not committers[1].commit(files[:1])
    assert not committers[1].commit(files)
    assert not committers[0].commit(files)
    assert len(DeltaTable(path).file_uris()) == 3
    # Another committer commits between the check of the table and the commit.
    late = DeltaCommitter(path, DeltaTable(path))
    late._uncommitted_files = late_commit = lambda _, files: committers[0].commit(files) or files  # type: ignore
    others = [DataFile("other", 1, f"{path}/other.parquet", 1)]
    left = late.commit(others)
    assert late_commit and left == others
    assert not late.commit(left)
    assert len(DeltaTable(path).file_uris()) == 4


# ------------------------------------------------------------------------------------------- SQL


@pytest.fixture
def tables() -> TableEnvironment:
    return TableEnvironment.create(EnvironmentSettings.in_batch_mode())


def rows_of(tables: TableEnvironment, query: str) -> list[list[Any]]:
    with tables.execute_sql(query).collect() as rows:
        return sorted([list(row) for row in rows], key=repr)


@pytest.mark.slow
def test_partition_values_retain_their_types(tables: TableEnvironment, tmp_path: Path) -> None:
    parted = {
        "a": ("TINYINT", "CAST(1 AS TINYINT)"),
        "b": ("DOUBLE", "1.5e0"),
        "d": ("TIMESTAMP(6)", "TIMESTAMP '2024-01-01 10:00:00.123456'"),
        "e": ("TIMESTAMP_LTZ(3)", "TO_TIMESTAMP_LTZ(5, 3)"),
        "i": ("DECIMAL(20, 3)", "CAST(12.345 AS DECIMAL(20, 3))"),
        "j": ("BOOLEAN", "TRUE"),
    }
    every = {"id": ("INT", "1"), **parted}
    declared = ", ".join([f"{name} {kind}" for name, (kind, _) in every.items()])
    tables.execute_sql(
        f"CREATE TABLE given ({declared}) PARTITIONED BY ({', '.join(parted)}) "
        f"WITH ('connector' = 'delta', 'table-path' = '{tmp_path}')"
    )
    values = ", ".join([value for _, value in every.values()])
    nulls = ", ".join([f"CAST(NULL AS {kind})" for kind, _ in every.values()])
    tables.execute_sql(f"INSERT INTO given VALUES ({values}), ({nulls})").wait()
    same = f"SELECT * FROM given UNION ALL SELECT {values}"
    first, second, third = rows_of(tables, same)
    assert first == second != third == [None] * len(every)


@pytest.mark.slow
def test_time_travel_reads_earlier_versions(tables: TableEnvironment, tmp_path: Path) -> None:
    path = str(tmp_path)
    for number in range(3):
        write_deltalake(path, pa.table({"id": [number]}), mode="append")
    moments = {
        commit["version"]: datetime.datetime.fromtimestamp(commit["timestamp"] / 1000, datetime.UTC)
        for commit in DeltaTable(path).history()
    }

    def check(source: Any, count: int, first: int = 0) -> None:
        check_source(source.build(), [Row(id=number) for number in range(first, count)])

    bounded, growing = DeltaSource.for_bounded_row_data, DeltaSource.for_continuous_row_data
    check(bounded(path).version_as_of(1), 2)
    check(bounded(path).timestamp_as_of(moments[1].isoformat()), 2)
    check(bounded(path).timestamp_as_of(str(moments[0].replace(tzinfo=None))), 1)
    check(growing(path).starting_timestamp(moments[1].isoformat()), 3, first=1)
    with pytest.raises(FlowyarnError, match="had no version at 2020-01-01"):
        check(bounded(path).timestamp_as_of("2020-01-01"), 0)
    with pytest.raises(FlowyarnError, match="opening the Delta table"):
        check(bounded(path).version_as_of(9), 0)
    tables.execute_sql(
        f"CREATE TABLE given (id BIGINT) WITH ('connector' = 'delta', 'table-path' = '{path}')"
    )
    assert rows_of(tables, "SELECT id FROM given /*+ OPTIONS('versionAsOf' = '0') */") == [[0]]


@pytest.mark.slow
def test_streaming_read_fails_on_deletes_and_updates_unless_set_to_ignore_them(
    tmp_path: Path,
) -> None:
    path = str(tmp_path)
    write_deltalake(path, pa.table({"id": [1, 2]}))
    write_deltalake(path, pa.table({"id": [3]}), mode="append")
    DeltaTable(path).delete("id = 3")  # removes a whole file
    DeltaTable(path).optimize.compact()  # does not change any rows
    DeltaTable(path).delete("id = 1")  # removes part of a file
    write_deltalake(path, pa.table({"id": [4]}), mode="append")

    def read(change: Callable[[Any], Any], *expected: int) -> None:
        source = DeltaSource.for_continuous_row_data(path).starting_version(0)
        check_source(change(source).build(), [Row(id=number) for number in expected])

    with pytest.raises(FlowyarnError, match="version 2 .* deletes rows"):
        read(lambda source: source)
    with pytest.raises(FlowyarnError, match="version 3 .* changes rows"):
        read(lambda source: source.ignore_deletes(True))
    read(lambda source: source.ignore_changes(True), 1, 2, 3, 2, 4)


def test_streaming_read_fails_when_its_starting_version_was_removed_from_the_log(
    tmp_path: Path,
) -> None:
    path = str(tmp_path)
    for number in range(3):
        write_deltalake(path, pa.table({"id": [number]}), mode="append")
    DeltaTable(path).create_checkpoint()
    (tmp_path / "_delta_log" / f"{1:020}.json").unlink()
    source = DeltaSource.for_continuous_row_data(path).starting_version(1).build()
    with pytest.raises(FlowyarnError, match="version 1 .* is no longer available"):
        check_source(source, [])


@pytest.mark.parametrize(
    ("columns", "keys", "options", "values", "message"),
    [
        ("id INT", "", "'mode' = 'both'", "1", "mode must be one of batch, streaming"),
        ("id INT", "", "'startingVersion' = '1'", "1", "no effect without 'mode' = 'streaming'"),
        ("id INT", "", "'timestampAsOf' = 'now'", "1", "'now' is not a valid timestamp"),
        ("id INT, x BYTES", "x", "", "1, x'00'", "cannot partition a Delta table by 'x'"),
        ("id INT", "id", "", "1", "at least one non-partition column"),
        ("id TIME", "", "", "TIME '10:00:00'", r"'id' has type TIME\(0\), which Delta"),
    ],
)
def test_invalid_table_definitions_are_rejected(
    columns: str,
    keys: str,
    options: str,
    values: str,
    message: str,
    tables: TableEnvironment,
    tmp_path: Path,
) -> None:
    parted = f"PARTITIONED BY ({keys})" if keys else ""
    extra_options = "".join([f", {options}"] if options else [])
    with pytest.raises(FlowyarnError, match=message):
        tables.execute_sql(
            f"CREATE TABLE given ({columns}) {parted} "
            f"WITH ('connector' = 'delta', 'table-path' = '{tmp_path / 'x'}'{extra_options})"
        )
        tables.execute_sql(f"INSERT INTO given VALUES ({values})").wait()


def test_rows_that_violate_table_schema_are_reported(tmp_path: Path) -> None:
    path = str(tmp_path)
    schema = pa.schema([pa.field("id", pa.int32(), nullable=False), ("name", pa.string())])
    DeltaTable.create(path, schema)

    def write(kind: Any, value: Any) -> None:
        env = StreamExecutionEnvironment.get_execution_environment()
        names = [f"{name}" for name in ("id", "name")]
        rows = env.from_collection([(value, "x")], Types.ROW_NAMED(names, [kind, Types.STRING()]))
        rows.sink_to(DeltaSink(path, FIELDS))
        env.execute()

    with pytest.raises(FlowyarnError, match="1099511627776 in id does not fit"):
        write(Types.LONG(), 2**40)
    with pytest.raises(FlowyarnError, match="no value for id, which the Delta table"):
        write(Types.LONG(), None)


def test_sink_rejects_table_with_constraints(tmp_path: Path) -> None:
    path = str(tmp_path)
    write_deltalake(path, pa.table({"id": [1], "name": ["x"]}))
    DeltaTable(path).alter.add_constraint({"small": "id < 9"})
    env = StreamExecutionEnvironment.get_execution_environment()
    row_type = Types.ROW_NAMED(["id", "name"], [Types.LONG(), Types.STRING()])
    rows = env.from_collection([(1, "x")], row_type)
    rows.sink_to(DeltaSink(path, FIELDS))
    with pytest.raises(FlowyarnError, match="has delta.constraints.small"):
        env.execute()


@pytest.mark.parametrize("name", ["my table", "link"])
def test_expired_transaction_ids_cause_no_duplicates(tmp_path: Path, name: str) -> None:
    """Delta can be configured to expire the transaction IDs that track committed checkpoints."""
    (tmp_path / "my table/sink").mkdir(parents=True)
    (tmp_path / "link").symlink_to("my table")
    path = str(tmp_path / name)
    files = [DataFile("sink", 1, f"{path}/sink/1.parquet", 1)]
    Path(files[0].path).touch()
    retention = {"delta.setTransactionRetentionDuration": "interval 0 days"}
    write_deltalake(path, pa.table({"id": [1]}), configuration=retention)
    assert not DeltaCommitter(path, DeltaTable(path)).commit(files)
    old = CommitProperties(app_transactions=[Transaction("sink", 1, 1)])
    write_deltalake(path, pa.table({"id": [2]}), mode="append", commit_properties=old)
    assert DeltaTable(path).transaction_version("sink") is None
    assert not DeltaCommitter(path, DeltaTable(path)).commit(files)
    assert DeltaTable(path).version() == 2


def test_repeated_commit_adds_no_duplicates_after_delta_log_cleanup(tmp_path: Path) -> None:
    """A commit is repeated after all expired versions have been removed."""
    path = str(tmp_path)
    short = {"delta.checkpointInterval": "3", "delta.logRetentionDuration": "interval 0 seconds"}
    write_deltalake(path, pa.table({"id": [0]}), configuration=short)
    quiet, busy = [DeltaCommitter(path, DeltaTable(path)) for _ in range(2)]
    files = [DataFile("quiet", number, f"{path}/quiet{number}.parquet", 1) for number in (1, 2)]
    assert not quiet.commit(files[:1])
    for number in range(1, 9):
        assert not busy.commit([DataFile("busy", number, f"{path}/{number}.parquet", 1)])
    assert not (tmp_path / "_delta_log" / f"{3:020}.json").exists()
    assert not DeltaCommitter(path, DeltaTable(path)).commit(files[:1])
    assert not quiet.commit(files)  # the last version that it read was also removed
    assert len(DeltaTable(path).file_uris()) == 1 + 8 + 2


def inline_vector(rows: list[int]) -> dict[str, Any]:
    """Return an inline Delta deletion vector, which is a Z85-encoded Roaring bitmap."""
    head = struct.pack("<iqiIIHHI", 1681511377, 1, 0, 12346, 1, 0, len(rows) - 1, 16)
    data = head + struct.pack(f"<{len(rows)}H", *rows)
    digits = string.digits + string.ascii_letters + ".-:+=^!/*?&<>()[]{}@%$#"
    words = struct.iter_unpack(">I", data + bytes(-len(data) % 4))
    text = "".join([digits[word // 85**at % 85] for (word,) in words for at in range(4, -1, -1)])
    size = len(data)
    return {
        "storageType": "i",
        "pathOrInlineDv": text,
        "sizeInBytes": size,
        "cardinality": len(rows),
    }


@pytest.mark.slow
def test_source_reads_table_with_deletion_vectors_and_column_mapping(tmp_path: Path) -> None:
    """Databricks writes such tables by default. test_spark.py uses one written by Spark."""

    def field(number: int, name: str, kind: str) -> dict[str, Any]:
        names = {"delta.columnMapping.id": number, "delta.columnMapping.physicalName": f"c{number}"}
        return {"name": name, "type": kind, "nullable": True, "metadata": names}

    parquet.write_table(pa.table({"c1": range(100)}), tmp_path / "rows.parquet")
    features = ["deletionVectors", "columnMapping"]
    schema = {"type": "struct", "fields": [field(1, "id", "long"), field(2, "part", "string")]}
    protocol = {"minReaderVersion": 3, "minWriterVersion": 7}
    metadata = {
        "id": "t",
        "format": {"provider": "parquet", "options": {}},
        "schemaString": json.dumps(schema),
        "partitionColumns": ["part"],
        "configuration": {
            "delta.columnMapping.mode": "name",
            "delta.columnMapping.maxColumnId": "2",
        },
    }
    added = {
        "path": "rows.parquet",
        "partitionValues": {"c2": "a"},
        "size": (tmp_path / "rows.parquet").stat().st_size,
        "modificationTime": 1,
        "dataChange": True,
        "stats": json.dumps({"numRecords": 100}),
        "deletionVector": inline_vector([0, 3]),
    }
    actions = [
        {"protocol": {**protocol, "readerFeatures": features, "writerFeatures": features}},
        {"metaData": metadata},
        {"add": added},
    ]
    (tmp_path / "_delta_log").mkdir()
    (tmp_path / "_delta_log" / f"{0:020}.json").write_text("\n".join(map(json.dumps, actions)))
    env = StreamExecutionEnvironment.create_local_environment(1)
    source = DeltaSource.for_bounded_row_data(str(tmp_path)).build()
    with env.from_source(source, None, "rows").execute_and_collect() as rows:
        assert [tuple(row) for row in rows] == [
            (number, "a") for number in range(100) if number not in (0, 3)
        ]
    with pytest.raises(FlowyarnError, match="cannot be overwritten: it has deletion vectors"):
        committer = DeltaCommitter(str(tmp_path), DeltaTable(tmp_path))
        committer.commit([Replacement("sink", 1, "", 0, ("a",))])
