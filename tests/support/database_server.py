"""A real MariaDB or PostgreSQL server, run by scripts/services in its own directory."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path
from typing import Any
from uuid import uuid4

from services import Service

from flowyarn.connectors.jdbc.database import Database
from flowyarn.datastream.connectors.jdbc import JdbcConnectionOptions
from flowyarn.errors import OutputError


class DatabaseServer(Service):
    """A database server for tests.

    Attributes:
        kind: The service name in scripts/services: "mariadb" or "postgresql".
        url: The JDBC URL of the database `flow`.
    """

    def __init__(self, kind: str, directory: Path) -> None:
        super().__init__(kind, directory)
        self.kind = kind
        self.url = f"jdbc:{kind}://127.0.0.1:{self.port}/flow"

    def options(self, timeout_s: int = 60) -> JdbcConnectionOptions:
        builder = JdbcConnectionOptions.JdbcConnectionOptionsBuilder().with_url(self.url)
        builder.with_user_name("flow").with_password(self.password)
        return builder.with_connection_check_timeout_seconds(timeout_s).build()

    def query(self, sql: str) -> list[tuple[Any, ...]]:
        """Execute and commit a statement, and return its rows, if any."""
        with closing(Database(self.options(), OutputError).connect()) as connection:
            cursor = connection.cursor()
            cursor.execute(sql)
            rows = list(cursor.fetchall()) if cursor.description else []
            connection.commit()
        return rows

    def new_table(self, columns: str) -> str:
        """Create an empty table and return its unique name."""
        name = f"t{uuid4().hex[:12]}"
        self.query(f"CREATE TABLE {name} ({columns})")
        return name

    def upsert(self, table: str, key: str, others: Iterable[str]) -> str:
        """Return a statement that inserts a row or updates the row with the same key."""
        names = [key, *others]
        places = ", ".join("?" * len(names))
        insert = f"INSERT INTO {table} ({', '.join(names)}) VALUES ({places})"
        if self.kind == "postgresql":
            changes = ", ".join(f"{column} = excluded.{column}" for column in others)
            return f"{insert} ON CONFLICT ({key}) DO UPDATE SET {changes}"
        changes = ", ".join(f"{column} = VALUES({column})" for column in others)
        return f"{insert} ON DUPLICATE KEY UPDATE {changes}"

    def prepared(self) -> list[tuple[Any, ...]]:
        """Return the prepared transactions that still await a commit or rollback."""
        postgres = self.kind == "postgresql"
        return self.query("SELECT gid FROM pg_prepared_xacts" if postgres else "XA RECOVER")
