"""Tests of CDC behavior specific to PostgreSQL, against a real server.

See test_database_changes.py for behavior that all databases share.
"""

from __future__ import annotations

import datetime
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from decimal import Decimal
from typing import Any
from uuid import uuid4

import pytest
from database_server import DatabaseServer
from deadline import DEADLINE_S
from external_systems import execute, with_clause
from processes import await_condition

from flowyarn.connectors.cdc.database import Change, Database, Start, Startup, StartupMode, Values
from flowyarn.connectors.cdc.postgres.database import PostgresDatabase
from flowyarn.connectors.cdc.postgres.log import Position, format_lsn
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import ON_REQUEST, Slot
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.errors import ConfigurationError, InputError, InputLostError, JobFailedError

pytestmark = pytest.mark.integration

#: Maps each supported column type to a SQL literal and the expected Python value.
TYPES: dict[str, tuple[str, Any]] = {
    "smallint": ("-7", -7),
    "bigint": ("9007199254740993", 9007199254740993),
    "real": ("1.1", 1.1),
    "double precision": ("0.1", 0.1),
    "numeric(30, 10)": (
        "12345678901234567890.0000000001",
        Decimal("12345678901234567890.0000000001"),
    ),
    "boolean": ("true", True),
    "text": ("'ü''\\x'", "ü'\\x"),
    "char(4)": ("'ab'", "ab  "),
    "bytea": ("'\\x00ff'", b"\x00\xff"),
    "date": ("'2026-02-28'", datetime.date(2026, 2, 28)),
    "time": ("'23:59:59.000001'", datetime.time(23, 59, 59, 1)),
    "timestamp": ("'2026-03-29 02:30:00.5'", datetime.datetime(2026, 3, 29, 2, 30, 0, 500_000)),
    "timestamptz": (
        "'2026-03-29 02:30:00+05'",
        datetime.datetime(2026, 3, 28, 21, 30, tzinfo=datetime.UTC),
    ),
    "timestamptz[]": (
        "'{2026-01-01 00:00:00+01}'",
        [datetime.datetime(2025, 12, 31, 23, tzinfo=datetime.UTC)],
    ),
    "timestamp(3)": ("'-infinity'", "-infinity"),
    "interval": ("'1 day 2 hours'", "P1DT2H"),
    "uuid": ("'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'", "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    "jsonb": ("""'{"a":  [1]}'""", '{"a": [1]}'),
    "inet": ("'10.0.0.1/8'", "10.0.0.1/8"),
    "int[]": ("'{1,NULL,3}'", [1, None, 3]),
    "text[]": ("""'{a,"b,c"}'""", ["a", "b,c"]),
}


class Reader:
    """A helper that reads tables through its own replication slots and drops them at the end."""

    def __init__(self, server: DatabaseServer) -> None:
        self.server = server
        self._read: list[PostgresDatabase] = []

    def table(self, columns: str, identity: str = "FULL") -> str:
        name = self.server.new_table(columns)
        self.server.query(f"ALTER TABLE {name} REPLICA IDENTITY {identity}")
        return name

    def of(self, table: str, **more: Any) -> PostgresDatabase:
        address = Server("127.0.0.1", self.server.port, "flow", self.server.password, "flow")
        selection = Selection((("public", table),), more.pop("columns", None))
        database = PostgresDatabase(
            replace(address, retry_timeout_s=5), selection, Slot.of(f"s_{table}"), **more
        ).for_source(uuid4().hex)
        self._read.append(database)
        return database

    def release(self) -> None:
        for database in self._read:
            database.slot.release(database.server, ON_REQUEST)


@pytest.fixture
def reader(postgresql: DatabaseServer) -> Iterator[Reader]:
    reader = Reader(postgresql)
    yield reader
    reader.release()


def copied(database: Database, start: Start) -> list[Values]:
    return [row for rows in database.read_chunk(start.tables[0], None, None) for row in rows.rows]


def logged(
    database: Database, start: Start, count: int, confirm: bool = False
) -> tuple[list[Change], Position]:
    """Read `count` changes from `start` and return them with the final log position.

    With `confirm`, also read the commit of the last transaction and confirm it to the server.
    """
    changes: list[Change] = []
    end_s = time.monotonic() + DEADLINE_S
    with closing(database.open_log(start.tables, start.position)) as log:
        position = start.position
        while time.monotonic() < end_s:
            # A block can end between a transaction's last change and its commit.
            if len(changes) >= count and not (confirm and position.transaction):
                break
            block = log.fetch()
            if block is not None:
                changes += block.changes
                position = block.position
        if confirm:
            log.keep_alive(position)
    assert len(changes) == count
    return changes, position


def both(changes: list[Change]) -> list[tuple[Any, Any]]:
    return [(change.before, change.after) for change in changes]


def test_snapshot_and_wal_return_same_values(reader: Reader) -> None:
    columns = ", ".join(f"c{number} {name}" for number, name in enumerate(TYPES))
    table = reader.table(f"id int PRIMARY KEY, {columns}")
    database = reader.of(table)
    start = database.prepare(Startup())
    values = ", ".join(sql for sql, _ in TYPES.values())
    reader.server.query(f"INSERT INTO {table} VALUES (1, {values})")
    reader.server.query(f"INSERT INTO {table} (id) VALUES (2)")
    rows = [(1, *[value for _, value in TYPES.values()]), (2, *[None] * len(TYPES))]
    assert copied(database, start) == rows
    assert both(logged(database, start, 2)[0]) == [(None, row) for row in rows]


def test_update_after_adding_a_column_includes_unchanged_toast_values(reader: Reader) -> None:
    table = reader.table("id int PRIMARY KEY, v int, large text")
    database = reader.of(table, columns=("v", "large"))
    start = database.prepare(Startup())
    query = reader.server.query
    query(f"ALTER TABLE {table} ALTER COLUMN large SET STORAGE EXTERNAL")
    query(f"INSERT INTO {table} VALUES (1, 2, repeat('x', 10000))")
    query(f"ALTER TABLE {table} ADD COLUMN w text DEFAULT 'w'")
    query(f"UPDATE {table} SET v = 3")
    large = "x" * 10_000
    changes, _ = logged(database, start, 2)
    assert both(changes) == [(None, (2, large, 1)), ((2, large, 1), (3, large, 1))]
    query(f"ALTER TABLE {table} DROP COLUMN v")
    query(f"DELETE FROM {table}")
    with pytest.raises(InputLostError, match="no longer has column 'v'"):
        logged(database, start, 3)


def test_resuming_fails_when_the_replication_slot_no_longer_has_the_changes(reader: Reader) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    start = database.prepare(Startup())
    reader.server.query(f"INSERT INTO {table} VALUES (1)")
    # Changes cannot be read again after they have been confirmed.
    _, position = logged(database, start, 1, confirm=True)
    confirmed = (
        f"SELECT 1 FROM pg_replication_slots WHERE slot_name = 's_{table}' "
        f"AND confirmed_flush_lsn >= '{format_lsn(position.lsn)}'"
    )
    await_condition(lambda: reader.server.query(confirmed))
    with pytest.raises(InputLostError, match=r"changes since .* are lost: .* has advanced to"):
        logged(database, start, 1)
    elsewhere = start._replace(position=position._replace(system="1"))
    with pytest.raises(InputLostError, match="is not the server that the job was reading"):
        logged(database, elsewhere, 1)
    database.release(start)
    with pytest.raises(InputLostError, match=r"changes since .* are lost: .* was dropped"):
        logged(database, start, 1)


def test_reader_fails_on_table_truncation_unless_configured_to_ignore_it(reader: Reader) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    start = database.prepare(Startup())
    reader.server.query(f"INSERT INTO {table} VALUES (1)")
    reader.server.query(f"TRUNCATE {table}")
    reader.server.query(f"INSERT INTO {table} VALUES (2)")
    with pytest.raises(InputLostError, match="was emptied by TRUNCATE"):
        logged(database, start, 2)
    changes, _ = logged(replace(database, ignores_truncate=True), start, 2)
    assert both(changes) == [(None, (1,)), (None, (2,))]


def test_committed_offset_startup_mode_resumes_from_existing_replication_slot(
    reader: Reader,
) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    committed = Startup(StartupMode.COMMITTED_OFFSET)
    with pytest.raises(ConfigurationError, match="replication slot .* does not exist"):
        database.prepare(committed)
    database.prepare(Startup(StartupMode.LATEST_OFFSET))
    reader.server.query(f"INSERT INTO {table} VALUES (1)")
    assert both(logged(database, database.prepare(committed), 1)[0]) == [(None, (1,))]


def test_unreadable_tables_and_connection_errors_are_reported(reader: Reader) -> None:
    query = reader.server.query
    for table, message in (
        (reader.table("id int PRIMARY KEY", "DEFAULT"), "does not contain the old rows of table"),
        (reader.table("id int"), "has no primary key"),
        ("nothing", r"has no table public\.nothing"),
    ):
        with pytest.raises(ConfigurationError, match=message):
            reader.of(table).prepare(Startup())
    table = reader.table("id int PRIMARY KEY")
    with pytest.raises(ConfigurationError, match="has no replicated column 'other'"):
        reader.of(table, columns=("other",)).prepare(Startup())
    database = reader.of(table)
    for name, value, message in (
        ("password", "wrong", "rejected the connection: .*password authentication failed"),
        ("database", "nothing", 'rejected the connection: .*"nothing" does not exist'),
    ):
        with pytest.raises(ConfigurationError, match=message):
            wrong = replace(database.server, **{name: value})
            replace(database, server=wrong).prepare(Startup())
    closed = replace(database.server, port=1, retry_timeout_s=0.1)
    with pytest.raises(InputError, match="cannot connect to the PostgreSQL database"):
        replace(database, server=closed).prepare(Startup())
    assert not query(f"SELECT 1 FROM pg_replication_slots WHERE slot_name = 's_{table}'")


def test_missing_privileges_are_reported(reader: Reader) -> None:
    query, table = reader.server.query, reader.table("id int PRIMARY KEY")
    user, owned = f"u_{table}", reader.of(table)
    database = replace(owned, server=replace(owned.server, user=user, password="p"))
    query(f"CREATE ROLE {user} LOGIN PASSWORD 'p'")
    for message, remedy in (
        (f"permission to read table public.{table}", f"GRANT SELECT ON {table} TO {user}"),
        (
            "lacks the privileges to set up change data capture",
            f"CREATE PUBLICATION {owned.slot.publication} FOR TABLE {table}",
        ),
        ("the user needs REPLICATION", ""),
    ):
        with pytest.raises(ConfigurationError) as raised:
            database.prepare(Startup())
        assert message in f"{raised.value} {raised.value.hint}"
        if remedy:
            query(remedy)


# ------------------------------------------------------------------------------------ ownership


def objects_of(reader: Reader, database: PostgresDatabase) -> tuple[int, int]:
    """Return the number of slots and of publications that have the source's names."""
    slot, query = database.slot, reader.server.query
    return (
        len(query(f"SELECT 1 FROM pg_replication_slots WHERE slot_name = '{slot.name}'")),
        len(query(f"SELECT 1 FROM pg_publication WHERE pubname = '{slot.publication}'")),
    )


@pytest.mark.parametrize("mode", ["initial", "snapshot", "latest-offset"])
def test_sql_query_does_not_modify_the_replication_slot_of_a_stopped_job(
    mode: str, reader: Reader
) -> None:
    table = reader.table("id int PRIMARY KEY")
    stopped = reader.of(table)
    start = stopped.prepare(Startup())
    reader.server.query(f"INSERT INTO {table} VALUES (1)")
    options = {
        **{"connector": "postgres-cdc", "hostname": "127.0.0.1", "port": reader.server.port},
        **{"username": "flow", "password": reader.server.password, "database-name": "flow"},
        **{"schema-name": "public", "table-name": table, "slot.name": stopped.slot.name},
        "scan.startup.mode": mode,
    }
    tables = execute(
        "SET 'execution.runtime-mode' = 'streaming'",
        f"CREATE TABLE t (id INT, PRIMARY KEY (id) NOT ENFORCED) {with_clause(options)}",
    )
    with pytest.raises(JobFailedError, match="this job did not create it"):
        list(tables.execute_sql("SELECT * FROM t").collect())
    assert both(logged(stopped, start, 1)[0]) == [(None, (1,))]


def test_second_job_on_the_same_replication_slot_does_not_disturb_the_first(reader: Reader) -> None:
    table = reader.table("id int PRIMARY KEY")
    running, duplicate = reader.of(table), reader.of(table)
    start = running.prepare(Startup())
    with closing(running.open_log(start.tables, start.position)) as log:
        log.fetch()
        with pytest.raises(ConfigurationError, match="already exists"):
            duplicate.prepare(Startup())
        duplicate.release(None)
        reader.server.query(f"INSERT INTO {table} VALUES (1)")
        await_condition(lambda: (block := log.fetch()) is not None and bool(block.changes))
    assert objects_of(reader, running) == (1, 1)


def test_replication_slot_is_replaced_only_by_its_own_job_or_when_configured(
    reader: Reader,
) -> None:
    table = reader.table("id int PRIMARY KEY")
    first, second = reader.of(table), reader.of(table)
    first.prepare(Startup())
    first_start = first.prepare(Startup())  # a restart before the first checkpoint
    second = replace(second, slot=second.slot._replace(replaces_existing=True))
    second_start = second.prepare(Startup())
    first.release(first_start)
    assert objects_of(reader, second) == (1, 1)
    reader.of(table).release(second_start)  # a job that was restored from a savepoint of `second`
    assert objects_of(reader, second) == (0, 0)


def test_source_does_not_drop_a_publication_that_it_did_not_create(reader: Reader) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    reader.server.query(f"CREATE PUBLICATION {database.slot.publication} FOR TABLE {table}")
    slots = reader.server.query("SELECT slot_name FROM pg_replication_slots")
    database.prepare(Startup())
    with pytest.raises(ConfigurationError, match="already exists"):
        reader.of(table).prepare(Startup())
    database.prepare(Startup())  # a restart before the first checkpoint
    database.release(None)
    assert objects_of(reader, database) == (0, 1)
    assert reader.server.query("SELECT slot_name FROM pg_replication_slots") == slots


def test_job_canceled_while_waiting_for_open_transaction_leaves_no_replication_slot(
    reader: Reader,
) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    with (
        ThreadPoolExecutor() as threads,
        replace(database.server, application_name="app").session() as open_transaction,
    ):
        open_transaction.execute(f"BEGIN; INSERT INTO {table} VALUES (1)".encode())
        preparation = threads.submit(database.prepare, Startup())
        await_condition(lambda: objects_of(reader, database) == (0, 1))
        database.release(None)
    assert isinstance(preparation.exception(), InputError)
    assert objects_of(reader, database) == (0, 0)


@pytest.mark.extended
@pytest.mark.parametrize("is_canceled", [False, True])
def test_start_warns_while_maintenance_locks_the_table(
    reader: Reader, is_canceled: bool, caplog: pytest.LogCaptureFixture
) -> None:
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    with (
        ThreadPoolExecutor() as threads,
        replace(database.server, application_name="app").session() as maintenance,
    ):
        # VACUUM and CREATE INDEX CONCURRENTLY hold this lock.
        maintenance.execute(f"BEGIN; LOCK {table} IN SHARE UPDATE EXCLUSIVE MODE".encode())
        preparation = threads.submit(database.prepare, Startup())
        await_condition(lambda: "Waiting for locks to add tables" in caplog.text)
        reader.server.query(f"INSERT INTO {table} VALUES (1)")
        if is_canceled:
            database.release(None)
            await_condition(preparation.done)
    assert isinstance(preparation.exception(), InputError) == is_canceled
    assert objects_of(reader, database) == ((0, 0) if is_canceled else (1, 1))


def test_rejected_capture_of_a_parent_table_leaves_inheriting_tables_writable(
    reader: Reader,
) -> None:
    parent, query = reader.table("id int PRIMARY KEY, v int"), reader.server.query
    child = f"{parent}_child"
    query(f"CREATE TABLE {child} () INHERITS ({parent}); INSERT INTO {child} VALUES (1, 0)")
    with pytest.raises(ConfigurationError, match="inherits from"):
        reader.of(parent).prepare(Startup())
    query(f"UPDATE {parent} SET v = 1")
    query(f"ALTER TABLE {child} ADD PRIMARY KEY (id), REPLICA IDENTITY FULL")
    database = replace(reader.of(parent), selection=Selection((("public", f"{parent}.*"),)))
    tables = database.prepare(Startup()).tables
    chunks = [rows for table in tables for rows in database.read_chunk(table, None, None)]
    assert [row for rows in chunks for row in rows.rows] == [(1, 1)]


def test_resuming_fails_when_the_server_lacks_wal_that_was_read(reader: Reader) -> None:
    """Simulate a server that was restored from a backup, together with its replication slot."""
    table = reader.table("id int PRIMARY KEY")
    database = reader.of(table)
    start = database.prepare(Startup())
    position = start.position
    for ahead in (position._replace(lsn=position.lsn + 2**40), position._replace(timeline=2)):
        with pytest.raises(InputLostError, match="lacks the WAL(?s:.*)execution.skip-lost-input"):
            logged(database, start._replace(position=ahead), 1)
    reader.server.query(f"INSERT INTO {table} VALUES (1)")
    _, adopted = logged(database, start._replace(position=position._replace(timeline=0)), 1)
    assert adopted.timeline == position.timeline == 1


@pytest.mark.external
@pytest.mark.extended
def test_promoted_server_is_the_same_source_only_up_to_its_promotion() -> None:
    with DatabaseServer.running("postgresql") as server:
        reader = Reader(server)
        table = reader.table("id int PRIMARY KEY")
        database = reader.of(table)
        start = database.prepare(Startup())
        server.stop()
        # An archive recovery without an archive ends at once, and starts a new timeline.
        [settings] = server.directory.rglob("postgresql.auto.conf")
        settings.write_text("restore_command = 'false'\nhot_standby = off\n")
        settings.with_name("recovery.signal").touch()
        settings.with_name("recovery.signal").chmod(0o666)
        server.start()
        server.query(f"INSERT INTO {table} VALUES (1)")
        changes, position = logged(database, start, 1)
        assert both(changes) == [(None, (1,))] and position.timeline == 2
        diverged = start._replace(position=position._replace(timeline=1))
        with pytest.raises(InputLostError, match="lacks the WAL .* of timeline 1"):
            logged(database, diverged, 1)
