"""An HTTP client for the bulk API that Elasticsearch 6 to 9 and OpenSearch share.

The official clients are not used because they reject servers of the other product or of another
version.
"""

from __future__ import annotations

import json
import logging
import ssl
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult

from flowyarn.errors import OutputError
from flowyarn.io.retry import (
    RETRY_TIMEOUT_S,
    START_RETRY_TIMEOUT_S,
    Backoff,
    OutageLog,
    retry,
)
from flowyarn.system.http import HttpClient, verifying_context

#: The path of the bulk API. `filter_path` reduces the response to each document's status and error,
#: which suffice to identify failures.
_BULK: Final = "/_bulk?filter_path=errors,items.*.status,items.*.error"

#: HTTP statuses that are retried, whether they apply to a whole bulk request or to a single
#: document. 429 means too many requests, and 503 means that a shard or node is unavailable. Proxies
#: return 502 and 504.
_RETRYABLE_STATUSES: Final = frozenset({429, 502, 503, 504})
_FULL: Final = "is temporarily rejecting documents"


@dataclass(frozen=True)
class Cluster:
    """The connection settings of a cluster.

    Attributes:
        product: The product name used in messages.
        hosts: The scheme, host and port of one or more nodes.
        path_prefix: The prefix of all request paths, such as "/search", or an empty string.
        headers: The headers sent with every request.
        username: The username, used only in messages.
        connect_timeout_s: The connection timeout.
        socket_timeout_s: The maximum time to wait for data from the server.
        ca_certificates: The trusted CA certificates in PEM format, or None for the system's CAs.
        allow_insecure: Whether to skip certificate verification.
        backoff: The schedule of retries, or None for the default.
    """

    product: str
    hosts: tuple[SplitResult, ...]
    path_prefix: str
    headers: Mapping[str, str] = field(repr=False)
    username: str | None
    connect_timeout_s: float
    socket_timeout_s: float
    ca_certificates: str | None = field(repr=False)
    allow_insecure: bool
    backoff: Backoff | None


class PermanentFailure(NamedTuple):
    """An operation that failed with a non-retryable error.

    Attributes:
        operation: The operation's lines in the bulk request.
        status: The HTTP status.
        error: The error object that the server returned.
    """

    operation: bytes
    status: int
    error: Mapping[str, Any]


class _Unavailable(Exception):
    """A transient failure that can be retried.

    Args:
        state: A phrase that describes the cluster's state, such as "cannot be reached".
        cause: The underlying reason.
        progress: Whether the server accepted part of the request.
    """

    def __init__(self, state: str, cause: str, progress: bool = False) -> None:
        super().__init__(state, cause)
        self.state = state
        self.cause = cause
        self.progress = progress


class BulkClient:
    """A bulk API client that retries transient failures.

    Only `abort` may be called concurrently with other methods.

    Args:
        cluster: The connection settings.
        first_host: The index of the host to try first.
    """

    def __init__(self, cluster: Cluster, first_host: int = 0) -> None:
        self._cluster = cluster
        self.product = cluster.product
        self._host = first_host % len(cluster.hosts)
        self._client: HttpClient | None = None
        self._closed = threading.Event()
        self._outages = OutageLog(logging.getLogger(__name__))

    def connect(self) -> None:
        """Check that a server is reachable and accepts the credentials.

        Raises:
            OutputError: If no server is reachable or authentication fails.
        """
        # Ignore a "forbidden" response to GET /. A user with only write permission receives it,
        # although the credentials were accepted.
        self._retry(lambda: self._request("GET", "/"), START_RETRY_TIMEOUT_S)

    def bulk(self, operations: Sequence[bytes]) -> list[PermanentFailure]:
        """Send operations in a bulk request, and resend those that fail transiently.

        All later operations on the same document are also resent, which preserves their order.

        Returns:
            The operations that the server rejected permanently.

        Raises:
            OutputError: If the server rejects the whole request or the retries are exhausted.
        """
        rejected: list[PermanentFailure] = []

        def attempt() -> None:
            nonlocal operations
            status, content = self._request("POST", _BULK, b"".join(operations))
            if status != 200 or b'"errors"' not in content:
                raise self._rejection_error(status, content)
            retryable, cause = self._classify_results(operations, json.loads(content), rejected)
            progress, operations = len(retryable) < len(operations), retryable
            if retryable:
                raise _Unavailable(_FULL, cause, progress)

        self._retry(attempt, RETRY_TIMEOUT_S, lambda: f": {len(operations)} documents pending")
        return rejected

    def _classify_results(
        self, operations: Sequence[bytes], response: Any, rejected: list[PermanentFailure]
    ) -> tuple[list[bytes], str]:
        """Sort the failures in a bulk response into retryable and permanent ones.

        Return the operations to retry, and the error text of the last retryable failure. Append the
        permanent failures to `rejected`.
        """
        retryable: list[bytes] = []
        cause = ""
        if not response["errors"]:
            return retryable, cause
        retried_documents: set[tuple[str, str]] = set()
        for operation, item in zip(operations, response["items"], strict=True):
            (result,) = item.values()
            if "error" in result and result["status"] in _RETRYABLE_STATUSES:
                retryable.append(operation)
                cause = reason_of(result["error"])
                if (document := _document_of(operation)) is not None:
                    retried_documents.add(document)
            elif retried_documents and _document_of(operation) in retried_documents:
                # The operation was executed out of order, so its result does not count.
                retryable.append(operation)
            elif "error" in result:
                rejected.append(PermanentFailure(operation, result["status"], result["error"]))
        return retryable, cause

    # ------------------------------------------------------------------------------------- retries

    def _retry(
        self, action: Callable[[], object], timeout_s: float, backlog: Callable[[], str] = str
    ) -> None:
        """Call `action`, retrying transient failures until the backoff is exhausted.

        `backlog` returns a description of the pending documents, which is included in retry
        warnings.
        """
        try:
            retry(
                action,
                _Unavailable,
                self._cluster.backoff or Backoff(timeout_s),
                is_transient=lambda _: not self._closed.is_set(),
                is_progress=lambda error: error.progress,
                on_retry=lambda error: self._outages.warn(
                    "%s %s%s reason=%s", self.product, error.state, backlog(), error.cause
                ),
                sleep=self._closed.wait,
            )
        except _Unavailable as error:
            raise OutputError(
                f"{self.product} at {self._addresses()} {error.state}",
                detail=error.cause,
                hint="check that the cluster is up and that set_hosts() uses the right scheme "
                "(http:// or https://); use set_bulk_flush_backoff_strategy() to retry for longer",
            ) from error

    def _addresses(self) -> str:
        return ", ".join(host.geturl() + self._cluster.path_prefix for host in self._cluster.hosts)

    # -------------------------------------------------------------------------------- requests

    def _request(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        """Return the status and body from the first host that responds.

        Raises:
            _Unavailable: If no host responds or the status is retryable.
            OutputError: If authentication or certificate verification fails.
        """
        # The server may have closed an idle connection. Allow one extra attempt for that case,
        # without switching hosts or waiting.
        tries = len(self._cluster.hosts) + (self._client is not None)
        while True:
            used = self._client is not None
            try:
                status, content = self._exchange(method, path, body)
                break
            except ssl.SSLCertVerificationError as error:
                raise OutputError(
                    f"the certificate of {self.product} at {self._address()} is not valid",
                    detail=error.verify_message,
                    hint="pass the certificate of the issuing CA to set_ca_certificates()",
                ) from error
            except OSError as error:
                cause = f"{self._address()}: {str(error) or type(error).__name__}"
                self._disconnect()
                if not used:
                    self._host = (self._host + 1) % len(self._cluster.hosts)
                tries -= 1
                if not tries or self._closed.is_set():
                    raise _Unavailable("cannot be reached", cause) from error
        if status in _RETRYABLE_STATUSES:
            raise _Unavailable(_FULL, f"{self._address()}: {status} {_text(content)}")
        if status == 401:
            raise self._rejection_error(status, content)
        return status, content

    def _exchange(self, method: str, path: str, body: bytes | None) -> tuple[int, bytes]:
        if self._client is None:
            self._client = self._new_client()
        headers = {"Content-Type": "application/x-ndjson", **self._cluster.headers}
        target = self._cluster.path_prefix + path
        with self._client.request(method, target, body, headers) as response:
            return response.status, response.read()

    def _new_client(self) -> HttpClient:
        host, cluster = self._cluster.hosts[self._host], self._cluster
        context = None
        if host.scheme == "https":
            context = verifying_context(cluster.ca_certificates)
            if cluster.allow_insecure:
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
        return HttpClient(
            host.geturl(),
            cluster.socket_timeout_s,
            connect_timeout_s=cluster.connect_timeout_s,
            ssl_context=context,
            keep_alive=True,
        )

    def _disconnect(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            client.close()

    def _address(self) -> str:
        return self._cluster.hosts[self._host].geturl() + self._cluster.path_prefix

    def _rejection_error(self, status: int, content: bytes) -> OutputError:
        """Return the error to raise when the server rejects a whole request."""
        product, address = self._cluster.product, self._address()
        if status in (401, 403):
            principal = (
                f"the user {self._cluster.username}"
                if self._cluster.username
                else "the credentials"
            )
            return OutputError(
                f"{product} at {address} rejected {principal}",
                detail=_text(content),
                hint="check set_connection_username() and set_connection_password()",
            )
        hint = None
        if status == 413:
            hint = "reduce the bulk request size with set_bulk_flush_max_size_mb()"
        elif status in (404, 405):
            hint = "check set_hosts() and set_connection_path_prefix()"
        elif b"[_type]" in content:
            hint = "omit doc_type: Elasticsearch 8 and later do not support document types"
        return OutputError(
            f"{product} at {address} rejected a bulk request",
            detail=f"{status} {_text(content)}",
            hint=hint,
        )

    def abort(self) -> None:
        """Fail the in-flight request and stop all retries. Can be called from any thread."""
        self._closed.set()
        if (client := self._client) is not None:
            client.abort()

    def close(self) -> None:
        """Close the connection. No request may be in flight."""
        self._disconnect()


def _document_of(operation: bytes) -> tuple[str, str] | None:
    """Return the index and ID of an operation's document, or None for a generated ID."""
    (parameters,) = json.loads(operation.partition(b"\n")[0]).values()
    document_id = parameters.get("_id")
    return None if document_id is None else (parameters["_index"], str(document_id))


def reason_of(error: Any) -> str:
    """Format a server error, followed by its chain of causes."""
    if not isinstance(error, Mapping):
        return str(error)
    text = f"{error.get('type')}: {error.get('reason')}"
    cause = error.get("caused_by")
    return f"{text}; {reason_of(cause)}" if cause else text


def _text(content: bytes) -> str:
    """Return the error reason in a response body, or else the first 200 bytes of the body."""
    try:
        return reason_of(json.loads(content)["error"])
    except (ValueError, KeyError, TypeError):
        return content[:200].decode(errors="replace")
