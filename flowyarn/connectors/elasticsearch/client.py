"""Bulk requests over plain HTTP: what Elasticsearch 6 to 9 and OpenSearch have in common.

The official clients refuse to talk to each other's servers, or to those of another version.
"""

from __future__ import annotations

import http.client
import json
import logging
import socket
import ssl
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult

from flowyarn.errors import OutputError
from flowyarn.io.retry import (
    RETRY_TIMEOUT_S,
    START_RETRY_TIMEOUT_S,
    OutageLog,
    exponential_backoff,
)

#: The answer is reduced to the status and error of each document: enough to know which failed, and
#: why.
_BULK: Final = "/_bulk?filter_path=errors,items.*.status,items.*.error"

#: Statuses of an answer, or of one document, after which the same request may succeed later. 429
#: means too many requests, 503 that a shard or node is away; 502 and 504 come from a proxy.
_PASSING: Final = frozenset({429, 502, 503, 504})
_FULL: Final = "takes no documents now"


@dataclass(frozen=True)
class Cluster:
    """How a cluster is reached.

    Attributes:
        product: what it is called in messages.
        hosts: scheme, host and port of some nodes.
        path_prefix: stands before all paths; "" or "/one".
        headers: are sent with all requests.
        username: who logs in, for messages.
        connect_timeout_s: how long it may take to connect.
        socket_timeout_s: how long the server may be silent.
        ca_certificates: authorities (PEM) that sign the servers' certificates; None: the machine's.
        allow_insecure: take any certificate.
        pauses: those between tries, in seconds; None: what `exponential_backoff` gives.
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
    pauses: tuple[float, ...] | None


class PermanentFailure(NamedTuple):
    """An operation that failed, and will fail again.

    Attributes:
        operation: its lines in the bulk request.
        status: the HTTP status.
        error: what the server says of it.
    """

    operation: bytes
    status: int
    error: Mapping[str, Any]


class _Unavailable(Exception):
    """It may work later.

    Args:
        state: what the cluster does instead.
        cause: why.
    """

    def __init__(self, state: str, cause: str) -> None:
        super().__init__(state, cause)
        self.state = state
        self.cause = cause


class BulkClient:
    """Sends operations, and does not give up soon. All calls but `abort` come one at a time.

    Args:
        cluster: where to.
        first_host: which of the hosts is asked first.
    """

    def __init__(self, cluster: Cluster, first_host: int = 0) -> None:
        self._cluster = cluster
        self.product = cluster.product
        self._host = first_host % len(cluster.hosts)
        self._connection: http.client.HTTPConnection | None = None
        self._closed = threading.Event()
        self._outages = OutageLog(logging.getLogger(__name__))

    def connect(self) -> None:
        """See that there is a server which lets us in.

        Raises:
            OutputError: there is none.
        """
        pauses = self._pauses(START_RETRY_TIMEOUT_S)
        while True:
            try:
                # A user with only the right to write gets an error here, but has proved to be
                # known.
                self._request("GET", "/")
                return
            except _Unavailable as error:
                self._pause(pauses, error, "")

    def bulk(self, operations: Sequence[bytes]) -> list[PermanentFailure]:
        """Have operations done, in their order.

        Returns:
            Those that were refused.

        Raises:
            OutputError: the server refuses all of them, or does not answer for long.
        """
        refused: list[PermanentFailure] = []
        pauses = self._pauses(RETRY_TIMEOUT_S)
        while True:
            try:
                status, content = self._request("POST", _BULK, b"".join(operations))
                if status != 200 or b'"errors"' not in content:
                    raise self._refusal(status, content)
                later, cause = self._judge(operations, json.loads(content), refused)
                if not later:
                    return refused
                if len(later) < len(operations):
                    pauses = self._pauses(RETRY_TIMEOUT_S)
                operations, error = later, _Unavailable(_FULL, cause)
            except _Unavailable as unavailable:
                error = unavailable
            self._pause(pauses, error, f": {len(operations)} documents wait")

    def _judge(
        self, operations: Sequence[bytes], answer: Any, refused: list[PermanentFailure]
    ) -> tuple[list[bytes], str]:
        """Which to try again, and why. Others that failed are added to `refused`."""
        later: list[bytes] = []
        cause = ""
        if not answer["errors"]:
            return later, cause
        for operation, item in zip(operations, answer["items"], strict=True):
            (result,) = item.values()
            if "error" not in result:
                continue
            if result["status"] in _PASSING:
                later.append(operation)
                cause = reason_of(result["error"])
            else:
                refused.append(PermanentFailure(operation, result["status"], result["error"]))
        return later, cause

    # --------------------------------------------------------------------------- trying again

    def _pauses(self, retry_timeout_s: float) -> Iterator[float]:
        if self._cluster.pauses is None:
            return exponential_backoff(retry_timeout_s)
        return iter(self._cluster.pauses)

    def _pause(self, pauses: Iterator[float], error: _Unavailable, what: str) -> None:
        pause_s = None if self._closed.is_set() else next(pauses, None)
        if pause_s is None:
            raise OutputError(
                f"{self.product} at {self._addresses()} {error.state}",
                detail=error.cause,
                hint="check set_hosts() (is it https://?), and that the cluster is up; "
                "set_bulk_flush_backoff_strategy() says how long to wait for it",
            ) from error
        self._outages.warn("%s %s%s reason=%s", self.product, error.state, what, error.cause)
        self._closed.wait(pause_s)

    def _addresses(self) -> str:
        return ", ".join(host.geturl() + self._cluster.path_prefix for host in self._cluster.hosts)

    # -------------------------------------------------------------------------------- requests

    def _request(self, method: str, path: str, body: bytes | None = None) -> tuple[int, bytes]:
        """Status and content that the first host gives which answers.

        Raises:
            _Unavailable: none does.
            OutputError: it does not let us in.
        """
        # The server may have closed a connection that was idle. That is no reason to go to another
        # host, or to wait, so it allows one more try.
        tries = len(self._cluster.hosts) + (self._connection is not None)
        while True:
            used = self._connection is not None
            try:
                status, content = self._exchange(method, path, body)
                break
            except ssl.SSLCertVerificationError as error:
                raise OutputError(
                    f"the certificate of {self.product} at {self._address()} is not valid",
                    detail=error.verify_message,
                    hint="set_ca_certificates() names the authority that signed it",
                ) from error
            except (OSError, http.client.HTTPException) as error:
                cause = f"{self._address()}: {error or type(error).__name__}"
                self._disconnect()
                if not used:
                    self._host = (self._host + 1) % len(self._cluster.hosts)
                tries -= 1
                if not tries or self._closed.is_set():
                    raise _Unavailable("cannot be reached", cause) from error
        if status in _PASSING:
            raise _Unavailable(_FULL, f"{self._address()}: {status} {_text(content)}")
        if status == 401:
            raise self._refusal(status, content)
        return status, content

    def _exchange(self, method: str, path: str, body: bytes | None) -> tuple[int, bytes]:
        # The server has closed the connection.
        if self._connection is None or self._connection.sock is None:
            self._connection = self._connected()
        headers = {"Content-Type": "application/x-ndjson", **self._cluster.headers}
        self._connection.request(method, self._cluster.path_prefix + path, body, headers)
        response = self._connection.getresponse()
        return response.status, response.read()

    def _connected(self) -> http.client.HTTPConnection:
        host, cluster = self._cluster.hosts[self._host], self._cluster
        assert host.hostname is not None
        connection: http.client.HTTPConnection
        if host.scheme == "https":
            context = ssl.create_default_context(cadata=cluster.ca_certificates)
            if cluster.allow_insecure:
                context.check_hostname = False
                context.verify_mode = ssl.CERT_NONE
            connection = http.client.HTTPSConnection(host.hostname, host.port, context=context)
        else:
            connection = http.client.HTTPConnection(host.hostname, host.port)
        connection.timeout = cluster.connect_timeout_s
        connection.connect()
        connection.sock.settimeout(cluster.socket_timeout_s)
        return connection

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def _address(self) -> str:
        return self._cluster.hosts[self._host].geturl() + self._cluster.path_prefix

    def _refusal(self, status: int, content: bytes) -> OutputError:
        """What an answer to a whole request means to the user."""
        product, where = self._cluster.product, self._address()
        if status in (401, 403):
            who = f"the user {self._cluster.username}" if self._cluster.username else "the login"
            return OutputError(
                f"{product} at {where} refuses {who}",
                detail=_text(content),
                hint="check set_connection_username() and set_connection_password()",
            )
        hint = None
        if status == 413:
            hint = "set_bulk_flush_max_size_mb() makes bulk requests smaller"
        elif status in (404, 405):
            hint = "check set_hosts() and set_connection_path_prefix()"
        elif b"[_type]" in content:
            hint = "leave doc_type out: documents have no types since Elasticsearch 8"
        return OutputError(
            f"{product} at {where} refuses a bulk request",
            detail=f"{status} {_text(content)}",
            hint=hint,
        )

    def abort(self) -> None:
        """Let a request that is on its way fail, and all others. From any thread."""
        self._closed.set()
        sock = self._connection and self._connection.sock
        if sock:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)  # wakes the thread that is waiting for an answer

    def close(self) -> None:
        """End the connection. No request may be on its way."""
        self._disconnect()


def reason_of(error: Any) -> str:
    """What a server says of a failure, with the cause that it names last."""
    if not isinstance(error, Mapping):
        return str(error)
    text = f"{error.get('type')}: {error.get('reason')}"
    cause = error.get("caused_by")
    return f"{text}; {reason_of(cause)}" if cause else text


def _text(content: bytes) -> str:
    """What an answer says: the reason in an error of the server's, or the beginning."""
    try:
        return reason_of(json.loads(content)["error"])
    except (ValueError, KeyError, TypeError):
        return content[:200].decode(errors="replace")
