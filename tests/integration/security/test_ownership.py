"""A job deletes only what it has created, and runs no code that other writers have stored."""

from __future__ import annotations

import json
import os
import stat
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from external_systems import execute, files_in, with_clause
from hive import MetastoreServer
from iceberg import catalog_in, new_catalog
from processes import await_condition
from pyarrow import parquet
from pyiceberg.catalog.sql import SqlCatalog
from services import Service

from flowyarn.common import Configuration
from flowyarn.connectors.files.compaction import RECORD_ENDING, finish_joined
from flowyarn.connectors.iceberg.catalog import CatalogLoader
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError, FlowyarnError, OutputError, SqlError
from flowyarn.table import TableEnvironment
from flowyarn_engine.checkpoint.files import LocalFiles
from flowyarn_engine.checkpoint.savepoint_directory import SavepointDirectory

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

ROW = pa.table({"id": [1]})
DAY_MS = 86_400_000


def ids(tables: TableEnvironment, table: str) -> list[int]:
    with tables.execute_sql(f"SELECT id FROM {table}").collect() as rows:
        return sorted(row[0] for row in rows)


# -------------------------------------------------------------------------------------- Iceberg


class Lake:
    """An Iceberg table created directly with pyiceberg, and a session that can write to it."""

    def __init__(self, directory: Path) -> None:
        loader = new_catalog(directory)
        self.catalog = SqlCatalog(
            "lake",
            uri=f"sqlite:///{directory}/catalog.db",
            warehouse=f"file://{directory}/warehouse",
        )
        self.table = self.catalog.create_table("sales.t", ROW.schema)
        options = with_clause({"type": "iceberg", **loader.options})
        self.tables = execute(f"CREATE CATALOG lake {options}", "USE lake.sales")

    def edit(self, properties: dict[str, str], age_ms: int = 0, **fields: Any) -> None:
        """Rewrite the metadata file, as any writer of the table can."""
        path = Path(self.table.metadata_location.removeprefix("file://"))
        metadata = json.loads(path.read_text())
        for entry in (*metadata["snapshots"], *metadata["snapshot-log"]):
            entry["timestamp-ms"] -= age_ms
        path.write_text(json.dumps({**metadata, **fields, "properties": properties}))

    def insert(self) -> None:
        self.tables.execute_sql("INSERT INTO t VALUES (2)")


@pytest.fixture
def lake(tmp_path: Path) -> Iterator[Lake]:
    lake = Lake(tmp_path)
    yield lake
    lake.catalog.engine.dispose()


@pytest.mark.parametrize(
    "properties, expires",
    [
        ({}, False),
        ({"flowyarn.expire-snapshots": "true"}, True),
        ({"history.expire.min-snapshots-to-keep": "1"}, True),
        ({"history.expire.max-snapshot-age-ms": "1", "flowyarn.expire-snapshots": "false"}, False),
    ],
)
@pytest.mark.slow
def test_iceberg_snapshots_expire_only_if_table_properties_enable_expiry(
    lake: Lake, properties: dict[str, str], expires: bool
) -> None:
    for _ in range(3):
        lake.table.append(ROW)
    lake.edit(properties, age_ms=30 * DAY_MS)
    lake.insert()
    assert len(lake.table.refresh().snapshots()) == (2 if expires else 4)


def test_iceberg_table_created_by_flowyarn_enables_snapshot_expiry(lake: Lake) -> None:
    lake.tables.execute_sql("CREATE TABLE own (id BIGINT)")
    assert lake.catalog.load_table("sales.own").properties["flowyarn.expire-snapshots"] == "true"


@pytest.mark.slow
def test_iceberg_deletes_no_file_outside_the_table(lake: Lake, tmp_path: Path) -> None:
    location, outside = Path(lake.table.location().removeprefix("file://")), tmp_path / "outside"
    outside.mkdir()
    lake.table.append(ROW)
    [data_file] = location.glob("data/*.parquet")
    (location / "data" / "link").symlink_to(outside)
    imported = [
        outside / "plain.parquet",
        location / "data" / "link" / "linked.parquet",
        location / "data" / os.path.relpath(outside / "dots.parquet", location / "data"),
    ]
    for path in imported:
        parquet.write_table(ROW, path)
    lake.table.add_files([f"file://{path}" for path in imported])
    lake.table.delete()
    lake.table.append(ROW)
    (outside / "00000-old.metadata.json").write_text("{}")
    before = files_in(outside)
    properties = {
        "flowyarn.expire-snapshots": "true",
        "write.metadata.delete-after-commit.enabled": "true",
        "write.metadata.previous-versions-max": "1",
    }
    log = [{"timestamp-ms": 1, "metadata-file": f"file://{outside}/00000-old.metadata.json"}]
    lake.edit(properties, age_ms=30 * DAY_MS, **{"metadata-log": log})
    lake.insert()
    assert not data_file.exists()
    assert files_in(outside) == before


@pytest.fixture
def canary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """The name of a class whose module must not be imported."""
    marker = tmp_path / "imported"
    (tmp_path / "canary_module.py").write_text(f"open({str(marker)!r}, 'w').close()")
    monkeypatch.syspath_prepend(tmp_path)
    yield "canary_module.Class"
    assert not marker.exists()


@pytest.mark.slow
def test_iceberg_properties_cannot_load_code(lake: Lake, canary: str) -> None:
    lake.table.append(ROW)
    lake.edit({"py-io-impl": canary})
    lake.insert()
    assert ids(lake.tables, "t") == [1, 2]


@pytest.mark.slow
def test_iceberg_table_with_a_custom_location_provider_can_be_read_but_not_written(
    lake: Lake, canary: str
) -> None:
    lake.table.append(ROW)
    lake.edit({"write.py-location-provider.impl": canary})
    assert ids(lake.tables, "t") == [1]
    for statement in ("INSERT INTO t VALUES (2)", "ALTER TABLE t ADD (name STRING)"):
        with pytest.raises(FlowyarnError, match="write.py-location-provider.impl"):
            lake.tables.execute_sql(statement)


def test_iceberg_hadoop_table_cannot_load_code(lake: Lake, canary: str, tmp_path: Path) -> None:
    lake.table.append(ROW)
    lake.edit({"py-io-impl": canary})
    metadata = Path(lake.table.metadata_location.removeprefix("file://"))
    metadata.with_name("version-hint.text").write_text(metadata.name)
    loader = CatalogLoader.hadoop("files", None, {"warehouse": str(metadata.parents[3])})
    assert loader.load_table(metadata.parents[2].name, "t").scan().to_arrow().num_rows == 1


def test_iceberg_rest_table_cannot_load_code(iceberg_rest: Service, canary: str) -> None:
    options = {"catalog-type": "rest", "uri": f"http://127.0.0.1:{iceberg_rest.port}"}
    catalog = CatalogLoader("lake", options).load()
    catalog.create_namespace("hostile")
    for name, key in (("io", "py-io-impl"), ("provider", "write.py-location-provider.impl")):
        catalog.create_table(("hostile", name), ROW.schema, properties={key: canary})
    tables = execute(f"CREATE CATALOG lake {with_clause({'type': 'iceberg', **options})}")
    tables.execute_sql("INSERT INTO lake.hostile.io VALUES (1)")
    assert ids(tables, "lake.hostile.io") == [1]
    with pytest.raises(FlowyarnError, match="write.py-location-provider.impl"):
        tables.execute_sql("INSERT INTO lake.hostile.provider VALUES (1)")


@pytest.mark.slow
def test_iceberg_properties_do_not_act_as_connector_options(lake: Lake) -> None:
    lake.table.append(ROW)
    lake.edit({"overwrite-enabled": "true"})
    lake.insert()
    assert ids(lake.tables, "t") == [1, 2]


# ---------------------------------------------------------------------------------------- Delta


@pytest.mark.slow
@pytest.mark.parametrize("asks", [False, True])
def test_delta_log_is_cleaned_up_only_if_a_table_property_enables_it(
    asks: bool, tmp_path: Path
) -> None:
    from deltalake import write_deltalake

    properties = {"delta.checkpointInterval": "2"}
    properties |= {"delta.enableExpiredLogCleanup": "true"} if asks else {}
    write_deltalake(tmp_path, ROW, configuration=properties)
    for _ in range(2):
        write_deltalake(tmp_path, ROW, mode="append")
    log = sorted((tmp_path / "_delta_log").glob("0*"))
    for path in log:
        os.utime(path, (0, time.time() - 90 * 86_400))
    options = with_clause({"connector": "delta", "table-path": tmp_path})
    execute(f"CREATE TABLE t (id BIGINT) {options}", "INSERT INTO t VALUES (2)")
    assert all(path.exists() for path in log) != asks


# ----------------------------------------------------------------------------------------- Hive


@pytest.fixture
def hive(metastore: MetastoreServer) -> TableEnvironment:
    """A session whose catalogs `hive` and `ice` share one Metastore."""
    options = {"hive-conf-dir": metastore.conf_dir}
    return execute(
        f"CREATE CATALOG hive {with_clause({'type': 'hive', **options})}",
        f"CREATE CATALOG ice {with_clause({'type': 'iceberg', **options})}",
    )


@pytest.mark.parametrize("catalog", ["hive", "ice"])
def test_drop_database_keeps_the_files_of_a_moved_table(
    catalog: str, hive: TableEnvironment, metastore: MetastoreServer, server_directory: Path
) -> None:
    staging, live = [
        metastore.new_database(server_directory / name) for name in ("staging", "live")
    ]
    hive.execute_sql(f"CREATE TABLE ice.{staging}.t (id BIGINT)")
    hive.execute_sql(f"INSERT INTO ice.{staging}.t VALUES (1)")
    hive.execute_sql(f"ALTER TABLE ice.{staging}.t RENAME TO ice.{live}.t")
    hive.execute_sql(f"DROP DATABASE {catalog}.{staging} CASCADE")
    assert ids(hive, f"ice.{live}.t") == [1]


def test_hive_table_does_not_adopt_the_files_of_a_renamed_table(
    hive: TableEnvironment, metastore: MetastoreServer, server_directory: Path
) -> None:
    database = metastore.new_database(server_directory)
    hive.execute_sql(f"CREATE TABLE ice.{database}.t (id BIGINT)")
    hive.execute_sql(f"INSERT INTO ice.{database}.t VALUES (1)")
    hive.execute_sql(f"ALTER TABLE ice.{database}.t RENAME TO ice.{database}.renamed")
    with pytest.raises(SqlError, match="contains files"):
        hive.execute_sql(f"CREATE TABLE hive.{database}.t (id BIGINT)")
    hive.execute_sql(f"CREATE TABLE hive.{database}.t (id BIGINT) WITH ('connector' = 'print')")
    hive.execute_sql(f"DROP TABLE hive.{database}.t")
    assert ids(hive, f"ice.{database}.renamed") == [1]


def test_metastore_table_cannot_make_the_kafka_client_run_a_command(
    hive: TableEnvironment, metastore: MetastoreServer, server_directory: Path
) -> None:
    database = metastore.new_database(server_directory)
    hive.execute_sql(f"CREATE TABLE hive.{database}.t (id BIGINT) WITH ('connector' = 'print')")
    table = metastore.client.table(database, "t")
    assert table is not None and table.parameters is not None
    table.parameters |= {
        "flink.connector": "kafka",
        "flink.properties.sasl.kerberos.kinit.cmd": "id",
    }
    metastore.client.alter_table(database, "t", table)
    with pytest.raises(SqlError, match="could run code"):
        hive.execute_sql(f"SELECT * FROM hive.{database}.t")


# ---------------------------------------------------------------------------------------- files


@pytest.mark.slow
def test_insert_overwrite_does_not_follow_a_symlink_out_of_the_table_directory(
    tmp_path: Path,
) -> None:
    for name in ("table", "other"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "rows.csv").write_text("1\n")
    (tmp_path / "table" / "link").symlink_to(tmp_path / "other")
    options = with_clause({"connector": "filesystem", "format": "csv", "path": tmp_path / "table"})
    execute(f"CREATE TABLE t (id BIGINT) {options}", "INSERT OVERWRITE t VALUES (2)")
    assert not (tmp_path / "table" / "rows.csv").exists()
    assert (tmp_path / "other" / "rows.csv").exists()


def test_forged_compaction_metadata_cannot_make_the_sink_delete_unrelated_files(
    tmp_path: Path,
) -> None:
    victim, joined = tmp_path / "victim", tmp_path / "out" / ".part.inprogress.sink.0"
    joined.parent.mkdir()
    for path in (victim, joined):
        path.write_text("rows")
    record = [str(joined.with_name("compacted-part")), [str(victim)]]
    Path(f"{joined}{RECORD_ENDING}").write_text(json.dumps(record))
    with pytest.raises(OutputError, match="did not write"):
        finish_joined(str(joined.parent), "sink")
    assert victim.exists()


def test_show_create_table_escapes_identifiers() -> None:
    columns = "`a`` INT, ``b` ROW<`c``d` INT>"
    tables = execute(f"CREATE TABLE `t``` ({columns}) WITH ('connector' = 'print')")
    [[statement]] = tables.execute_sql("SHOW CREATE TABLE `t```").collect()
    [[shown_statement]] = execute(statement).execute_sql("SHOW CREATE TABLE `t```").collect()
    assert shown_statement == statement
    assert columns in statement


# ---------------------------------------------------------------- checkpoints and catalog store


@pytest.fixture
def open_umask() -> Iterator[None]:
    previous = os.umask(0o022)
    yield
    os.umask(previous)


def modes(directory: Path) -> set[int]:
    return {stat.S_IMODE(path.stat().st_mode) for path in (directory, *directory.rglob("*"))}


def stop_with_savepoint(tmp_path: Path, **options: str) -> tuple[Path, Path]:
    """Run a job with keyed state, and return the directories of its checkpoints and savepoint."""
    values = {
        "execution.checkpointing.interval": "50 ms",
        "execution.checkpointing.dir": str(tmp_path / "checkpoints"),
        "execution.checkpointing.data-inline-threshold": "0",
        "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
    }
    env = StreamExecutionEnvironment.get_execution_environment(Configuration(values | options))
    env.set_parallelism(1)
    numbers = env.from_sequence(0, 1 << 60).map(lambda n: time.sleep(0.001) or n)
    numbers.key_by(lambda n: n % 3).reduce(max).filter(lambda _: False).print()
    job = env.execute_async()
    checkpoints = tmp_path / "checkpoints" / str(job.get_job_id())
    await_condition(lambda: any(checkpoints.glob("chk-*/_metadata")))
    savepoint = Path(job.trigger_savepoint(str(checkpoints)).result())
    job.cancel().result()
    await_condition(lambda: not any(checkpoints.glob("leader-*")))
    return checkpoints, savepoint


@pytest.mark.slow(except_for=["None-*-hashmap"])
@pytest.mark.usefixtures("open_umask")
@pytest.mark.parametrize("backend", ["hashmap", "rocksdb"])
@pytest.mark.parametrize("configured, expected", [(None, {0o700, 0o600}), ("750", {0o750, 0o640})])
def test_checkpoints_and_savepoints_are_private_by_default(
    backend: str, configured: str | None, expected: set[int], tmp_path: Path
) -> None:
    options = {"state.backend.type": backend}
    options["execution.checkpointing.incremental"] = str(backend == "rocksdb").lower()
    options |= {"execution.checkpointing.permissions": configured} if configured else {}
    checkpoints, savepoint = stop_with_savepoint(tmp_path, **options)
    assert modes(checkpoints) == modes(savepoint) == expected
    assert stat.S_IMODE(checkpoints.parent.stat().st_mode) == 0o755  # other users may share it


def test_checkpoint_and_savepoint_cleanup_keeps_unrelated_files_in_their_directories(
    tmp_path: Path,
) -> None:
    retention = {
        "execution.checkpointing.externalized-checkpoint-retention": "DELETE_ON_CANCELLATION"
    }
    checkpoints, savepoint = stop_with_savepoint(tmp_path, **retention)
    await_condition(lambda: list(checkpoints.iterdir()) == [savepoint])
    (savepoint / "notes.state").write_text("mine")
    SavepointDirectory(LocalFiles(), str(savepoint)).dispose()
    assert [path.name for path in savepoint.iterdir()] == ["notes.state"]


@pytest.mark.usefixtures("open_umask")
def test_catalog_store_writes_owner_only_files_inside_its_own_directory_by_default(
    tmp_path: Path,
) -> None:
    store = tmp_path / "store"
    store.mkdir()
    options = with_clause({"type": "iceberg", **catalog_in(store).options})
    tables = execute(
        "SET 'table.catalog-store.kind' = 'file'",
        f"SET 'table.catalog-store.file.path' = '{store}'",
        f"CREATE CATALOG private {options}",
        "SET 'table.catalog-store.file.permissions' = '640'",
        f"CREATE CATALOG shared {options}",
    )
    assert (modes(store / "private.yaml"), modes(store / "shared.yaml")) == ({0o600}, {0o640})
    with pytest.raises(ConfigurationError, match="used as a file name"):
        tables.execute_sql(f"CREATE CATALOG `../outside` {options}")
    assert list(tmp_path.iterdir()) == [store]
    assert "../outside" not in tables.list_catalogs()
