"""Translation of JDBC URLs and properties to SQLAlchemy URLs and driver arguments."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from flowyarn.errors import ConfigurationError

#: Maps the database type in a URL to the driver that the `jdbc` extra installs.
DRIVERS: Final = {
    "mysql": "mysql+pymysql",
    "mariadb": "mariadb+pymysql",
    "postgresql": "postgresql+psycopg",
    "sqlite": "sqlite",
}


class DatabaseUrl(NamedTuple):
    """The connection settings of a database, for SQLAlchemy and its driver.

    Attributes:
        drivername: The SQLAlchemy driver name, such as `mysql+pymysql`.
        parts: The arguments for `sqlalchemy.URL.create`, or the complete URL as a string.
        arguments: The arguments for the driver's `connect`.
    """

    drivername: str
    parts: Mapping[str, Any] | str
    arguments: dict[str, Any]


#: A function that converts the value of a Java driver property to arguments for the Python driver.
Translation = Callable[[str], dict[str, Any]]


def _ignore_property(value: str) -> dict[str, Any]:
    """Return no driver arguments, for a JDBC URL property that needs no translation.

    Such a property applies only to the Java driver, or requests behavior that is already in effect.
    """
    return {}


def _named(name: str, convert: Callable[[str], Any] = str) -> Translation:
    return lambda value: {name: convert(value)}


def _seconds(milliseconds: str) -> int:
    return max(int(milliseconds) // 1000, 1)


def _mysql_ssl(value: str) -> dict[str, Any]:
    mode = {"true": "REQUIRED", "false": "DISABLED"}.get(value.lower(), value.upper())
    arguments_by_mode: dict[str, dict[str, Any]] = {
        "DISABLED": {"ssl_disabled": True},
        "PREFERRED": {},
        "REQUIRED": {"ssl": {"check_hostname": False, "verify_mode": "none"}},
        "VERIFY_CA": {"ssl_verify_cert": True},
        # PyMySQL checks the host name only if `ca` is set. An empty path selects the system's CAs.
        "VERIFY_IDENTITY": {"ssl": {"ca": "", "check_hostname": True, "verify_mode": "required"}},
    }
    return arguments_by_mode[mode]


def _utf8(value: str) -> dict[str, Any]:
    if value.lower().replace("-", "") not in ("utf8", "utf8mb4"):
        raise ValueError(value)
    return {}


#: Maps the URL properties of the Java drivers for MySQL and MariaDB to functions that translate
#: them for the Python driver. The time zone properties have no effect, because times are written
#: without conversion.
_MYSQL: Final[dict[str, Translation]] = {
    "user": _named("user"),
    "password": _named("password"),
    "useSSL": _mysql_ssl,
    "sslMode": _mysql_ssl,
    "connectTimeout": _named("connect_timeout", _seconds),
    "socketTimeout": lambda value: {
        "read_timeout": _seconds(value),
        "write_timeout": _seconds(value),
    },
    "characterEncoding": _utf8,
    **dict.fromkeys(
        (
            "allowMultiQueries",
            "allowPublicKeyRetrieval",
            "autoReconnect",
            "cachePrepStmts",
            "connectionTimeZone",
            "nullCatalogMeansCurrent",
            "prepStmtCacheSize",
            "prepStmtCacheSqlLimit",
            "rewriteBatchedStatements",
            "serverTimezone",
            "tinyInt1isBit",
            "useBulkStmts",
            "useLegacyDatetimeCode",
            "useServerPrepStmts",
            "useUnicode",
            "zeroDateTimeBehavior",
        ),
        _ignore_property,
    ),
}

#: Maps the URL properties of PostgreSQL's Java driver to functions that translate them for the
#: Python driver.
_POSTGRESQL: Final[dict[str, Translation]] = {
    "user": _named("user"),
    "password": _named("password"),
    "ssl": lambda value: {} if value.lower() == "false" else {"sslmode": "verify-full"},
    "sslmode": _named("sslmode"),
    "sslrootcert": _named("sslrootcert"),
    "sslcert": _named("sslcert"),
    "sslkey": _named("sslkey"),
    "connectTimeout": _named("connect_timeout", int),
    "ApplicationName": _named("application_name"),
    "currentSchema": lambda value: {"options": f"-csearch_path={value}"},
    "options": _named("options"),
    **dict.fromkeys(
        (
            "autosave",
            "binaryTransfer",
            "defaultRowFetchSize",
            "preferQueryMode",
            "prepareThreshold",
            "reWriteBatchedInserts",
            "stringtype",
            "tcpKeepAlive",
        ),
        _ignore_property,
    ),
}

_PROPERTIES: Final = {"mysql": _MYSQL, "mariadb": _MYSQL, "postgresql": _POSTGRESQL, "sqlite": {}}

_JDBC: Final = re.compile(r"jdbc:(?P<kind>\w+):(?P<rest>[^?]*)(?:\?(?P<properties>.*))?")
_SERVER: Final = re.compile(
    r"//(?:(?P<host>\[[^]]+\]|[^:/,]*)(?::(?P<port>\d+))?)?(?:/(?P<database>.*))?"
)


def parse_url(url: str) -> DatabaseUrl:
    """Parse a JDBC or SQLAlchemy URL.

    Raises:
        ConfigurationError: If the URL is in neither format or has an unsupported property.
    """
    if not url.startswith("jdbc:"):
        drivername, separator, _ = url.partition("://")
        if not separator:
            raise ConfigurationError(
                f"{url!r} is not a database URL",
                hint="use jdbc:mysql://host:3306/name, jdbc:postgresql://host:5432/name, "
                "jdbc:sqlite:file.db, or a SQLAlchemy URL",
            )
        drivername = DRIVERS.get(drivername, drivername)
        return DatabaseUrl(drivername, drivername + url[url.index("://") :], {})
    match = _JDBC.fullmatch(url)
    kind = match["kind"] if match else url.split(":")[1]
    if match is None or kind not in DRIVERS:
        raise ConfigurationError(
            f"JDBC URLs are not supported for {kind}",
            hint="use a SQLAlchemy URL, such as oracle+oracledb://user@host/name",
        )
    if kind == "sqlite":
        return DatabaseUrl(DRIVERS[kind], {"database": match["rest"] or ":memory:"}, {})
    server = _SERVER.fullmatch(match["rest"])
    if server is None:
        raise ConfigurationError(
            f"database URL must have the form jdbc:{kind}://host:port/name",
            detail=f"got jdbc:{kind}:{match['rest']}",
            hint="use a SQLAlchemy URL to specify multiple hosts" if "," in url else None,
        )
    parts = {
        "host": (server["host"] or "127.0.0.1").strip("[]"),
        "port": int(server["port"]) if server["port"] else None,
        "database": unquote(server["database"] or "") or None,
    }
    return DatabaseUrl(DRIVERS[kind], parts, _arguments(kind, match["properties"] or ""))


def _arguments(kind: str, properties: str) -> dict[str, Any]:
    """Translate JDBC URL properties to arguments for the Python driver."""
    arguments: dict[str, Any] = {}
    for name, value in parse_qsl(properties, keep_blank_values=True):
        translate = _PROPERTIES[kind].get(name)
        if translate is None:
            raise ConfigurationError(
                f"property {name} in the database URL is not supported",
                hint="remove it, or use a SQLAlchemy URL, which accepts the properties of the "
                f"Python driver: {DRIVERS[kind]}://host/name?...",
            )
        try:
            arguments.update(translate(value))
        except (KeyError, ValueError) as error:
            raise ConfigurationError(
                f"property {name} in the database URL has an invalid value: {value!r}"
            ) from error
    return arguments
