"""Connections to a PostgreSQL server, what its errors mean, and what its values become."""

from __future__ import annotations

import datetime
import logging
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.postgres_errors import refusal_may_pass
from flowyarn.errors import ConfigurationError, InputError
from flowyarn.io.retry import OutageLog, exponential_backoff, sleep

if TYPE_CHECKING:
    from psycopg import Connection
    from psycopg.adapt import AdaptersMap

logger = logging.getLogger(__name__)

#: Types whose values are Python's own; all others are texts, as the server writes them.
_OWN_TYPES: Final = (
    *("bool", "int2", "int4", "int8", "float4", "float8", "numeric"),
    *("text", "varchar", "bpchar", "name", "char", "bytea"),
    *("date", "time", "timestamp", "timestamptz"),
)
#: The server's texts do not depend on its settings then.
_SESSION: Final = (
    "-c TimeZone=UTC -c DateStyle=ISO -c IntervalStyle=iso_8601 -c extra_float_digits=1 "
    "-c bytea_output=hex"
)


@dataclass(frozen=True)
class Server:
    """Where a database is, and who asks.

    Attributes:
        timeout_s: for one try to connect.
        retry_timeout_s: how long a server may be away before the job fails.
        parameters: more of libpq's, `sslmode` say.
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
        """What the database is called in messages."""
        return f"PostgreSQL database {self.host}:{self.port}/{self.database}"

    @property
    def conninfo(self) -> str:
        """For libpq."""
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
        """A connection, when there is one to be had; each statement is committed.

        Raises:
            InputError: nobody has answered for too long.
            ConfigurationError: the server does not let this user in, or has no such database.
        """
        import psycopg

        outage, pauses = OutageLog(logger), exponential_backoff(self.retry_timeout_s)
        end = time.monotonic() + self.retry_timeout_s  # a try takes time, too
        while True:
            try:
                return psycopg.connect(self.conninfo, autocommit=True, context=ValueContext())
            except psycopg.OperationalError as error:
                reason = str(error).strip()
                if not refusal_may_pass(reason):
                    raise ConfigurationError(
                        f"the {self.address} refuses the connection: {reason}",
                        hint="see 'username', 'password' and 'database-name'",
                    ) from error
                pause_s = next(pauses, None)
                if pause_s is None or time.monotonic() > end:
                    raise InputError(f"the {self.address} does not answer: {reason}") from error
                outage.warn("waiting for the %s reason=%s", self.address, reason)
            sleep(pause_s)

    @contextmanager
    def session(self) -> Iterator[Connection[Any]]:
        """A connection that is closed in the end. What the server refuses is an `InputError`."""
        import psycopg

        connection = self.connect()
        try:
            yield connection
        except psycopg.Error as error:
            raise InputError(f"the {self.address} cannot be read: {str(error).strip()}") from error
        finally:
            connection.close()


class ValueContext:
    """Has psycopg make the values that the contract of `database.py` asks for."""

    connection = None

    @property
    def adapters(self) -> AdaptersMap:
        """What psycopg asks a context for."""
        return adapters()


@cache
def adapters() -> AdaptersMap:
    """What makes values of the server's texts, for queries and for the log."""
    import psycopg
    from psycopg.adapt import AdaptersMap
    from psycopg.types.string import TextLoader

    known = AdaptersMap(psycopg.adapters)
    for info in known.types:
        if info.name not in _OWN_TYPES:
            known.register_loader(info.oid, TextLoader)
    known.register_loader("date", _loader(datetime.date.fromisoformat, datetime.date))
    for name, zone in (("timestamp", None), ("timestamptz", datetime.UTC)):
        known.register_loader(
            name, _loader(datetime.datetime.fromisoformat, datetime.datetime, zone)
        )
    return known


def _loader(parse: Callable[[str], Any], kind: Any, zone: datetime.tzinfo | None = None) -> Any:
    """Makes dates and times. Python's first and last ones stand for `-infinity` and `infinity`."""
    from psycopg.adapt import Loader

    first, last = (
        one if zone is None else one.replace(tzinfo=zone) for one in (kind.min, kind.max)
    )
    endless = {"-infinity": first, "infinity": last}

    class TimeLoader(Loader):
        def load(self, data: Any) -> Any:
            """The time that the server's text says."""
            text = str(data, "ascii")
            try:
                return parse(text)
            except ValueError:
                if text in endless:
                    return endless[text]
                raise InputError(
                    f"{text} is no date that Python has: these begin in year 1 and end in 9999"
                ) from None

    return TimeLoader
