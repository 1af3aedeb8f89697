"""The `postgres-cdc` table connector, which accepts Flink CDC's options."""

from __future__ import annotations

from typing import Final

from flowyarn.connectors.cdc.database import Database
from flowyarn.connectors.cdc.postgres.database import PostgresDatabase
from flowyarn.connectors.cdc.postgres.server import Server
from flowyarn.connectors.cdc.postgres.slot import Slot
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.connectors.cdc.source import CONFIRMATION_DELAY
from flowyarn.connectors.cdc.table import (
    CHUNK_KEY,
    CHUNK_SIZE,
    CONNECT_RETRIES,
    CONNECT_TIMEOUT,
    FETCH_SIZE,
    CdcTable,
)
from flowyarn.errors import SqlError
from flowyarn.table.connectors.base import choice, milliseconds, number
from flowyarn.table.table_descriptor import TableDescriptor

_PUBLICATION: Final = "debezium.publication.name"
_IF_EXISTS: Final = "slot.if-exists"
_SKIPPED: Final = "debezium.skipped.operations"
_DROP: Final = "debezium.slot.drop.on.stop"
_CONFIRMATION_DELAY: Final = "scan.lsn-commit.checkpoints-num-delay"
#: Maps Debezium's TLS option names to libpq parameter names.
_TLS: Final = {
    f"debezium.database.{name}": name for name in ("sslmode", "sslrootcert", "sslcert", "sslkey")
}


class PostgresCdc(CdcTable):
    """Table connector that reads PostgreSQL tables through a replication slot."""

    name = "postgres-cdc"
    side_effect_free = True
    options = (
        *CdcTable.options,
        "schema-name",
        "slot.name",
        _IF_EXISTS,
        "decoding.plugin.name",
        "changelog-mode",
        _CONFIRMATION_DELAY,
        _PUBLICATION,
        _SKIPPED,
        _DROP,
        *_TLS,
    )
    required = (*CdcTable.required, "schema-name", "slot.name")
    startup_modes = PostgresDatabase.startup_modes
    package = "psycopg"

    def check(self, table: TableDescriptor) -> None:
        super().check(table)
        plugin = table.options.get("decoding.plugin.name", "pgoutput")
        if plugin != "pgoutput":
            raise SqlError(
                f"decoding.plugin.name = {plugin!r} is not supported",
                hint="use the default, 'pgoutput', which is included in PostgreSQL 10 and later",
            )
        if table.options.get("changelog-mode", "all") != "all":
            raise SqlError(
                "changelog-mode must be 'all': changes always include the previous row",
                hint="run ALTER TABLE ... REPLICA IDENTITY FULL so that PostgreSQL logs the "
                "previous row",
            )

    def confirmation_delay(self, table: TableDescriptor) -> int:
        return number(table, _CONFIRMATION_DELAY, CONFIRMATION_DELAY)

    def database(self, table: TableDescriptor) -> Database:
        options = table.options
        timeout_s = milliseconds(table, CONNECT_TIMEOUT, "30 s") / 1000
        return PostgresDatabase(
            Server(
                options["hostname"],
                number(table, "port", 5432),
                options["username"],
                options["password"],
                options["database-name"],
                timeout_s=max(1, round(timeout_s)),
                retry_timeout_s=timeout_s * number(table, CONNECT_RETRIES, 3),
                parameters={name: options[key] for key, name in _TLS.items() if key in options},
            ),
            Selection(
                ((options["schema-name"], options["table-name"]),),
                tuple([column.name for column in table.schema.physical_fields]),
                options.get(CHUNK_KEY),
            ),
            Slot.of(
                options["slot.name"],
                options.get(_PUBLICATION),
                choice(table, _IF_EXISTS, ("fail", "replace")) == "replace",
            ),
            number(table, CHUNK_SIZE, 0) or None,
            number(table, FETCH_SIZE, 1024),
            choice(table, _SKIPPED, ("none", "t")) == "t",
            choice(table, _DROP, ("false", "true")) == "true",
        )
