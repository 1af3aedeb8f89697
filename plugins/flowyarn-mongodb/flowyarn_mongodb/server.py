"""Access to a MongoDB collection, with retries while the server is unavailable."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final, TypeVar

from pymongo import MongoClient, uri_parser
from pymongo.collection import Collection
from pymongo.errors import BulkWriteError, ConnectionFailure, OperationFailure, PyMongoError

from flowyarn.errors import ConfigurationError, FlowyarnError
from flowyarn.io.retry import RETRY_TIMEOUT_S, Backoff, OutageLog, retry

T = TypeVar("T")

#: The driver's server selection timeout, in milliseconds.
_SELECTION_MS: Final = 5_000

#: Codes of transient server errors, such as a primary election or a shutdown.
_TRANSIENT_ERROR_CODES: Final = frozenset(
    {6, 7, 89, 91, 189, 262, 9001, 10107, 11600, 11602, 13435, 13436}
)

_outages: Final = OutageLog(logging.getLogger(__name__))


@dataclass(frozen=True)
class MongoCollection:
    """The location of a MongoDB collection.

    Attributes:
        uri: The connection string, such as `mongodb://user:password@host:27017`.
        database: The database name.
        name: The collection name.

    Raises:
        ConfigurationError: If `uri` is not a valid MongoDB connection string.
    """

    uri: str = field(repr=False)
    database: str
    name: str

    def __post_init__(self) -> None:
        try:
            # Parsing a `mongodb+srv` URI needs a DNS lookup, so defer it until the job runs.
            if not self.uri.startswith("mongodb+srv://"):
                uri_parser.parse_uri(self.uri)
        except (PyMongoError, ValueError) as error:
            raise ConfigurationError(
                "invalid MongoDB URI",
                detail=str(error),
                hint="mongodb://localhost:27017",
            ) from error

    def open(self) -> Collection[dict[str, Any]]:
        """Open the collection with a new client.

        The caller must close `collection.database.client`.
        """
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
        """Call `action` and return its result, retrying transient errors with backoff.

        Raises:
            FlowyarnError: An instance of `kind`, if the server rejects the request or remains
                unavailable for `retry_timeout_s` seconds.
        """
        try:
            return retry(
                action,
                PyMongoError,
                Backoff(retry_timeout_s),
                is_transient=_is_transient,
                on_retry=lambda error: _outages.warn(
                    "Request to MongoDB failed; retrying reason=%s", _summarize_error(error)
                ),
            )
        except PyMongoError as error:
            is_down = isinstance(error, ConnectionFailure)
            problem = "cannot be reached" if is_down else "rejected the request"
            raise kind(
                f"MongoDB {problem}: collection {self.database}.{self.name}",
                detail=_summarize_error(error),
                hint="check the URI and that the server is running"
                if _is_transient(error)
                else None,
            ) from error


def _is_transient(error: PyMongoError) -> bool:
    """Return whether the error is transient, so that a retry may succeed."""
    if isinstance(error, BulkWriteError):
        return bool(error.details and error.details.get("writeConcernErrors")) and not (
            error.details.get("writeErrors")
        )
    if isinstance(error, OperationFailure):
        return error.code in _TRANSIENT_ERROR_CODES
    return isinstance(error, ConnectionFailure)


def _summarize_error(error: PyMongoError) -> str:
    """Return a short error summary; a full bulk write error quotes all its documents."""
    if isinstance(error, BulkWriteError) and (failed := (error.details or {}).get("writeErrors")):
        return f"{len(failed)} writes failed; first error: {failed[0].get('errmsg')}"
    return str(error).partition(", Topology Description")[0]
