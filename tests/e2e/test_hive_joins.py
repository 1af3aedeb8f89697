"""Tests of batch joins over Hive tables on HDFS, in a per-job cluster with two TaskManagers."""

from __future__ import annotations

import pickle
import posixpath
from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import duckdb
import pytest
from hadoop import User
from hive import MetastoreServer, add_partition, register, storage
from processes import await_condition
from server_pool import ServerPool

from benchmarks.suites.tpch import data as tpch_data
from benchmarks.suites.tpch import reference as tpch_reference

_HIVE_TYPES = {"INTEGER": "int", "VARCHAR": "string"}

_PROGRAM = """
import pathlib, pickle, sys
from flowyarn.table import EnvironmentSettings, TableEnvironment

conf_dir, database, query = sys.argv[1:]
tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
tables.execute_sql(f"CREATE CATALOG hive WITH ('type' = 'hive', 'hive-conf-dir' = '{conf_dir}')")
tables.use_catalog("hive")
tables.use_database(database)
with tables.execute_sql(query).collect() as rows:
    pathlib.Path("rows.pickle").write_bytes(pickle.dumps(list(map(tuple, rows))))
"""

_TABLES = {
    "countries": "SELECT i::INT AS id, 'country ' || i AS name FROM range(7) t(i)",
    "buyers": "SELECT i AS id, (i % 7)::INT AS country, i % 5 AS tier FROM range(3000) t(i)",
    "purchases": """
        SELECT i AS id, i * 7 % 3100 AS buyer, DATE '2025-01-01' + (i % 365)::INT AS placed
        FROM range(30000) t(i)""",
    "positions": """
        SELECT i * 11 % 30000 AS purchase, (i % 9973 * 0.01)::DECIMAL(15, 2) AS price,
            (i % 9 * 0.01)::DECIMAL(15, 2) AS rebate, ['air', 'rail', 'sea'][i % 7 % 3 + 1] AS route
        FROM range(120000) t(i)""",
}

# No condition connects the first two tables, so the query needs join reordering.
_REVENUE_BY_COUNTRY = """
SELECT c.name, SUM(i.price * (1 - i.rebate)) AS revenue, COUNT(*) AS position_count
FROM positions i, countries c, purchases p, buyers b
WHERE i.purchase = p.id AND p.buyer = b.id AND b.country = c.id
    AND i.route <> 'sea' AND b.tier < 3 AND p.placed >= DATE '2025-04-01'
GROUP BY c.name
ORDER BY revenue DESC, c.name
LIMIT 5"""


class _Warehouse:
    """A Hive database whose external tables are stored on HDFS."""

    def __init__(self, user: User, metastore: MetastoreServer, directory: Path) -> None:
        self._user = user
        self._metastore = metastore
        self._database = metastore.new_database(directory)
        self._url = user.new_url()

    def add_table(self, name: str, file: Path) -> None:
        """Create a table that consists of one Parquet file."""
        register(self._metastore.client, self._database, name, self._uploaded(name, file))

    def add_partitioned_table(self, name: str, key: str, files: Mapping[str, Path]) -> None:
        """Create a table with one Parquet file for each value of the partition key."""
        client, columns = self._metastore.client, _hive_columns(next(iter(files.values())))
        root = storage("parquet", f"{self._url}/{name}", columns)
        partitions = {
            value: self._uploaded(f"{name}/{key}={value}", file) for value, file in files.items()
        }
        register(client, self._database, name, root, [(key, "string")])
        for value, partition in partitions.items():
            add_partition(client, self._database, name, [value], partition)

    def _uploaded(self, directory: str, file: Path) -> Any:
        """Copy a file to HDFS and return the storage descriptor of its directory."""
        url, files = f"{self._url}/{directory}", self._user.hadoop.filesystem
        files.makedirs(urlsplit(url).path, exist_ok=True)
        files.pipe_file(posixpath.join(urlsplit(url).path, file.name), file.read_bytes())
        return storage("parquet", url, _hive_columns(file))

    def rows(self, query: str, task_manager_mib: int) -> list[tuple[Any, ...]]:
        """Run a query on two TaskManagers with one slot each."""
        user, hadoop = self._user, self._user.hadoop
        (user.work / "query.py").write_text(_PROGRAM)
        earlier_containers = {container["id"] for container in hadoop.containers()}
        containers: set[str] = set()
        sizes = ("-yjm", 768, "-ytm", task_manager_mib, "-ys", 1, "-p", 2)
        program = ("query.py", self._metastore.conf_dir, self._database, query)
        with user.start("flow", "run", "-m", "yarn-cluster", *sizes, *program) as client:

            def has_exited() -> bool:
                containers.update(container["id"] for container in hadoop.containers())
                return client.poll() is not None

            try:
                await_condition(has_exited, 600, pause_s=0.5)
            finally:
                client.kill()
            assert client.returncode == 0, client.communicate()
        assert len(containers - earlier_containers) >= 3, "a JobManager and two TaskManagers"
        rows: list[tuple[Any, ...]] = pickle.loads((user.work / "rows.pickle").read_bytes())
        return rows


def _hive_columns(file: Path) -> list[tuple[str, str]]:
    table = duckdb.connect().read_parquet(str(file))
    types = [_HIVE_TYPES.get(name, name.lower()) for name in map(str, table.types)]
    return list(zip(table.columns, types, strict=True))


@pytest.fixture
def metastore(server_pool: ServerPool) -> MetastoreServer:
    """A Hive Metastore that the tests of this module share."""
    return server_pool.get("metastore", lambda: MetastoreServer.running("hive-metastore"))


@pytest.fixture
def warehouse(user: User, metastore: MetastoreServer) -> _Warehouse:
    """An empty database."""
    return _Warehouse(user, metastore, metastore.directory / "data" / "warehouse")


@pytest.mark.extended
def test_join_of_hive_tables_on_two_task_managers_matches_duckdb(
    warehouse: _Warehouse, tmp_path: Path
) -> None:
    reference = duckdb.connect()
    for name, query in _TABLES.items():
        reference.sql(query).create(name)
    for name in ("countries", "buyers", "purchases"):
        reference.table(name).write_parquet(str(tmp_path / f"{name}.parquet"))
        warehouse.add_table(name, tmp_path / f"{name}.parquet")
    routes = {route: tmp_path / f"{route}.parquet" for route in ("air", "rail", "sea")}
    for route, file in routes.items():
        partition = reference.sql(f"SELECT * EXCLUDE route FROM positions WHERE route = '{route}'")
        partition.write_parquet(str(file))
    warehouse.add_partitioned_table("positions", "route", routes)

    expected = reference.sql(_REVENUE_BY_COUNTRY).fetchall()
    assert len(expected) == 5
    assert warehouse.rows(_REVENUE_BY_COUNTRY, task_manager_mib=768) == expected


@pytest.mark.extended
def test_tpch_q5_on_two_task_managers_matches_duckdb(warehouse: _Warehouse) -> None:
    """The query joins six tables at scale 1, in TaskManagers of the default size."""
    data = tpch_data.dataset(1)
    for name, file in data.tables("q5").items():
        warehouse.add_table(name, file)

    rows = warehouse.rows(data.flink_text("q5"), task_manager_mib=1728)
    assert tpch_reference.answer(data, "q5").difference(rows) is None
