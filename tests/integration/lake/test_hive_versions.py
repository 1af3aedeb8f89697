"""Tests of differences between Hive Metastore 2.3, 3.1 and 4.0, with and without Kerberos."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from hive import MetastoreServer, running_metastore
from iceberg import SCHEMA, commit_at_once, ids
from ports import free_port
from processes import await_condition
from races import all_at_once
from services import service_directory

from flowyarn.connectors.iceberg.catalog import CatalogLoader, TableLoader
from flowyarn.connectors.iceberg.committer import IcebergCommitter
from flowyarn.connectors.iceberg.definitions import ensure_database
from flowyarn.errors import AuthenticationError, ClusterUnreachableError, FlowyarnError
from flowyarn.hadoop.metastore import locks
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
from flowyarn.hadoop.metastore.locks import TableLock, TableLockedError
from flowyarn.hadoop.metastore.tokens import new_token
from flowyarn.hadoop.security.gssapi import Keytab
from flowyarn.hadoop.security.tokens import FILE_VARIABLE, Credentials, Token
from flowyarn.table import EnvironmentSettings, TableEnvironment
from flowyarn_engine.entrypoint.yarn.metastore_token import keep_metastore_token

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,  # in CI, other test modules cover 3.1.3, with and without Kerberos
    pytest.mark.filterwarnings("ignore::DeprecationWarning:pyiceberg"),
]

VERSIONS = ("2.3.9", "3.1.3", "4.0.1")
#: Lifetime of a token that is not renewed, in seconds.
TOKEN_S = 8
SERVERS = [
    pytest.param(
        (version, has_kerberos),
        id=f"{version}-{'kerberos' if has_kerberos else 'plain'}",
    )
    for version in VERSIONS
    for has_kerberos in (False, True)
]
ASKING = """
from flowyarn.hadoop.metastore.client import Metastore, MetastoreSettings
Metastore(MetastoreSettings.of()).databases()
"""


@pytest.fixture(scope="module", params=SERVERS)
def server(request: pytest.FixtureRequest) -> Iterator[MetastoreServer]:
    """Yield a running Metastore. If it uses Kerberos, obtain a ticket for this process."""
    version, has_kerberos = request.param
    settings = {"HIVE_VERSION": version, "HIVE_TOKEN_SECONDS": str(TOKEN_S)}
    with (
        running_metastore(has_kerberos, **settings) as server,
        pytest.MonkeyPatch.context() as patch,
    ):
        if has_kerberos:
            patch.setenv("KRB5_CONFIG", str(server.realm / "krb5.conf"))
            patch.setenv("KRB5CCNAME", f"FILE:{server.directory}/tickets")
            subprocess.run(["kinit", "-kt", str(server.realm / "flow.keytab"), "flow"], check=True)
        yield server


@pytest.fixture
def directory() -> Iterator[Path]:
    """Yield a directory for tables in which the server can create subdirectories."""
    with service_directory() as path:
        path.chmod(0o777)
        yield path


def session(server: MetastoreServer) -> TableEnvironment:
    """Return a table environment with the current catalog `hive` and Iceberg catalog `lake`."""
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    for name, kind in (("lake", "iceberg"), ("hive", "hive")):
        place = f"'hive-conf-dir' = '{server.conf_dir}'"
        tables.execute_sql(f"CREATE CATALOG {name} WITH ('type' = '{kind}', {place})")
    tables.use_catalog("hive")
    return tables


def rows(tables: TableEnvironment, query: str) -> list[tuple[Any, ...]]:
    with tables.execute_sql(query).collect() as result:
        return sorted([tuple(row) for row in result], key=repr)


def test_metastore_listens_on_loopback_only(server: MetastoreServer) -> None:
    assert server.hosts == {"127.0.0.1"}


def test_iceberg_clients_create_a_database_at_once(server: MetastoreServer) -> None:
    loader = CatalogLoader.hive("lake", None, {"hive-conf-dir": server.conf_dir})
    all_at_once(
        lambda catalog: ensure_database(catalog, "raced"), [loader.load() for _ in range(3)]
    )
    assert Path(server.client.database("raced").location.removeprefix("file:")).is_dir()


def test_query_filter_prunes_partitions_written_by_insert_statements(
    server: MetastoreServer, directory: Path
) -> None:
    database, tables = server.new_database(directory), session(server)
    tables.use_database(database)
    tables.execute_sql(
        "CREATE TABLE t (id INT, k STRING, n INT, d DATE) PARTITIONED BY (k, n, d) "
        "WITH ('connector' = 'hive')"
    )
    values = [f"({n}, 'k{n}', {n}, DATE '2026-01-{n:02}')" for n in (2, 9, 10)]
    values += ["(0, NULL, NULL, NULL)", "(1, '10:00 ü/%', 1, DATE '2026-01-01')"]
    for _ in range(2):  # all partitions already exist in the second iteration
        tables.execute_sql(f"INSERT INTO t VALUES {', '.join(values)}").wait()
    assert len(server.client.partitions(database, "t")) == 5
    assert rows(tables, "SELECT k FROM t WHERE n = 1") == [("10:00 ü/%",)] * 2
    assert rows(tables, "SELECT id FROM t WHERE n IS NULL") == [(0,), (0,)]
    # Corrupt this partition so that any query that reads it fails.
    for file in (directory / "t" / "k=k2").rglob("part-*"):
        file.write_text("no Parquet")
    with pytest.raises(FlowyarnError, match="cannot be read as Parquet"):
        rows(tables, "SELECT id FROM t")
    for condition in (
        "k IN ('k9', 'k10')",
        "n > 2",
        "n <> 2 AND n <> 1",
        "d >= DATE '2026-01-09'",
        "n = 9 OR d = DATE '2026-01-10'",
    ):
        actual = rows(tables, f"SELECT id FROM t WHERE {condition}")
        assert actual == [(10,), (10,), (9,), (9,)], condition


def test_tables_are_created_altered_and_dropped(server: MetastoreServer, directory: Path) -> None:
    tables = session(server)
    run = tables.execute_sql
    run(f"CREATE DATABASE made WITH ('hive.database.location-uri' = 'file:{directory}')")
    run("USE made")
    run("CREATE TABLE own (id INT) WITH ('connector' = 'hive', 'format' = 'orc')")
    run(f"CREATE TABLE lent (id INT) WITH ('connector' = 'hive', 'path' = 'file:{directory}/x')")
    with pytest.raises(FlowyarnError, match="already"):
        run("CREATE TABLE own (id INT) WITH ('connector' = 'hive')")
    for name in ("own", "lent"):
        run(f"INSERT INTO {name} VALUES (1)").wait()
        run(f"ALTER TABLE {name} ADD note STRING")
        run(f"ALTER TABLE {name} RENAME TO {name}2")
        run(f"INSERT INTO {name}2 VALUES (2, 'b')").wait()
        assert rows(session(server), f"SELECT * FROM made.{name}2") == [(1, None), (2, "b")]
    assert tables.list_tables() == ["lent2", "own2"]
    run("DROP TABLE own2")
    run("DROP TABLE lent2")
    assert [path.name for path in directory.iterdir()] == ["x"], (
        "only files under an explicit 'path' should remain"
    )
    run("CREATE TABLE last (id INT) WITH ('connector' = 'hive')")
    run("USE `default`")
    run("DROP DATABASE made CASCADE")
    assert "made" not in server.client.databases()


def test_hive_dialect_changes_databases_tables_and_partitions(
    request: pytest.FixtureRequest, server: MetastoreServer, directory: Path
) -> None:
    tables = session(server)
    for statement in (
        "SET table.sql-dialect=hive",
        f"CREATE DATABASE dialect LOCATION 'file:{directory}'",
        "ALTER DATABASE dialect SET DBPROPERTIES ('a'='b')",
        "USE dialect",
        "CREATE TABLE t (a ARRAY<INT>) PARTITIONED BY (k STRING, n INT) "
        "ROW FORMAT DELIMITED COLLECTION ITEMS TERMINATED BY ','",
        "ALTER TABLE t ADD PARTITION (k='a', n=1) PARTITION (k='b', n=1) PARTITION (k='c', n=2)",
        "ALTER TABLE t ADD COLUMNS (b INT) CASCADE",
        "ALTER TABLE t PARTITION (k='c', n=2) RENAME TO PARTITION (k='d', n=2)",
        "ALTER TABLE t PARTITION (k='d', n=2) SET SERDEPROPERTIES ('x'='y')",
        "ALTER TABLE t DROP PARTITION (n=1) PURGE",
        "INSERT INTO t PARTITION (k='e', n) SELECT array(1, 2), 3, 4",
    ):
        tables.execute_sql(statement).wait()
    assert rows(tables, "SHOW PARTITIONS t") == [("k=d/n=2",), ("k=e/n=4",)]
    assert rows(tables, "SELECT * FROM t") == [([1, 2], 3, "e", 4)]
    assert rows(tables, "DESCRIBE DATABASE dialect")[0][-1] == "{a=b}"
    key = "colelction.delim" if "2.3.9" in request.node.name else "collection.delim"
    assert ("", key, ",") in rows(tables, "DESCRIBE FORMATTED t")
    tables.execute_sql("DROP TABLE t PURGE")
    assert tables.list_tables() == []


def test_non_hive_table_definitions_are_stored_in_metastore(
    server: MetastoreServer, directory: Path
) -> None:
    database, tables = server.new_database(directory), session(server)
    tables.use_database(database)
    tables.execute_sql(
        "CREATE TABLE t (id INT, twice AS id * 2) "
        f"WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{directory}/lines')"
    )
    tables.execute_sql("ALTER TABLE t SET ('csv.field-delimiter' = ';')")
    tables.execute_sql("ALTER TABLE t RENAME TO u")
    tables.execute_sql("INSERT INTO u VALUES (1), (2)").wait()
    assert rows(session(server), f"SELECT * FROM {database}.u") == [(1, 2), (2, 4)]
    created = server.client.table(database, "u")
    assert created is not None and (created.parameters or {})["flink.csv.field-delimiter"] == ";"
    tables.execute_sql("DROP TABLE u")
    assert server.client.tables(database) == []


def test_iceberg_tables_are_created_altered_and_dropped(
    server: MetastoreServer, directory: Path
) -> None:
    database, tables = server.new_database(directory), session(server)
    run = tables.execute_sql
    run(f"CREATE TABLE {database}.plain (id INT) WITH ('connector' = 'hive')")
    run(f"USE lake.{database}")
    run("CREATE TABLE t (id BIGINT, old STRING, k INT) PARTITIONED BY (k)")
    run("INSERT INTO t VALUES (1, 'x', 1)").wait()
    run("ALTER TABLE t ADD more DOUBLE")
    # Native Hive tables do not support this because Hive identifies columns by position.
    run("ALTER TABLE t DROP old")
    existing = server.client.table(database, "t")
    assert existing is not None and existing.storage is not None
    assert [column.name for column in existing.storage.columns or ()] == ["id", "k", "more"]
    run("ALTER TABLE t RENAME TO u")
    run("INSERT INTO u VALUES (2, 2, 0.5)").wait()
    assert tables.list_tables() == ["u"]
    assert rows(tables, f"SELECT * FROM hive.{database}.u") == [(1, 1, None), (2, 2, 0.5)]
    run("DROP TABLE u")
    assert server.client.tables(database) == ["plain"]
    assert len([*directory.rglob("*.parquet")]) == 2


def test_concurrent_iceberg_committers_commit_each_file_once(
    server: MetastoreServer, directory: Path
) -> None:
    catalog = CatalogLoader("lake", {"hive-conf-dir": server.conf_dir})
    loader = TableLoader(catalog, server.new_database(directory), "orders")
    catalog.load().create_table((loader.database, loader.table), SCHEMA)
    files = commit_at_once(loader, ["a", "a", "b", "c"], 4)
    assert not IcebergCommitter(loader).commit(files)
    assert ids(loader) == sorted([1, 2, 3, 4] * 3)


def test_table_lock_is_taken_over_only_after_its_heartbeat_stops(
    server: MetastoreServer, directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name, value in {"_DEAD_MS": 2_000, "_HEARTBEAT_S": 0.2, "_WAIT_MAX_S": 3.0}.items():
        monkeypatch.setattr(locks, name, value)
    database = server.new_database(directory)
    first, second, third = [
        TableLock(Metastore(server.client.settings), database, "t") for _ in range(3)
    ]
    with first:
        with pytest.raises(TableLockedError, match=r"is locked by .* \(flowyarn\)"):
            second.__enter__()
        first._released.set()  # stop the heartbeat to simulate a killed process
        monkeypatch.setattr(locks, "_WAIT_MAX_S", 20.0)
        with third, pytest.raises(TableLockedError, match="lock on .* was lost"):
            first.check()


def test_client_skips_unavailable_servers(server: MetastoreServer) -> None:
    """The first port is closed. The second disconnects, like a proxy for a dead server."""
    with socket.create_server(("127.0.0.1", 0)) as proxy, ThreadPoolExecutor() as threads:
        proxy.settimeout(DEADLINE_S)
        ports = free_port(), proxy.getsockname()[1], server.port
        uris = [f"thrift://127.0.0.1:{port}" for port in ports]
        threads.submit(lambda: [proxy.accept()[0].close() for _ in range(2)])
        with pytest.raises(ClusterUnreachableError, match="cannot connect to the Hive Metastore"):
            Metastore(MetastoreSettings.of(server.conf_dir, ",".join(uris[:2]))).databases()
        client = Metastore(MetastoreSettings.of(server.conf_dir, ",".join(uris)))
        assert "default" in client.databases()


@pytest.mark.parametrize("has_keytab", [False, True])
def test_metastore_delegation_token_expires_unless_job_manager_refreshes_it(
    has_keytab: bool,
    request: pytest.FixtureRequest,
    server: MetastoreServer,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    settings = server.client.settings
    if not settings.principal:
        pytest.skip("needs a Metastore with Kerberos")
    if not has_keytab and "4.0.1" not in request.node.name:
        reason = "Hive 2.3.9 and 3.1.3 answer a renewal with a later end, but do not store it"
        request.applymarker(pytest.mark.xfail(reason=reason, raises=AuthenticationError))
    token = new_token(server.client, "flow")
    keytab = Keytab(str(server.realm / "flow.keytab"), "flow", str(tmp_path / "of-keytab"))

    def hand_out(tokens: Sequence[Token]) -> None:
        (tmp_path / "new").write_bytes(Credentials(tuple(tokens)).to_bytes())
        (tmp_path / "new").rename(tmp_path / "tokens")

    def is_believed(token: Token) -> bool:
        """Test the token in a subprocess, because this process uses the JobManager's tokens."""
        (tmp_path / "asking").write_bytes(Credentials((token,)).to_bytes())
        environ = {**os.environ, FILE_VARIABLE: str(tmp_path / "asking")}
        done = subprocess.run([sys.executable, "-c", ASKING], env=environ, capture_output=True)
        assert done.returncode == 0 or b"authentication with the Hive" in done.stderr, done.stderr
        return done.returncode == 0

    async def outlive_a_younger_token() -> None:
        credentials = (keytab, hand_out) if has_keytab else (None, None)
        keeping = asyncio.ensure_future(keep_metastore_token("flow", *credentials))
        # Repeat so that a single renewal at startup cannot pass the test.
        for _ in range(2):
            left_alone = new_token(server.client, "flow")
            assert await asyncio.to_thread(is_believed, left_alone)
            await asyncio.to_thread(
                await_condition, lambda token=left_alone: not is_believed(token), 60, 1
            )
        assert "default" in Metastore(settings).databases()
        keeping.cancel()

    # Simulate a container, which has a token but no ticket.
    hand_out([token])
    monkeypatch.setenv(FILE_VARIABLE, str(tmp_path / "tokens"))
    monkeypatch.setenv("KRB5CCNAME", f"FILE:{tmp_path}/none")
    monkeypatch.setenv("HIVE_CONF_DIR", server.conf_dir)
    asyncio.run(outlive_a_younger_token())
    assert "Cannot renew" not in caplog.text
