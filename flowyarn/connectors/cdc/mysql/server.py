"""Connections to a MySQL or MariaDB server, and what its errors mean."""

from __future__ import annotations

import logging
import random
import re
import ssl
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, Literal

from flowyarn.connectors.cdc.mysql.connection import BinlogServerError
from flowyarn.errors import ConfigurationError, FlowyarnError, InputError
from flowyarn.io.retry import OutageLog, exponential_backoff, sleep

if TYPE_CHECKING:
    from pymysql.connections import Connection

logger = logging.getLogger(__name__)

#: Settings of the session: texts must not depend on the server's defaults, and the server must not
#: disconnect a reader whose job is slow.
_SESSION: Final = (
    "SET time_zone = '+00:00', sql_mode = '', net_write_timeout = 86400, wait_timeout = 86400"
)
#: Error numbers that a retry cannot mend: access denied (1044, 1045, 1142, 1143, 1227, 1698), no
#: such database (1049) or table (1146), no common way to log in (1251, 2059).
_LASTING: Final = frozenset({1044, 1045, 1049, 1142, 1143, 1146, 1227, 1251, 1698, 2059})
_TLS_ERROR: Final = 2026

#: Whether connections are encrypted: if the server supports it, always, or never.
Tls = Literal["preferred", "required", "disabled"]


@dataclass(frozen=True)
class Server:
    """Where a server is, and who asks.

    Attributes:
        timeout_s: for one try to connect.
        retry_timeout_s: how long the server may be away before the job fails.
        replica_ids: the first and last number by which it may know who reads its log: each reader
            needs another one; None: any above a million.
    """

    host: str
    port: int
    user: str
    password: str = field(repr=False)
    timeout_s: int = 30
    retry_timeout_s: float = 60.0
    tls: Tls = "preferred"
    replica_ids: tuple[int, int] | None = None

    @property
    def address(self) -> str:
        """What the server is called in messages."""
        return f"MySQL server {self.host}:{self.port}"

    def replica_id(self) -> int:
        """A number for a reader of the log."""
        return random.randint(*(self.replica_ids or (1 << 20, (1 << 31) - 1)))

    def connect(self) -> Connection[Any]:
        """A connection, when there is one to be had; each statement is committed.

        Raises:
            InputError: nobody has answered for too long.
            ConfigurationError: the server does not let this user in.
        """
        import pymysql

        outage, pauses = OutageLog(logger), exponential_backoff(self.retry_timeout_s)
        end = (
            time.monotonic() + self.retry_timeout_s
        )  # the limit holds for attempts and pauses together
        while True:
            try:
                return self._connected()
            except (pymysql.Error, RuntimeError) as error:
                reason = _reason(error)
                if isinstance(error, RuntimeError) or error.args[0] in _LASTING:
                    raise ConfigurationError(
                        f"the {self.address} refuses the connection: {reason}",
                        hint="see 'username' and 'password'",
                    ) from error
                pause_s = next(pauses, None)
                if pause_s is None or time.monotonic() > end:
                    raise InputError(f"the {self.address} does not answer: {reason}") from error
                outage.warn("waiting for the %s reason=%s", self.address, reason)
            sleep(pause_s)

    def _connected(self) -> Connection[Any]:
        import pymysql

        def connect(**tls: Any) -> Connection[Any]:
            return pymysql.connect(
                host=self.host,
                port=self.port,
                user=self.user,
                password=self.password,
                charset="utf8mb4",
                connect_timeout=self.timeout_s,
                autocommit=True,
                init_command=_SESSION,
                program_name="flowyarn",
                **tls,
            )

        if self.tls == "disabled":
            return connect(ssl_disabled=True)
        # PyMySQL itself would load all certificates of the machine, which takes longer than the
        # rest.
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        try:
            return connect(ssl=context)
        except pymysql.OperationalError as error:
            if self.tls == "required" or error.args[0] != _TLS_ERROR:
                raise
            return connect(ssl_disabled=True)

    @contextmanager
    def session(self) -> Iterator[Connection[Any]]:
        """A connection that is closed in the end; see `errors`."""
        connection = self.connect()
        try:
            with self.errors():
                yield connection
        finally:
            connection._force_close()  # closes the connection even in the middle of an answer

    @contextmanager
    def errors(self) -> Iterator[None]:
        """What the server refuses is an `InputError`; if it always will, a `ConfigurationError`."""
        import pymysql

        try:
            yield
        except (pymysql.Error, BinlogServerError, OSError) as error:
            raise self._error(error) from error

    def _error(self, error: Exception) -> FlowyarnError:
        message = f"the {self.address} cannot be read: {_reason(error)}"
        number = (
            error.number if isinstance(error, BinlogServerError) else next(iter(error.args), None)
        )
        if number not in _LASTING:
            return InputError(message)
        return ConfigurationError(
            message,
            hint=f"the user {self.user} needs SELECT on the tables, and REPLICATION SLAVE and "
            "REPLICATION CLIENT ON *.*",
        )


def replica_ids(text: str | None) -> tuple[int, int] | None:
    """Numbers for readers of the log: "5400", or a range "5400-5408".

    Raises:
        ConfigurationError: it is neither.
    """
    if text is None:
        return None
    match = re.fullmatch(r"(\d+)(?:-(\d+))?", text)
    if match is None or not 0 < int(match[1]) <= int(match[2] or match[1]) < 1 << 32:
        raise ConfigurationError(
            f"a server-id is a number or a range such as 5400-5408, not {text!r}"
        )
    return int(match[1]), int(match[2] or match[1])


def query(connection: Connection[Any], sql: str, values: Sequence[Any] = ()) -> list[Any]:
    """The rows of an answer."""
    with connection.cursor() as cursor:
        cursor.execute(sql, list(values) or None)
        return list(cursor.fetchall())


def value(connection: Connection[Any], sql: str, values: Sequence[Any] = ()) -> Any:
    """The only value of an answer."""
    return query(connection, sql, values)[0][0]


def _reason(error: BaseException) -> str:
    return str(error.args[-1] if error.args else error).strip()
