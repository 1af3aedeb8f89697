"""The base class of the CDC source builders, with the method names of Flink CDC."""

from __future__ import annotations

from abc import ABC, abstractmethod
from typing import Any, Self

from flowyarn.connectors.cdc.debezium import JsonDebeziumDeserializationSchema, StartupOptions
from flowyarn.connectors.cdc.source import CdcSource
from flowyarn.errors import ConfigurationError, check_argument


class CdcSourceBuilder(ABC):
    """The base builder for CDC sources. `build()` checks that the required settings are present.

    Attributes:
        default_port: The default port of the database server.
        needed: The names of the methods that must be called before `build()`.
    """

    default_port: int
    needed: tuple[str, ...] = ("hostname", "username", "password", "deserializer")

    def __init__(self) -> None:
        self._server: dict[str, Any] = {"port": self.default_port}
        self._schemas: tuple[str, ...] = ()
        self._tables: tuple[str, ...] = ()
        self._startup = StartupOptions.initial()
        #: Snapshot settings (`chunk_rows`, `fetch_rows`), passed to the `Database` constructor.
        self._reading: dict[str, Any] = {}
        self._called: set[str] = set()

    def hostname(self, hostname: str) -> Self:
        """Set the host of the database server. This setting is required.

        Args:
            hostname: The host name or IP address.
        """
        self._called.add("hostname")
        self._server["host"] = hostname
        return self

    def port(self, port: int) -> Self:
        """Set the port of the database server.

        Args:
            port: The TCP port. The default is 3306 for MySQL and 5432 for PostgreSQL.
        """
        self._server["port"] = port
        return self

    def username(self, username: str) -> Self:
        """Set the database user. This setting is required.

        Args:
            username: The name of the user to connect as.
        """
        self._called.add("username")
        self._server["user"] = username
        return self

    def password(self, password: str) -> Self:
        """Set the password of the database user. This setting is required.

        Args:
            password: The password to authenticate with.
        """
        self._called.add("password")
        self._server["password"] = password
        return self

    def table_list(self, *tables: str) -> Self:
        """Set the tables to capture.

        By default, all tables in the selected schemas or databases are captured.

        Args:
            *tables: Table names of the form `schema.table` (`database.table` for MySQL). Both parts
                may be regular expressions.
        """
        self._tables = tables
        return self

    def startup_options(self, startup_options: StartupOptions) -> Self:
        """Set the position at which the source starts reading.

        Args:
            startup_options: The startup mode. The default is `StartupOptions.initial()`, which
                takes a snapshot of the tables before it reads the log.

        Raises:
            ArgumentTypeError: If `startup_options` is not a `StartupOptions`.
        """
        check_argument(
            startup_options, StartupOptions, hint="for example, pass StartupOptions.latest()"
        )
        self._startup = startup_options
        return self

    def split_size(self, split_size: int) -> Self:
        """Set the size of the chunks (key ranges) that the table snapshot is split into.

        Each chunk is read by one subtask.

        Args:
            split_size: The number of rows per chunk. The default is 8096, or more if a table would
                otherwise have over about 1,000 chunks.
        """
        self._reading["chunk_rows"] = split_size
        return self

    def fetch_size(self, fetch_size: int) -> Self:
        """Set the number of rows to fetch at a time during the snapshot phase.

        Args:
            fetch_size: The maximum number of rows per fetch. The default is 1024.
        """
        self._reading["fetch_rows"] = fetch_size
        return self

    def deserializer(self, deserializer: JsonDebeziumDeserializationSchema) -> Self:
        """Set the format of the emitted records. This setting is required.

        Args:
            deserializer: A `JsonDebeziumDeserializationSchema`, which produces JSON strings. No
                other format is supported.

        Raises:
            ArgumentTypeError: If `deserializer` is not a `JsonDebeziumDeserializationSchema`.
        """
        check_argument(
            deserializer,
            JsonDebeziumDeserializationSchema,
            hint="pass JsonDebeziumDeserializationSchema() to get JSON strings, or read the "
            "table in SQL to get Rows",
        )
        self._called.add("deserializer")
        return self

    def build(self) -> CdcSource:
        """Return the configured CDC source.

        Raises:
            ConfigurationError: If a required setting is missing, or if no tables, schemas or
                databases are selected.
        """
        missing = [name for name in self.needed if name not in self._called]
        if not (self._schemas or self._tables):
            missing.append("table_list")
        if missing:
            raise ConfigurationError(f"{type(self).__name__} needs {missing[0]}()")
        return self._source()

    @abstractmethod
    def _source(self) -> CdcSource:
        """Create the source. Called after the required settings have been checked."""
