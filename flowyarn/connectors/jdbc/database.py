"""The one door to a database: connections, and what the errors of its driver mean to a person.

SQLAlchemy finds the driver and knows its ways; records go straight to the driver.
"""

from __future__ import annotations

import importlib.util
import logging
import ssl
import time
from collections.abc import Mapping
from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.jdbc.options import JdbcConnectionOptions
from flowyarn.connectors.jdbc.urls import DRIVERS, parse_url
from flowyarn.connectors.postgres_errors import refusal_may_pass
from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn.io.retry import OutageLog, exponential_backoff, sleep
from flowyarn.system.read_only import is_read_only
from flowyarn.system.text import printable, shortened

if TYPE_CHECKING:
    from sqlalchemy import URL, Engine

logger = logging.getLogger(__name__)

#: How long one attempt to connect may take, s, unless the URL sets it.
_CONNECT_TIMEOUT_S: Final = 10

#: The drivers that `flowyarn[jdbc]` installs, by kind of database.
_PACKAGES: Final = {"mysql": "pymysql", "mariadb": "pymysql", "postgresql": "psycopg"}

#: MySQL's error numbers after which a later attempt to connect may succeed: nobody answers, or the
#: server is starting, ending or full. Numbers from 2000 on are those of the client.
_MYSQL_PASSING: Final = (1040, 1053, 1203, 1226, 2002, 2003, 2005, 2006, 2013)

#: The bit in MySQL's protocol by which a server says that it supports TLS.
_MYSQL_CLIENT_SSL: Final = 0x800

#: The statement that makes a session reject writes, by kind of database.
_READ_ONLY_SESSION: Final = {
    "mariadb": "SET SESSION TRANSACTION READ ONLY",
    "mysql": "SET SESSION TRANSACTION READ ONLY",
    "postgresql": "SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY",
    "sqlite": "PRAGMA query_only = ON",
}

#: Classes of SQLSTATE that a retry cannot mend: the statement, the data or the rights are wrong.
_LASTING_STATES: Final = ("0A", "21", "22", "23", "25", "28", "42")


class Database:
    """A database that a program names. Plain configuration: it travels to tasks.

    Args:
        options: where it is.
        failure: what is raised when it does not answer.

    Raises:
        ConfigurationError: the URL cannot be understood, or a package is missing.
    """

    def __init__(self, options: JdbcConnectionOptions, failure: type[FlowyarnError]) -> None:
        self._failure = failure
        self._url = parse_url(options.get_db_url())
        self._user = options.get_user_name()
        self._password = options.get_password()
        self._timeout_s = options.get_connection_check_timeout_seconds()
        #: The kind of database: mysql, mariadb, postgresql, sqlite, or another name that SQLAlchemy
        #: knows.
        self.kind = self._url.drivername.partition("+")[0]
        packages = ["sqlalchemy"]
        if self._url.drivername == DRIVERS.get(self.kind) and self.kind in _PACKAGES:
            packages.append(_PACKAGES[self.kind])
        missing = [package for package in packages if importlib.util.find_spec(package) is None]
        if missing:
            raise ConfigurationError(
                f"the JDBC connector needs {' and '.join(missing)}",
                hint="pip install 'flowyarn[jdbc]'",
            )

        #: Arguments for the driver that the first connection has found out, such as the use of TLS.
        self._learned: dict[str, Any] = {}

    def __getstate__(self) -> dict[str, Any]:
        state = {name: value for name, value in self.__dict__.items() if name != "engine"}
        return {**state, "_learned": {}}

    @cached_property
    def engine(self) -> Engine:
        """SQLAlchemy's, for queries.

        Raises:
            ConfigurationError: SQLAlchemy does not know the URL, or the driver is not installed.
        """
        from sqlalchemy import create_engine
        from sqlalchemy.exc import ArgumentError
        from sqlalchemy.pool import NullPool

        try:
            # SQLAlchemy's pool is off: it could close a connection in the middle of other work.
            return create_engine(self._sqlalchemy_url(), poolclass=NullPool, creator=self.connect)
        except ArgumentError as error:
            raise ConfigurationError(f"the URL of the database is wrong: {error}") from error
        except ImportError as error:
            raise ConfigurationError(
                f"the driver of {self._url.drivername} is not installed: {error}",
                hint="pip install the package that SQLAlchemy's page on that database names",
            ) from error

    def _sqlalchemy_url(self) -> URL:
        from sqlalchemy import URL, make_url

        drivername, parts, _ = self._url
        url = make_url(parts) if isinstance(parts, str) else URL.create(drivername, **parts)
        if self._user is not None:
            url = url.set(username=self._user)
        return url if self._password is None else url.set(password=self._password)

    @cached_property
    def address(self) -> str:
        """What the database is called in messages: without a password."""
        url = self._sqlalchemy_url()
        where = f"{url.host}:{url.port}/" if url.port else f"{url.host}/" if url.host else ""
        return f"{self.kind} database {where}{url.database or ''}"

    # ------------------------------------------------------------------------------ connections

    def connect(self) -> Any:
        """A connection of the driver's (PEP 249), when there is one to be had.

        Raises:
            FlowyarnError: nobody has answered for as long as the program waits.
            ConfigurationError: it does not let this user in, or has no such database.
        """
        dialect = self.engine.dialect
        arguments, keywords = dialect.create_connect_args(self._sqlalchemy_url())
        if self.kind in _PACKAGES:
            keywords.setdefault("connect_timeout", _CONNECT_TIMEOUT_S)
        keywords.update(self._learned, **self._url.arguments)
        outage, pauses = OutageLog(logger), exponential_backoff(self._timeout_s)
        end = time.monotonic() + self._timeout_s  # the limit holds for attempts and pauses together
        while True:
            try:
                connection = dialect.connect(*arguments, **keywords)
                if self.driver.__name__ == "pymysql" and not _says_tls(keywords):
                    self._learned = _mysql_tls(connection)
                if is_read_only() and self.enforces_read_only:
                    connection.cursor().execute(_READ_ONLY_SESSION[self.kind])
                    connection.commit()
                return connection
            except self.driver.Error as error:
                if not self._may_be_back(error):
                    raise ConfigurationError(
                        f"the {self.address} refuses the connection: {reason_of(error)}",
                        hint="see the user, the password and the name of the database",
                    ) from error
                pause_s = next(pauses, None)
                if pause_s is None or time.monotonic() > end:
                    raise self._failure(
                        f"the {self.address} does not answer: {reason_of(error)}"
                    ) from error
                outage.warn("waiting for the %s reason=%s", self.address, reason_of(error))
            sleep(pause_s)

    @property
    def enforces_read_only(self) -> bool:
        """Whether connections reject writes in read-only mode."""
        return self.kind in _READ_ONLY_SESSION

    @property
    def driver(self) -> Any:
        """The driver's module: it has the classes of errors."""
        return self.engine.dialect.dbapi

    def _may_be_back(self, error: Exception) -> bool:
        """Whether a connection failed for a reason that may pass."""
        number = error.args[0] if error.args else None
        if isinstance(number, int):
            return number in _MYSQL_PASSING
        return refusal_may_pass(str(error))

    def may_pass(self, error: Exception) -> bool:
        """Whether a statement failed for a reason that may be gone when it is sent again."""
        driver = self.driver
        lasting = (driver.DataError, driver.IntegrityError, driver.ProgrammingError)
        if not isinstance(error, driver.Error) or isinstance(error, lasting):
            return False
        return (getattr(error, "sqlstate", None) or "")[:2] not in _LASTING_STATES


def _says_tls(keywords: Mapping[str, Any]) -> bool:
    return any(name.startswith("ssl") for name in keywords)


def _mysql_tls(connection: Any) -> dict[str, Any]:
    """How to connect to the same server again: with TLS if it has that, and without checks.

    PyMySQL does the same by itself, but reads all of the machine's certificates each time. That
    takes a hundred times as long as the rest.
    """
    if not connection.server_capabilities & _MYSQL_CLIENT_SSL:
        return {"ssl_disabled": True}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return {"ssl": context}


def reason_of(error: BaseException) -> str:
    """What a driver's error says in its first line."""
    said = error.args[-1] if error.args and isinstance(error.args[-1], str) else str(error)
    lines = said.strip().splitlines() or [type(error).__name__]
    return shortened(printable(lines[0]), 400)


def closed_quietly(connection: Any) -> None:
    """Roll back and close a connection that may be broken.

    (SQLite would keep the lock of one that is only closed, as long as an error refers to it.)
    """
    for step in (connection.rollback, connection.close):
        try:
            step()
        except Exception as error:
            # Classes of errors differ between drivers, and sockets have their own.
            logger.debug("a connection did not end well reason=%s", error)
