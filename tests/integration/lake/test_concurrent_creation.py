"""Tests of clients that concurrently create the same Iceberg or Hive table, database or catalog."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from operator import methodcaller
from pathlib import Path
from uuid import uuid4

import pytest
from hive import MetastoreServer
from races import all_at_once, race
from services import service_directory

from flowyarn.connectors.cdc.pipeline.events import Column, Target
from flowyarn.connectors.cdc.pipeline.iceberg import schemas
from flowyarn.connectors.cdc.pipeline.iceberg.steps import Lake
from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.definitions import create_missing
from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.metastore import creation, locks
from flowyarn.hadoop.metastore.locks import TableLockedError
from flowyarn.table import (
    DataTypes,
    EnvironmentSettings,
    Schema,
    SqlDialect,
    TableDescriptor,
    TableEnvironment,
)

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

CLIENTS = range(4)
ROUNDS = range(3)
#: Runs a test for each catalog type.
each_catalog = pytest.mark.parametrize(
    "catalog",
    [
        "hadoop",
        "jdbc",
        pytest.param("hive", marks=pytest.mark.extended),
        pytest.param("rest", marks=pytest.mark.extended),
    ],
    indirect=True,
)


@pytest.fixture
def catalog(request: pytest.FixtureRequest) -> Iterator[CatalogLoader]:
    with service_directory() as warehouse:
        warehouse.chmod(0o777)  # the Metastore runs as another user
        options = {"warehouse": f"file://{warehouse}"}
        if request.param == "hive":
            options["hive-conf-dir"] = request.getfixturevalue("metastore").conf_dir
        elif request.param == "rest":
            options = {"uri": f"http://127.0.0.1:{request.getfixturevalue('iceberg_rest').port}"}
        elif request.param == "jdbc":
            options["uri"] = f"jdbc:sqlite:{warehouse}/catalog.db"
        yield CatalogLoader("lake", {"catalog-type": request.param, **options})


def new_name() -> str:
    return f"d{uuid4().hex}"


def sessions(options: dict[str, str]) -> list[TableEnvironment]:
    """Return one session per client, whose current catalog has these options."""
    properties = ", ".join([f"'{key}' = '{value}'" for key, value in options.items()])
    environments = [TableEnvironment.create(EnvironmentSettings.in_batch_mode()) for _ in CLIENTS]
    for tables in environments:
        tables.execute_sql(f"CREATE CATALOG lake WITH ({properties})")
        tables.use_catalog("lake")
    return environments


def test_clients_open_a_new_jdbc_catalog(tmp_path: Path) -> None:
    for number in range(10):
        uri = f"jdbc:sqlite:{tmp_path}/{number}.db"
        options = {"catalog-type": "jdbc", "uri": uri, "warehouse": str(tmp_path)}
        loaders = [CatalogLoader("lake", options) for _ in CLIENTS]
        namespaces = all_at_once(lambda loader: loader.load().list_namespaces(), loaders)
        assert namespaces == [[] for _ in CLIENTS]


@each_catalog
def test_pipeline_writers_create_tables_in_a_new_database(catalog: CatalogLoader) -> None:
    lake, columns = Lake(catalog), (Column("id", "id", DataTypes.BIGINT()),)
    connections = [catalog.load() for _ in CLIENTS]

    def create(database: str, client: int) -> None:
        target = Target(f"{database}.t{client}", columns, ("id",), "lineage")
        schemas.create(connections[client], lake, target)

    for _ in range(10):
        database = new_name()
        all_at_once(partial(create, database), CLIENTS)
        for client in CLIENTS:
            TableLoader(catalog, database, f"t{client}").load()


def test_metastore_retains_the_directory_of_a_new_database(metastore: MetastoreServer) -> None:
    loader = CatalogLoader.hive("lake", None, {"hive-conf-dir": metastore.conf_dir})
    connections = [loader.load() for _ in CLIENTS]
    for _ in ROUNDS:
        database = new_name()
        calls = race(methodcaller("create_namespace", database), connections)
        assert [call.exception() for call in calls].count(None) == 1
        location = connections[0].load_namespace_properties(database)["location"]
        assert Path(location.removeprefix("file:")).is_dir()


@each_catalog
def test_jobs_create_a_missing_table_on_first_use(catalog: CatalogLoader) -> None:
    schema = Schema.new_builder().column("id", DataTypes.BIGINT()).build()
    descriptor = TableDescriptor.for_connector("iceberg").schema(schema).build()

    def use(loader: TableLoader) -> object:
        create_missing(loader, descriptor)
        return loader.load().metadata.table_uuid

    for _ in ROUNDS:
        database = new_name()
        loaders = [TableLoader(catalog, database, "t") for _ in CLIENTS]
        assert len(set(all_at_once(use, loaders))) == 1


@each_catalog
def test_create_succeeds_for_one_session_and_if_not_exists_for_all(catalog: CatalogLoader) -> None:
    environments = sessions({"type": "iceberg", **catalog.options})
    for _ in ROUNDS:
        create_concurrently(environments, new_name())


@pytest.mark.parametrize("dialect", [SqlDialect.DEFAULT, SqlDialect.HIVE])
def test_hive_create_succeeds_for_one_session_and_if_not_exists_for_all(
    metastore: MetastoreServer, dialect: SqlDialect
) -> None:
    environments = sessions({"type": "hive", "hive-conf-dir": metastore.conf_dir})
    for tables in environments:
        tables.get_config().set_sql_dialect(dialect)
    for _ in ROUNDS:
        database = new_name()
        create_concurrently(environments, database)
        directory = Path(metastore.client.database(database).location.removeprefix("file:"))
        assert sorted([path.name for path in directory.iterdir()]) == ["exclusive", "shared"]


def test_hive_creation_proceeds_if_the_metastore_rejects_locks(
    metastore: MetastoreServer, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(creation, "_CREATIONS", "too_long" * 50)
    tables, database = (
        sessions({"type": "hive", "hive-conf-dir": metastore.conf_dir})[0],
        new_name(),
    )
    tables.execute_sql(f"CREATE DATABASE {database}")
    assert database in metastore.client.databases()
    assert "Creating without a Metastore lock" in caplog.text


def test_hive_creation_fails_while_another_client_holds_the_lock(
    metastore: MetastoreServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(locks, "_WAIT_MAX_S", 0.2)
    tables = sessions({"type": "hive", "hive-conf-dir": metastore.conf_dir})[0]
    database = new_name()
    statement = f"CREATE DATABASE IF NOT EXISTS {database}"
    with (
        creation._locked(metastore.client, database.upper()),
        pytest.raises(TableLockedError, match=f"another client .* {database}"),
    ):
        tables.execute_sql(statement)
    assert database not in metastore.client.databases()
    tables.execute_sql(statement)
    assert database in metastore.client.databases()


def test_sessions_add_the_same_hive_partition(metastore: MetastoreServer) -> None:
    environments = sessions({"type": "hive", "hive-conf-dir": metastore.conf_dir})
    for tables in environments:
        tables.get_config().set_sql_dialect(SqlDialect.HIVE)
    database = new_name()
    environments[0].execute_sql(f"CREATE DATABASE {database}")
    environments[0].execute_sql(f"CREATE TABLE {database}.t (id INT) PARTITIONED BY (n INT)")
    for number in range(10):
        statement = f"ALTER TABLE {database}.t ADD IF NOT EXISTS PARTITION (n = {number})"
        all_at_once(methodcaller("execute_sql", statement), environments)
    directory = Path(metastore.client.database(database).location.removeprefix("file:")) / "t"
    assert sorted([path.name for path in directory.iterdir()]) == [f"n={n}" for n in range(10)]


def create_concurrently(environments: list[TableEnvironment], database: str) -> None:
    """Create a database and the tables `shared` and `exclusive` in all sessions."""
    for statement in (
        f"CREATE DATABASE IF NOT EXISTS {database}",
        f"CREATE TABLE IF NOT EXISTS {database}.shared (id INT)",
    ):
        all_at_once(methodcaller("execute_sql", statement), environments)
    create = methodcaller("execute_sql", f"CREATE TABLE {database}.exclusive (id INT)")
    errors = [error for call in race(create, environments) if (error := call.exception())]
    assert [isinstance(error, FlowyarnError) for error in errors] == [True] * (len(CLIENTS) - 1)
