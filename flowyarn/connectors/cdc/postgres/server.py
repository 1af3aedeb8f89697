"""PostgreSQL connections and error translation."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.libpq import is_transient_connect_error, keepalive_parameters
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.retry import Backoff, OutageLog, retry

if TYPE_CHECKING:
    from psycopg import Connection

logger = logging.getLogger(__name__)

#: Session options that make the text format and the isolation level independent of the server.
#: `lc_monetary` is not overridden, because it determines the scale of `money` values.
_SESSION: Final = (
    "-c TimeZone=UTC -c DateStyle=ISO -c IntervalStyle=iso_8601 -c extra_float_digits=3 "
    "-c bytea_output=hex "
    # A transaction that has waited for a lock must see the changes of the lock's previous holder.
    r"-c default_transaction_isolation=read\ committed"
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
        from psycopg import conninfo

        return conninfo.make_conninfo(
            host=self.host,
            port=self.port,
            user=self.user,
            password=self.password,
            dbname=self.database,
            connect_timeout=self.timeout_s,
            application_name=self.application_name,
            client_encoding="UTF8",
            options=_SESSION,
            **keepalive_parameters(),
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
                lambda: psycopg.connect(self.conninfo, autocommit=True),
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
