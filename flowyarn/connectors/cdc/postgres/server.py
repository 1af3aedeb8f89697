"""PostgreSQL connections, error translation and value conversion."""

from __future__ import annotations

import datetime
import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.postgres_errors import is_transient_connect_error
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.retry import Backoff, OutageLog, retry

if TYPE_CHECKING:
    from psycopg import Connection
    from psycopg.adapt import AdaptersMap

logger = logging.getLogger(__name__)

#: Types that are converted to native Python values. Arrays of built-in types become lists. All
#: other types remain strings in the server's text format.
_NATIVE_TYPES: Final = (
    *("bool", "int2", "int4", "int8", "float4", "float8", "numeric"),
    *("text", "varchar", "bpchar", "name", "char", "bytea"),
    *("date", "time", "timestamp", "timestamptz"),
)
#: Session options that make the text format independent of the server's configuration.
_SESSION: Final = (
    "-c TimeZone=UTC -c DateStyle=ISO -c IntervalStyle=iso_8601 -c extra_float_digits=1 "
    "-c bytea_output=hex"
)


@dataclass(frozen=True)
class Server:
    """Connection settings for a PostgreSQL database.

    Attributes:
        timeout_s: The timeout of one connection attempt, in seconds.
        retry_timeout_s: The time in seconds for which `connect` retries failed attempts.
        parameters: Additional libpq parameters, such as `sslmode`.
        application_name: The name of the connections in `pg_stat_activity`.
    """

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    database: str
    timeout_s: int = 30
    retry_timeout_s: float = 60.0
    parameters: Mapping[str, str] = field(default_factory=dict)
    application_name: str = "flowyarn"

    @property
    def address(self) -> str:
        """A description of the database for use in messages."""
        return f"PostgreSQL database {self.host}:{self.port}/{self.database}"

    @property
    def conninfo(self) -> str:
        """The libpq connection string."""
        from psycopg.conninfo import make_conninfo

        return make_conninfo(
            host=self.host,
            port=self.port,
            user=self.user,
            password=self.password,
            dbname=self.database,
            connect_timeout=self.timeout_s,
            application_name=self.application_name,
            options=_SESSION,
            **self.parameters,
        )

    def connect(self) -> Connection[Any]:
        """Open a connection in autocommit mode, retrying while the server is unavailable.

        Raises:
            InputError: If the server is unavailable for longer than `retry_timeout_s`.
            ConfigurationError: If the server rejects the user or the database does not exist.
        """
        import psycopg

        outage = OutageLog(logger)
        try:
            return retry(
                lambda: psycopg.connect(self.conninfo, autocommit=True, context=ValueContext()),
                psycopg.OperationalError,
                Backoff(self.retry_timeout_s),
                is_transient=lambda error: is_transient_connect_error(str(error).strip()),
                on_retry=lambda error: outage.warn(
                    "Waiting for the %s reason=%s", self.address, str(error).strip()
                ),
            )
        except psycopg.OperationalError as error:
            reason = str(error).strip()
            if is_transient_connect_error(reason):
                raise InputError(f"cannot connect to the {self.address}: {reason}") from error
            raise ConfigurationError(
                f"the {self.address} rejected the connection: {reason}",
                hint="check 'username', 'password' and 'database-name'",
            ) from error

    @contextmanager
    def session(self) -> Iterator[Connection[Any]]:
        """Yield a connection and close it on exit. Raise psycopg errors as `InputError`."""
        import psycopg

        connection = self.connect()
        try:
            yield connection
        except psycopg.Error as error:
            raise InputError(f"the {self.address} cannot be read: {str(error).strip()}") from error
        finally:
            connection.close()


class ValueContext:
    """A psycopg adaptation context that converts column values to Python types.

    The module docstring of `cdc/database.py` lists the types that the CDC source expects.
    """

    connection = None

    @property
    def adapters(self) -> AdaptersMap:
        """The adapters that psycopg uses in this context."""
        return adapters()


@cache
def adapters() -> AdaptersMap:
    """Return the adapters that convert text values in query results and in the WAL."""
    import psycopg
    from psycopg.adapt import AdaptersMap
    from psycopg.types.string import TextLoader

    adapters_map = AdaptersMap(psycopg.adapters)
    for info in adapters_map.types:
        if info.name not in _NATIVE_TYPES:
            adapters_map.register_loader(info.oid, TextLoader)
    adapters_map.register_loader("date", _loader(datetime.date.fromisoformat, datetime.date))
    for name, zone in (("timestamp", None), ("timestamptz", datetime.UTC)):
        adapters_map.register_loader(
            name, _loader(datetime.datetime.fromisoformat, datetime.datetime, zone)
        )
    return adapters_map


def _loader(parse: Callable[[str], Any], kind: Any, zone: datetime.tzinfo | None = None) -> Any:
    """Create a date or timestamp loader that maps -infinity and infinity to `min` and `max`."""
    from psycopg.adapt import Loader

    first, last = (
        limit if zone is None else limit.replace(tzinfo=zone) for limit in (kind.min, kind.max)
    )
    infinities = {"-infinity": first, "infinity": last}

    class TimeLoader(Loader):
        def load(self, data: Any) -> Any:
            """Parse a date or timestamp in the server's text format."""
            text = str(data, "ascii")
            try:
                return parse(text)
            except ValueError:
                if text in infinities:
                    return infinities[text]
                raise InputError(
                    f"date {text} is outside the range that Python supports (years 1 to 9999)"
                ) from None

    return TimeLoader
