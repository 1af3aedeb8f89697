"""The `mysql-cdc` table connector for MySQL and MariaDB, with Flink CDC's options."""

from __future__ import annotations

import datetime
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any, Final
from zoneinfo import ZoneInfo

from flowyarn.common.configuration import Configuration
from flowyarn.connectors.cdc.database import Database, Startup, StartupMode
from flowyarn.connectors.cdc.mysql.database import MySqlDatabase
from flowyarn.connectors.cdc.mysql.gtids import GtidSet
from flowyarn.connectors.cdc.mysql.server import Server, replica_ids
from flowyarn.connectors.cdc.rows import Adjustments
from flowyarn.connectors.cdc.selection import Selection
from flowyarn.connectors.cdc.table import (
    CHUNK_KEY,
    CHUNK_SIZE,
    CONNECT_RETRIES,
    CONNECT_TIMEOUT,
    FETCH_SIZE,
    FULFILLED,
    CdcTable,
)
from flowyarn.errors import SqlError
from flowyarn.table.connectors.base import choice, milliseconds, number
from flowyarn.table.table_config import TableConfig
from flowyarn.table.table_descriptor import TableDescriptor

_SERVER_ID: Final = "server-id"
_TIME_ZONE: Final = "server-time-zone"
_OFFSET: Final = "scan.startup.specific-offset."
_TIMESTAMP: Final = "scan.startup.timestamp-millis"
_SKIPPED: Final = "debezium.skipped.operations"
_USE_TLS: Final = "jdbc.properties.useSSL"
_TLS_MODE: Final = "jdbc.properties.sslMode"

#: MySQL-specific Flink CDC options that are accepted but have no effect. Maps each option to its
#: accepted values. An empty collection accepts any value.
_FULFILLED: Final[Mapping[str, Collection[str]]] = {
    "connection.pool.size": (),
    "chunk-key.even-distribution.factor.lower-bound": (),
    "chunk-key.even-distribution.factor.upper-bound": (),
    "scan.incremental.snapshot.unbounded-chunk-first.enabled": (),
    "jdbc.properties.allowPublicKeyRetrieval": (),
}


class MySqlCdc(CdcTable):
    """A connector that reads the changes of MySQL or MariaDB tables from the binlog."""

    name = "mysql-cdc"
    side_effect_free = True
    options = (
        *CdcTable.options,
        *_FULFILLED,
        _SERVER_ID,
        _TIME_ZONE,
        f"{_OFFSET}file",
        f"{_OFFSET}pos",
        f"{_OFFSET}gtid-set",
        _TIMESTAMP,
        _SKIPPED,
        _USE_TLS,
        _TLS_MODE,
    )
    startup_modes = MySqlDatabase.startup_modes
    fulfilled = {**FULFILLED, **_FULFILLED}
    #: Maps METADATA FROM keys to internal names. "database_name" maps to "schema_name" because a
    #: MySQL database corresponds to a schema in other systems.
    metadata_names = {
        "database_name": "schema_name",
        "table_name": "table_name",
        "op_ts": "op_ts",
        "row_kind": "row_kind",
    }
    package = "pymysql"

    def startup(self, table: TableDescriptor) -> Startup:
        mode = super().startup(table).mode
        options = table.options
        if mode is StartupMode.TIMESTAMP:
            if _TIMESTAMP not in options:
                raise SqlError(f"startup mode 'timestamp' requires {_TIMESTAMP!r}")
            return Startup(mode, {"time_ms": number(table, _TIMESTAMP, 0)})
        if mode is not StartupMode.SPECIFIC_OFFSET:
            return Startup(mode)
        gtids = options.get(f"{_OFFSET}gtid-set")
        if gtids is not None:
            if not re.fullmatch(r"(\d+-\d+-\d+,?)+", gtids):  # MariaDB's GTIDs have this form
                GtidSet(gtids)
            return Startup(mode, {"gtids": "".join(gtids.split())})
        file, offset = options.get(f"{_OFFSET}file"), number(table, f"{_OFFSET}pos", 4)
        if file is None:
            raise SqlError(
                f"startup mode 'specific-offset' requires '{_OFFSET}file' and '{_OFFSET}pos', or "
                f"'{_OFFSET}gtid-set'"
            )
        return Startup(mode, {"file": file, "offset": offset})

    def database(self, table: TableDescriptor) -> Database:
        options = table.options
        timeout_s = milliseconds(table, CONNECT_TIMEOUT, "30 s") / 1000
        tls = choice(table, _TLS_MODE, ("PREFERRED", "REQUIRED", "DISABLED")).lower()
        if choice(table, _USE_TLS, ("true", "false")) == "false":
            tls = "disabled"
        return MySqlDatabase(
            Server(
                options["hostname"],
                number(table, "port", 3306),
                options["username"],
                options["password"],
                timeout_s=max(1, round(timeout_s)),
                retry_timeout_s=timeout_s * number(table, CONNECT_RETRIES, 3),
                tls=tls,  # type: ignore[arg-type]  # one of the choices
                replica_ids=replica_ids(options.get(_SERVER_ID)),
            ),
            Selection(
                ((options["database-name"], options["table-name"]),),
                tuple([column.name for column in table.schema.physical_fields]),
                options.get(CHUNK_KEY),
            ),
            number(table, CHUNK_SIZE, 0) or None,
            number(table, FETCH_SIZE, 1024),
            choice(table, _SKIPPED, ("none", "t")) == "t",
        )

    def adjustments(self, table: TableDescriptor) -> Adjustments:
        """Return the value converters for TIMESTAMP and ARRAY columns, by column name.

        For a TIMESTAMP column, UTC instants are converted to local time. For an ARRAY column, MySQL
        SET values are split into lists.
        """
        zone = table.options.get(_TIME_ZONE) or TableConfig(Configuration()).get_local_timezone()
        try:
            local_time = LocalTime(zone)
        except (KeyError, ValueError) as error:
            raise SqlError(f"{_TIME_ZONE}: unknown time zone {zone!r}") from error
        adjustments: Adjustments = {"TIMESTAMP": local_time, "ARRAY": set_members}
        return {
            field.name: adjustments[field.data_type.name]
            for field in table.schema.physical_fields
            if field.data_type.name in adjustments
        }


@dataclass(frozen=True)
class LocalTime:
    """A converter from instants to local time in a time zone. DATETIME values are unchanged.

    Raises:
        KeyError, ValueError: If the time zone is unknown.
    """

    zone: str

    def __post_init__(self) -> None:
        ZoneInfo(self.zone)

    def __call__(self, value: datetime.datetime) -> datetime.datetime:
        """Return the local time of `value` as a naive datetime."""
        if value.tzinfo is None:
            return value
        return value.astimezone(ZoneInfo(self.zone)).replace(tzinfo=None)


def set_members(value: Any) -> Any:
    """Split a SET value into a list of its members."""
    return list(filter(None, value.split(","))) if isinstance(value, str) else value
