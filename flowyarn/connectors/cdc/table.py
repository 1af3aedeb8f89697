"""The base of the `postgres-cdc` and `mysql-cdc` connectors, with Flink CDC's options."""

from __future__ import annotations

import importlib.util
from collections.abc import Collection, Mapping
from typing import Final

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.cdc.database import Database, Startup, StartupMode
from flowyarn.connectors.cdc.rows import METADATA, Adjustments, RowRecords
from flowyarn.connectors.cdc.source import CdcSource
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.errors import ConfigurationError, SqlError
from flowyarn.table.connectors.base import Connector, choice, milliseconds, number
from flowyarn.table.formats.base import row_type
from flowyarn.table.table_descriptor import TableDescriptor

CHUNK_SIZE: Final = "scan.incremental.snapshot.chunk.size"
CHUNK_KEY: Final = "scan.incremental.snapshot.chunk.key-column"
FETCH_SIZE: Final = "scan.snapshot.fetch.size"
STARTUP_MODE: Final = "scan.startup.mode"
CONNECT_TIMEOUT: Final = "connect.timeout"
CONNECT_RETRIES: Final = "connect.max-retries"

#: Flink CDC options that are accepted but have no effect. Maps each option to its accepted values,
#: which match the connector's fixed behavior. An empty collection accepts any value.
FULFILLED: Final[Mapping[str, Collection[str]]] = {
    "scan.incremental.snapshot.enabled": ("true",),
    "scan.incremental.close-idle-reader.enabled": ("true",),
    "scan.incremental.snapshot.backfill.skip": ("false",),
    "heartbeat.interval": (),  # not needed: the log position advances even for idle tables
    "heartbeat.interval.ms": (),
}


class CdcTable(Connector):
    """A table connector that reads a snapshot of a database table and then its changes.

    Each subclass implements one kind of database.

    Attributes:
        startup_modes: The startup modes that the database supports. The first is the default.
        package: The name of the Python package that provides the database driver.
        fulfilled: The options that are accepted but have no effect. See `FULFILLED`.
        metadata_names: Maps the keys accepted by METADATA FROM to names in `METADATA`.
    """

    options: Collection[str] = (
        "hostname",
        "port",
        "username",
        "password",
        "database-name",
        "table-name",
        STARTUP_MODE,
        CHUNK_SIZE,
        CHUNK_KEY,
        FETCH_SIZE,
        CONNECT_TIMEOUT,
        CONNECT_RETRIES,
        *FULFILLED,
    )
    required: Collection[str] = ("hostname", "username", "password", "database-name", "table-name")
    startup_modes: Collection[StartupMode]
    package: str
    fulfilled: Mapping[str, Collection[str]] = FULFILLED
    metadata_names: Mapping[str, str] = {name: name for name in METADATA}

    def database(self, table: TableDescriptor) -> Database:
        """Return the database that the table options specify."""
        raise NotImplementedError

    def adjustments(self, table: TableDescriptor) -> Adjustments:
        """Return the conversions to apply to the values of individual columns."""
        return {}

    def startup(self, table: TableDescriptor) -> Startup:
        """Return the startup configuration that the table options specify."""
        modes = [mode.value for mode in self.startup_modes]
        return Startup(StartupMode(choice(table, STARTUP_MODE, modes)))

    def confirmation_delay(self, table: TableDescriptor) -> int:
        """Return how many checkpoints before the latest completed one must remain restorable.

        The source does not allow the server to discard the part of the log that they need.
        """
        return 0

    def check(self, table: TableDescriptor) -> None:
        super().check(table)
        for key, values in self.fulfilled.items():
            value = table.options.get(key)
            if value is not None and values and value.lower() not in values:
                raise SqlError(
                    f"{key} = {value!r} is not supported: tables are always copied in chunks, and "
                    "readers finish afterward",
                    hint="remove the option",
                )
        for key in (CHUNK_SIZE, FETCH_SIZE):
            if number(table, key, 1) < 1:
                raise SqlError(f"{key} must be greater than 0")
        if table.schema.primary_key == () and CHUNK_KEY not in table.options:
            raise SqlError(
                f"a {self.name} table requires a primary key",
                hint="declare PRIMARY KEY (...) NOT ENFORCED with the key columns of the "
                "database table",
            )
        milliseconds(table, CONNECT_TIMEOUT)
        self.startup(table)
        self.database(table)
        self.adjustments(table)

    def check_metadata(self, table: TableDescriptor) -> None:
        for column in table.schema.metadata:
            if column.metadata not in self.metadata_names:
                raise SqlError(
                    f"connector {self.name} has no metadata key {column.metadata!r}",
                    detail=f"available metadata keys: {', '.join(self.metadata_names)}",
                )

    def emits_changes(self, table: TableDescriptor) -> bool:
        return True

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        if importlib.util.find_spec(self.package) is None:
            raise ConfigurationError(
                f"connector {self.name} requires the package {self.package}",
                hint="pip install 'flowyarn[cdc]'",
            )
        metadata = [self.metadata_names[str(column.metadata)] for column in table.schema.metadata]
        records = RowRecords(
            row_type(table.schema.read_fields),
            table.options["database-name"],
            metadata,
            self.adjustments(table),
        )
        source = CdcSource(
            self.database(table), self.startup(table), records, self.confirmation_delay(table)
        )
        return env.from_source(source, watermarks, name)
