"""Client for the ClickHouse HTTP interface."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from typing import Final, TypeVar
from urllib.parse import urlencode, urlsplit

from flowyarn.errors import ConfigurationError, FlowyarnError, ServiceError
from flowyarn.io.retry import RETRY_TIMEOUT_S, Backoff, OutageLog, retry
from flowyarn.system.http import HttpClient, Response

T = TypeVar("T")

#: Socket timeout in seconds. The server sends no data while it sorts.
TIMEOUT_S: Final = 300.0

#: Codes of transient errors, such as an overloaded server, too many parts or a Keeper outage.
_TRANSIENT_ERROR_CODES: Final = frozenset(
    {159, 202, 203, 209, 210, 236, 241, 242, 252, 279, 319, 999}
)

_outages: Final = OutageLog(logging.getLogger(__name__))


class QueryRejectedError(Exception):
    """The server rejected a query.

    Attributes:
        code: The ClickHouse error code, or 0 if the response contains none.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        match = re.match(r"Code: (\d+)", text)
        self.code = int(match[1]) if match else 0


@dataclass(frozen=True)
class ClickHouse:
    """The address of a ClickHouse server and the credentials to connect with.

    Attributes:
        url: The URL of the HTTP interface, such as `http://host:8123` or `https://host:8443`.
        username: The user to log in as.
        password: The user's password.
        database: The database for unqualified table names.
    """

    url: str
    username: str = "default"
    password: str = field(default="", repr=False)
    database: str = "default"

    def __post_init__(self) -> None:
        if urlsplit(self.url).scheme not in ("http", "https") or not urlsplit(self.url).hostname:
            raise ConfigurationError(
                f"invalid URL for the ClickHouse HTTP interface: {self.url!r}",
                hint="http://localhost:8123",
            )

    def ask(self, query: str, data: bytes | None = None, **settings: object) -> Response:
        """Send a query and return the response, which the caller must read and close.

        Args:
            query: The SQL statement. It must end with a FORMAT clause if `data` is passed.
            data: The data to insert.
            settings: ClickHouse settings for this query.

        Raises:
            QueryRejectedError: If the server rejects the query.
            OSError: If the server is unreachable.
        """
        address = urlsplit(self.url)
        parameters = {"database": self.database, **settings}
        if data is not None:
            parameters["query"] = query
        default_port = ":8443" if address.scheme == "https" else ":8123"
        server = f"{address.scheme}://{address.netloc}{'' if address.port else default_port}"
        with HttpClient(server, TIMEOUT_S) as client:
            response = client.request(
                "POST",
                f"{address.path or '/'}?{urlencode(parameters)}",
                query.encode() if data is None else data,
                {"X-ClickHouse-User": self.username, "X-ClickHouse-Key": self.password},
            )
        if response.status != 200:
            with response:
                raise QueryRejectedError(response.read().decode(errors="replace").strip())
        return response

    def lines(self, query: str) -> list[str]:
        """Run a query with a small, single-column result and return the values as strings."""

        def read() -> list[str]:
            with self.ask(f"{query} FORMAT TabSeparatedRaw") as answer:
                return answer.read().decode().splitlines()

        return self.with_retry(read, ServiceError)

    def with_retry(
        self,
        action: Callable[[], T],
        kind: type[FlowyarnError],
        retry_timeout_s: float = RETRY_TIMEOUT_S,
    ) -> T:
        """Call `action`, retrying with exponential backoff while the server is unavailable or busy.

        Raises:
            kind: If the server rejects the request or is unavailable for `retry_timeout_s` seconds.
        """
        try:
            return retry(
                action,
                (QueryRejectedError, OSError),
                Backoff(retry_timeout_s),
                is_transient=lambda error: (
                    not isinstance(error, QueryRejectedError)
                    or error.code in _TRANSIENT_ERROR_CODES
                ),
                on_retry=lambda error: _outages.warn(
                    "Request to ClickHouse at %s failed; retrying reason=%s", self.url, error
                ),
            )
        except QueryRejectedError as error:
            message = f"ClickHouse at {self.url} rejected the request"
            raise kind(message, detail=str(error)) from error
        except OSError as error:
            raise kind(
                f"ClickHouse at {self.url} cannot be reached",
                detail=str(error) or type(error).__name__,
                hint="check the URL and that the server is running",
            ) from error


def quoted(name: str) -> str:
    """Return a quoted SQL identifier. A table name may be qualified with its database."""
    escaped = name.replace("\\", "\\\\").replace("`", "``")
    return ".".join([f"`{part}`" for part in escaped.split(".")])


def literal(value: object) -> str:
    """Return a value as a SQL literal."""
    if isinstance(value, bool | int | float | Decimal):
        return str(value)
    if isinstance(value, bytes):
        return f"unhex('{value.hex()}')"
    text = str(value).replace("\\", "\\\\").replace("'", "\\'")
    return f"'{text}'"
