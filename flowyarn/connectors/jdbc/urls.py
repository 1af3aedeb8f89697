"""Translation of JDBC URLs and properties to SQLAlchemy URLs and driver arguments."""

from __future__ import annotations

import codecs
import logging
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl, unquote

from flowyarn.config.check import without_secrets
from flowyarn.errors import ConfigurationError

logger = logging.getLogger(__name__)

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
        properties: The properties of a JDBC URL.
    """

    drivername: str
    parts: Mapping[str, Any] | str
    arguments: dict[str, Any]
    properties: Mapping[str, str] = {}


#: A function that converts the value of a Java driver property to arguments for the Python driver.
Translation = Callable[[str], dict[str, Any]]


def _ignore_property(value: str) -> dict[str, Any]:
    """Return no driver arguments, for a JDBC URL property that needs no translation.

    Such a property applies only to the Java driver, requests behavior that is already in effect, or
    is evaluated elsewhere.
    """
    return {}


def _named(name: str, convert: Callable[[str], Any] = str) -> Translation:
    return lambda value: {name: convert(value)}


def _timeouts(*names: str) -> Translation:
    """Return the translation of a timeout in milliseconds, in which 0 selects the default."""
    return lambda value: dict.fromkeys(names, max(int(value) // 1000, 1)) if int(value) else {}


def _one_of(*choices: str) -> Translation:
    def validate(value: str) -> dict[str, Any]:
        if value.lower() not in choices:
            raise ValueError(value)
        return {}

    return validate


_boolean: Final = _one_of("true", "yes", "false", "no")


def is_enabled(properties: Mapping[str, str], name: str, default: bool = False) -> bool:
    """Return the value of a Boolean property of a JDBC URL."""
    return properties[name].lower() in ("true", "yes") if name in properties else default


def _legacy_ssl_mode(kind: str, properties: Mapping[str, str]) -> str:
    """Return the `sslMode` that the older TLS properties of MySQL's Java driver select."""
    if not is_enabled(properties, "useSSL", default=True):
        return "DISABLED"
    if is_enabled(properties, "verifyServerCertificate"):
        return "VERIFY_CA"
    # In MariaDB's Java driver, `useSSL` requires TLS.
    is_required = kind == "mariadb" and is_enabled(properties, "useSSL")
    return "REQUIRED" if is_required or is_enabled(properties, "requireSSL") else "PREFERRED"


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


def _encoding(value: str) -> dict[str, Any]:
    """Validate an encoding. Connections always use UTF-8, which the server converts."""
    codecs.lookup(value.lower().removesuffix("mb4"))
    return {}


#: Maps the URL properties of the Java drivers for MySQL and MariaDB to functions that translate
#: them for the Python driver. The time zone properties have no effect, because times are written
#: without conversion.
_MYSQL: Final[dict[str, Translation]] = {
    "user": _named("user"),
    "password": _named("password"),
    "sslMode": _mysql_ssl,
    "connectTimeout": _timeouts("connect_timeout"),
    "socketTimeout": _timeouts("read_timeout", "write_timeout"),
    "characterEncoding": _encoding,
    "connectionCollation": lambda value: {"charset": value.partition("_")[0], "collation": value},
    "sessionVariables": lambda value: {"init_command": f"SET {value.replace(';', ',')}"},
    "zeroDateTimeBehavior": _one_of("exception", "round", "convert_to_null", "converttonull"),
    **dict.fromkeys(
        ("requireSSL", "tinyInt1isBit", "useSSL", "verifyServerCertificate", "yearIsDateType"),
        _boolean,
    ),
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
            "useBulkStmts",
            "useCursorFetch",
            "useLegacyDatetimeCode",
            "useServerPrepStmts",
            "useUnicode",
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
    "currentSchema": lambda value: {
        "options": "-csearch_path=" + re.sub(r"[\s\\]", r"\\\g<0>", value)
    },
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

#: Matches the names of properties for encryption, authentication and proxies. Ignoring such a
#: property could weaken a connection's security.
_SECURITY_PROPERTY: Final = re.compile(
    r"ssl|tls|cert|keystore|truststore|rsa|auth|gss|kerberos|jaas|socks|socketFactory|channelBinding",
    re.IGNORECASE,
)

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
                f"{without_secrets(url)!r} is not a database URL",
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
            detail=without_secrets(f"got jdbc:{kind}:{match['rest']}"),
            hint="use a SQLAlchemy URL to specify multiple hosts" if "," in url else None,
        )
    parts = {
        "host": (server["host"] or "127.0.0.1").strip("[]"),
        "port": int(server["port"]) if server["port"] else None,
        "database": unquote(server["database"] or "") or None,
    }
    properties = dict(parse_qsl(match["properties"] or "", keep_blank_values=True))
    return DatabaseUrl(DRIVERS[kind], parts, _arguments(kind, properties), properties)


def _arguments(kind: str, properties: Mapping[str, str]) -> dict[str, Any]:
    """Translate JDBC URL properties to arguments for the Python driver."""
    arguments: dict[str, Any] = {}
    if kind != "postgresql" and "sslMode" not in properties:
        arguments.update(_mysql_ssl(_legacy_ssl_mode(kind, properties)))
    for name, value in properties.items():
        translate = _PROPERTIES[kind].get(name)
        if translate is None and _SECURITY_PROPERTY.search(name):
            raise ConfigurationError(
                f"property {name} in the database URL is not supported",
                hint="remove it, or use a SQLAlchemy URL, which accepts the properties of the "
                f"Python driver: {DRIVERS[kind]}://host/name?...",
            )
        if translate is None:
            # The Java drivers also ignore unknown properties, and many URLs contain some.
            logger.warning("Ignoring a property of the database URL name=%s", name)
            continue
        try:
            translated = translate(value)
        except (LookupError, ValueError) as error:
            raise ConfigurationError(
                f"property {name} in the database URL has an invalid value: {value!r}"
            ) from error
        if "options" in translated and "options" in arguments:
            translated["options"] += f" {arguments['options']}"
        arguments.update(translated)
    return arguments
