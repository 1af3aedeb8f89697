"""Reaches a collection, however long its server is away."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from pymongo import MongoClient, uri_parser
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, ConnectionFailure, OperationFailure, PyMongoError

from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn.io.retry import RETRY_TIMEOUT_S, OutageLog, exponential_backoff, sleep

T = TypeVar("T")

#: How long the driver looks for a server before it says that there is none (ms).
_SELECTION_MS: Final = 5_000

#: Errors of a server that does the same later: it steps down, is no primary yet, shuts down ...
_PASSING: Final = frozenset({6, 7, 89, 91, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436})

_outages: Final = OutageLog(logging.getLogger(__name__))


@dataclass(frozen=True)
class MongoCollection:
    """Where documents are.

    Attributes:
        uri: `mongodb://user:password@host:27017`.
        database, name: which collection of that server.

    Raises:
        ConfigurationError: that is no address of MongoDB.
    """

    uri: str = field(repr=False)
    database: str
    name: str

    def __post_init__(self) -> None:
        try:
            # (Names of `mongodb+srv` are looked up when a job runs.)
            if not self.uri.startswith("mongodb+srv://"):
                uri_parser.parse_uri(self.uri)
        except (PyMongoError, ValueError) as error:
            raise ConfigurationError(
                "the uri of MongoDB is not valid",
                detail=str(error),
                hint="mongodb://localhost:27017",
            ) from error

    def open(self) -> Collection[dict[str, Any]]:
        """The collection, by a client of its own: close `collection.database.client`."""
        client: MongoClient[dict[str, Any]] = MongoClient(
            self.uri, serverSelectionTimeoutMS=_SELECTION_MS, appname="flowyarn"
        )
        return client[self.database][self.name]

    def with_retry(
        self,
        action: Callable[[], T],
        kind: type[FlowyarnError],
        retry_timeout_s: float = RETRY_TIMEOUT_S,
    ) -> T:
        """Do something again and again while the server is away.

        Raises:
            kind: the server refuses it, or is away for `retry_timeout_s`.
        """
        pauses = exponential_backoff(retry_timeout_s)
        while True:
            try:
                return action()
            except PyMongoError as error:
                pause_s = next(pauses, None) if _passes(error) else None
                if pause_s is None:
                    does = (
                        "cannot be reached" if isinstance(error, ConnectionFailure) else "refuses"
                    )
                    raise kind(
                        f"MongoDB {does}: collection {self.database}.{self.name}",
                        detail=_told(error),
                        hint="check the uri, and that the server runs" if _passes(error) else None,
                    ) from error
                _outages.warn("MongoDB is asked again reason=%s", _told(error))
            sleep(pause_s)


def _passes(error: PyMongoError) -> bool:
    """Whether the same may work later."""
    if isinstance(error, BulkWriteError):
        return bool(error.details and error.details.get("writeConcernErrors")) and not (
            error.details.get("writeErrors")
        )
    if isinstance(error, OperationFailure):
        return error.code in _PASSING
    return isinstance(error, ConnectionFailure)


def _told(error: PyMongoError) -> str:
    """An error in a line or two: that of a bulk quotes all its documents."""
    if isinstance(error, BulkWriteError) and (failed := (error.details or {}).get("writeErrors")):
        return f"{len(failed)} writes failed, the first with: {failed[0].get('errmsg')}"
    return str(error).partition(", Topology Description")[0]
