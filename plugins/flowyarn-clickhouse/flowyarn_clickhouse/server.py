"""Speaks to ClickHouse over HTTP."""

from __future__ import annotations

import logging
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from decimal import Decimal
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from typing import Final, TypeVar
from urllib.parse import urlencode, urlsplit

from flowyarn.errors import ConfigurationError, FlowyarnError, ServiceError
from flowyarn.io.retry import RETRY_TIMEOUT_S, OutageLog, exponential_backoff, sleep

T = TypeVar("T")

#: How long the server may say nothing (s). It says nothing while it sorts.
TIMEOUT_S: Final = 300.0

#: Errors of a server that does the same later: too busy, too many parts, no keeper ...
_PASSING: Final = frozenset({159, 202, 203, 209, 210, 236, 241, 242, 252, 279, 319, 999})

_outages: Final = OutageLog(logging.getLogger(__name__))


class RefusedError(Exception):
    """The server refuses a query.

    Attributes:
        code: ClickHouse's number of the reason; 0 if the answer has none.
    """

    def __init__(self, text: str) -> None:
        super().__init__(text)
        found = re.match(r"Code: (\d+)", text)
        self.code = int(found[1]) if found else 0


@dataclass(frozen=True)
class ClickHouse:
    """Where the server is, and who asks.

    Attributes:
        url: `http://host:8123`, or `https://host:8443`.
        username, password: who logs in.
        database: that of tables that are named without one.
    """

    url: str
    username: str = "default"
    password: str = field(default="", repr=False)
    database: str = "default"

    def __post_init__(self) -> None:
        if urlsplit(self.url).scheme not in ("http", "https") or not urlsplit(self.url).hostname:
            raise ConfigurationError(
                f"{self.url!r} is no address of ClickHouse's HTTP interface",
                hint="http://localhost:8123",
            )

    def ask(self, query: str, data: bytes | None = None, **settings: object) -> HTTPResponse:
        """The answer to a query, to be read and closed.

        Args:
            query: ends with FORMAT, if there are data.
            data: what is inserted.
            settings: of ClickHouse, for this query.

        Raises:
            RefusedError: the server refuses it.
            OSError, HTTPException: it cannot be reached.
        """
        address = urlsplit(self.url)
        parameters = {"database": self.database, **settings}
        if data is not None:
            parameters["query"] = query
        kind = HTTPSConnection if address.scheme == "https" else HTTPConnection
        port = address.port or (8443 if address.scheme == "https" else 8123)
        connection = kind(str(address.hostname), port, timeout=TIMEOUT_S)
        try:
            connection.request(
                "POST",
                f"{address.path or '/'}?{urlencode(parameters)}",
                query.encode() if data is None else data,
                {
                    "X-ClickHouse-User": self.username,
                    "X-ClickHouse-Key": self.password,
                    "Connection": "close",  # so the answer has the connection for itself
                },
            )
            answer = connection.getresponse()
            if answer.status != 200:
                with answer:
                    raise RefusedError(answer.read().decode(errors="replace").strip())
            return answer
        except BaseException:
            connection.close()
            raise

    def lines(self, query: str) -> list[str]:
        """The one column of a short answer."""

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
        """Do something again and again while the server is away or busy.

        Raises:
            kind: the server refuses it, or is away for `retry_timeout_s`.
        """
        pauses = exponential_backoff(retry_timeout_s)
        while True:
            try:
                return action()
            except RefusedError as error:
                pause_s = next(pauses, None) if error.code in _PASSING else None
                if pause_s is None:
                    raise kind(f"ClickHouse at {self.url} refuses", detail=str(error)) from error
                reason: Exception = error
            except (OSError, HTTPException) as error:
                pause_s = next(pauses, None)
                if pause_s is None:
                    raise kind(
                        f"ClickHouse at {self.url} cannot be reached",
                        detail=str(error) or type(error).__name__,
                        hint="check the url, and that the server runs",
                    ) from error
                reason = error
            _outages.warn("ClickHouse at %s is asked again reason=%s", self.url, reason)
            sleep(pause_s)


def quoted(name: str) -> str:
    """A name as SQL has it; that of a table may have its database in front."""
    escaped = name.replace("\\", "\\\\").replace("`", "``")
    return ".".join([f"`{part}`" for part in escaped.split(".")])


def literal(value: object) -> str:
    """A value as SQL has it."""
    if isinstance(value, bool | int | float | Decimal):
        return str(value)
    if isinstance(value, bytes):
        return f"unhex('{value.hex()}')"
    text = str(value).replace("\\", "\\\\").replace("'", "\\'")
    return f"'{text}'"
