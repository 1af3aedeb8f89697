"""Tests of database and table names that a catalog does not list as the user spelled them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from hive import MetastoreServer
from services import service_directory

from flowyarn.errors import SqlError
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn.table.catalog_overlay import CatalogOverlay

pytestmark = [
    pytest.mark.integration,
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]


@pytest.fixture(params=["hive", "iceberg"])
def options(request: pytest.FixtureRequest, metastore: MetastoreServer) -> Iterator[dict[str, str]]:
    """The options of each type of catalog that uses a Metastore."""
    options = {"type": request.param, "hive-conf-dir": metastore.conf_dir}
    with service_directory() as warehouse:
        warehouse.chmod(0o777)  # the Metastore runs as another user
        if request.param == "iceberg":
            options |= {"catalog-type": "hive", "warehouse": f"file://{warehouse}"}
        yield options


def session(options: dict[str, str]) -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    properties = ", ".join([f"'{key}' = '{value}'" for key, value in options.items()])
    tables.execute_sql(f"CREATE CATALOG lake WITH ({properties})")
    tables.use_catalog("lake")
    return tables


def values(tables: TableEnvironment, statement: str) -> list[Any]:
    return sorted([row[0] for row in tables.execute_sql(statement).collect()])


def check_ddl_ignores_case(tables: TableEnvironment, name: str) -> None:
    """Create, rename and drop objects, with another spelling in each statement."""
    lower, upper = name.lower(), name.upper()
    tables.execute_sql(f"CREATE DATABASE {name}")
    tables.execute_sql(f"CREATE DATABASE IF NOT EXISTS {upper}")
    with pytest.raises(SqlError, match="already exists"):
        tables.execute_sql(f"CREATE DATABASE {upper}")
    assert [other for other in tables.list_databases() if other.lower() == lower] == [lower]

    tables.execute_sql(f"CREATE TABLE {upper}.Orders (id INT)")
    tables.execute_sql(f"CREATE TABLE IF NOT EXISTS {name}.ORDERS (other INT)")
    with pytest.raises(SqlError, match="already exists"):
        tables.execute_sql(f"CREATE TABLE {lower}.oRDERS (id INT)")
    tables.execute_sql(f"ALTER TABLE {name}.ORDERS RENAME TO {name}.Sales")
    assert values(tables, f"SHOW TABLES FROM {upper}") == ["sales"]
    assert values(tables, f"DESCRIBE {lower}.SALES") == ["id"]

    with pytest.raises(SqlError, match="sales"):
        tables.execute_sql(f"DROP DATABASE {upper}")
    tables.execute_sql(f"DROP TABLE {upper}.SALES")
    tables.execute_sql(f"DROP DATABASE {upper}")
    for spelling in (lower, name, upper):
        with pytest.raises(SqlError, match="does not exist"):
            tables.use_database(spelling)


def test_metastore_ddl_ignores_case(options: dict[str, str]) -> None:
    check_ddl_ignores_case(session(options), f"Shop{uuid4().hex}")


def test_metastore_ddl_ignores_case_in_read_only_mode(options: dict[str, str]) -> None:
    tables = session(options)
    backends = tables._catalogs.outside
    backend: Any = backends["lake"]
    backends["lake"] = CatalogOverlay("lake", backend)
    check_ddl_ignores_case(tables, f"Shop{uuid4().hex}")


def test_script_with_uppercase_names_can_run_again(options: dict[str, str]) -> None:
    database = f"Shop{uuid4().hex}"
    for number in range(2):
        tables = session(options)
        tables.execute_sql(f"CREATE DATABASE IF NOT EXISTS {database}")
        tables.execute_sql(f"USE {database}")
        tables.execute_sql("CREATE TABLE IF NOT EXISTS Orders (id INT)")
        tables.execute_sql(f"INSERT INTO Orders VALUES ({number})").wait()
    tables = session({**options, "default-database": database.upper()})
    assert values(tables, "SELECT id FROM ORDERS") == [0, 1]
    assert [name.lower() for name in tables.list_databases()].count(database.lower()) == 1


def test_jdbc_catalog_respects_case_and_finds_a_name_with_a_dot(tmp_path: Path) -> None:
    uri = f"jdbc:sqlite:{tmp_path}/catalog.db"
    options = {"type": "iceberg", "catalog-type": "jdbc", "uri": uri, "warehouse": str(tmp_path)}
    for number in range(2):
        tables = session(options)
        tables.execute_sql("CREATE DATABASE IF NOT EXISTS `shop.eu`")
        tables.execute_sql("CREATE TABLE IF NOT EXISTS `shop.eu`.Orders (id INT)")
        tables.execute_sql(f"INSERT INTO `shop.eu`.Orders VALUES ({number})").wait()
    assert values(tables, "SELECT id FROM `shop.eu`.Orders") == [0, 1]
    with pytest.raises(SqlError, match="does not exist"):
        tables.execute_sql("SELECT id FROM `shop.eu`.orders")
    for name in (" shop.eu", "shop.eu ", "SHOP.eu", "SHOP"):
        with pytest.raises(SqlError, match="does not exist"):
            tables.execute_sql(f"DROP DATABASE `{name}` CASCADE")
    assert values(tables, "SHOW TABLES FROM `shop.eu`") == ["Orders"]


def test_default_database_can_be_dropped(options: dict[str, str]) -> None:
    database, first = f"Shop{uuid4().hex}", session(options)
    first.execute_sql(f"CREATE DATABASE {database}")
    session({**options, "default-database": database}).execute_sql(f"DROP DATABASE {database}")
    assert database.lower() not in first.list_databases()
