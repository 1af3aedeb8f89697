"""The sink for Elasticsearch and OpenSearch, and the builders that configure it."""

from __future__ import annotations

import base64
import math
from abc import ABC
from collections.abc import Mapping, Sequence
from enum import Enum
from pathlib import Path
from typing import Any, ClassVar, Final, Self
from urllib.parse import SplitResult, urlsplit

from flowyarn.connectors.elasticsearch.client import BulkClient, Cluster
from flowyarn.connectors.elasticsearch.requests import ElasticsearchEmitter
from flowyarn.connectors.elasticsearch.writer import (
    ElasticsearchWriter,
    FailureHandler,
    WriterOptions,
)
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    DeliveryGuarantee,
    Sink,
    SinkWriter,
    SinkWriterContext,
)

#: Flink's defaults, which are those of Elasticsearch's own bulk processor.
ACTIONS_MAX: Final = 1_000
SIZE_MB_MAX: Final = 5
#: The interval after which documents are sent, ms. Flink has none: there they wait until there are
#: enough, or for a checkpoint.
INTERVAL_MS: Final = 1_000

CONNECT_TIMEOUT_MS: Final = 5_000
SOCKET_TIMEOUT_MS: Final = 30_000
#: The longest pause of an exponential back-off, s.
PAUSE_S_MAX: Final = 60.0


class FlushBackoffType(Enum):
    """How the pauses between tries grow while a cluster is away, or has too much to do."""

    CONSTANT = "CONSTANT"
    EXPONENTIAL = "EXPONENTIAL"
    NONE = "NONE"


class ElasticsearchSink(Sink):
    """Writes documents to Elasticsearch or OpenSearch; made by a builder."""

    only_reads = True

    def __init__(self, cluster: Cluster, writing: WriterOptions) -> None:
        self._cluster = cluster
        self._writing = writing

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """The writer of a subtask; it has no state."""
        client = BulkClient(self._cluster, context.subtask_index)
        return ElasticsearchWriter(client, self._writing, context)


class ElasticsearchSinkBuilderBase(ABC):  # noqa: B024 (its subclasses say for which product)
    """Configures an ElasticsearchSink: hosts and an emitter, at least."""

    _product: ClassVar[str] = "Elasticsearch"
    #: Parameters of all requests that do not set them.
    _defaults: ClassVar[Mapping[str, Any]] = {}

    def __init__(self) -> None:
        self._emitter: ElasticsearchEmitter | None = None
        self._hosts: tuple[SplitResult, ...] = ()
        self._flushes = True
        self._actions_max: float = ACTIONS_MAX
        self._bytes_max: float = SIZE_MB_MAX << 20
        self._interval_ms: int | None = INTERVAL_MS
        self._pauses: tuple[float, ...] | None = None
        self._username: str | None = None
        self._password: str | None = None
        self._headers: dict[str, str] = {}
        self._path_prefix = ""
        self._connect_timeout_ms = CONNECT_TIMEOUT_MS
        self._socket_timeout_ms = SOCKET_TIMEOUT_MS
        self._ca_certificates: str | None = None
        self._allow_insecure = False
        self._failure_handler: FailureHandler | None = None

    def set_emitter(self, emitter: ElasticsearchEmitter) -> Self:
        """What is written of a record, and where."""
        if not isinstance(emitter, ElasticsearchEmitter):
            raise ConfigurationError(
                f"{type(self).__name__} takes an ElasticsearchEmitter, not {emitter!r}",
                hint="ElasticsearchEmitter.static_index(name) writes all records to one index",
            )
        self._emitter = emitter
        return self

    def set_hosts(self, hosts: str | list[str]) -> Self:
        """Some nodes of the cluster: `host:port` or `https://host:port`.

        Subtasks begin with different ones; where one does not answer the next is asked.
        """
        self._hosts = tuple(map(_host, [hosts] if isinstance(hosts, str) else hosts))
        return self

    def set_delivery_guarantee(self, delivery_guarantee: DeliveryGuarantee) -> Self:
        """AT_LEAST_ONCE, unless this is called: a checkpoint waits until all is written.

        Raises:
            ConfigurationError: EXACTLY_ONCE, which the server has no means for. Documents with ids
                come to the same: they may be written twice, and are there once.
        """
        if delivery_guarantee is DeliveryGuarantee.EXACTLY_ONCE:
            raise ConfigurationError(
                f"{self._product} cannot take back what was written: there is no EXACTLY_ONCE",
                hint="take AT_LEAST_ONCE and give documents ids: then each is there once",
            )
        self._flushes = delivery_guarantee is DeliveryGuarantee.AT_LEAST_ONCE
        return self

    def set_bulk_flush_max_actions(self, num_max_actions: int) -> Self:
        """How many documents are sent together at most; 1,000 at first, -1 for any number."""
        self._actions_max = _limit(num_max_actions, "set_bulk_flush_max_actions")
        return self

    def set_bulk_flush_max_size_mb(self, max_size_mb: int) -> Self:
        """How many megabytes are sent together at most; 5 at first, -1 for any number."""
        self._bytes_max = _limit(max_size_mb, "set_bulk_flush_max_size_mb") * (1 << 20)
        return self

    def set_bulk_flush_interval(self, interval_millis: int) -> Self:
        """How long a document waits for others, in ms; 1,000 at first, -1 for no limit."""
        if interval_millis < -1:
            raise ConfigurationError(f"a flush interval of {interval_millis} ms makes no sense")
        self._interval_ms = None if interval_millis == -1 else interval_millis
        return self

    def set_bulk_flush_backoff_strategy(
        self, flush_backoff_type: FlushBackoffType, max_retries: int, delay_millis: int
    ) -> Self:
        """How often to try again while the cluster is away, or has too much to do.

        Unless this is called one tries for 1 minute when the job starts, and for 5 minutes later.

        Args:
            flush_backoff_type: CONSTANT; EXPONENTIAL: each pause is twice as long as the last, up
                to a minute; NONE: the first failure fails the job, whatever is said beside it.
            max_retries: how often in a row.
            delay_millis: the first pause, in ms.
        """
        if flush_backoff_type is FlushBackoffType.NONE:
            self._pauses = ()
            return self
        if max_retries <= 0 or delay_millis < 0:
            raise ConfigurationError(
                f"a back-off of {max_retries} retries after {delay_millis} ms makes no sense"
            )
        pause_s = delay_millis / 1000
        pauses = [pause_s]
        while len(pauses) < max_retries:
            if flush_backoff_type is FlushBackoffType.EXPONENTIAL:
                pause_s = max(pause_s, min(2 * pause_s, PAUSE_S_MAX))
            pauses.append(pause_s)
        self._pauses = tuple(pauses)
        return self

    def set_connection_username(self, username: str) -> Self:
        """Who logs in."""
        self._username = username
        return self

    def set_connection_password(self, password: str) -> Self:
        """His password."""
        self._password = password
        return self

    def set_connection_path_prefix(self, prefix: str) -> Self:
        """Where the cluster is below its hosts, if a proxy has it at a path of its own."""
        self._path_prefix = f"/{prefix.strip('/')}" if prefix.strip("/") else ""
        return self

    def set_connection_request_timeout(self, timeout: int) -> Self:
        """Without effect: it is how long to wait for a free connection, and each writer has one."""
        return self

    def set_connection_timeout(self, timeout: int) -> Self:
        """How long it may take to connect, in ms; 5,000 unless this is called."""
        self._connect_timeout_ms = timeout
        return self

    def set_socket_timeout(self, timeout: int) -> Self:
        """How long the server may be silent, in ms; 30,000 unless this is called."""
        self._socket_timeout_ms = timeout
        return self

    def set_headers(self, headers: Mapping[str, str]) -> Self:
        """Send these with each request: `{"Authorization": "ApiKey ..."}`."""
        self._headers = dict(headers)
        return self

    def set_ca_certificates(self, path: str) -> Self:
        """A PEM file with the authorities that may sign the servers' certificates. Read now.

        Without it they are those that the machine trusts.
        """
        self._ca_certificates = Path(path).read_text()
        return self

    def set_allow_insecure(self, allow_insecure: bool) -> Self:
        """Take any certificate: whoever answers may be somebody else. For trying things out."""
        self._allow_insecure = allow_insecure
        return self

    def set_failure_handler(self, failure_handler: FailureHandler) -> Self:
        """Decide what happens when the server refuses a document; without this the job fails.

        Args:
            failure_handler: called with a `FailedRequest`. It raises to fail the job, or returns
                requests that are sent instead; None for none.
        """
        self._failure_handler = failure_handler
        return self

    def build(self) -> ElasticsearchSink:
        """The sink.

        Raises:
            ConfigurationError: there are no hosts, or no emitter.
        """
        if self._emitter is None:
            raise ConfigurationError(
                f"a sink for {self._product} needs to know what to write", hint="call set_emitter()"
            )
        if not self._hosts:
            raise ConfigurationError(
                f"a sink for {self._product} needs to know where it is", hint="call set_hosts()"
            )
        headers = dict(self._headers)
        if self._username is not None:
            login = f"{self._username}:{self._password or ''}".encode()
            headers["Authorization"] = f"Basic {base64.b64encode(login).decode()}"
        cluster = Cluster(
            product=self._product,
            hosts=self._hosts,
            path_prefix=self._path_prefix,
            headers=headers,
            username=self._username,
            connect_timeout_s=self._connect_timeout_ms / 1000,
            socket_timeout_s=self._socket_timeout_ms / 1000,
            ca_certificates=self._ca_certificates,
            allow_insecure=self._allow_insecure,
            pauses=self._pauses,
        )
        writing = WriterOptions(
            emitter=self._emitter,
            failure_handler=self._failure_handler,
            defaults=self._defaults,
            actions_max=self._actions_max,
            bytes_max=self._bytes_max,
            interval_ms=self._interval_ms,
            flushes=self._flushes,
        )
        return ElasticsearchSink(cluster, writing)


class Elasticsearch6SinkBuilder(ElasticsearchSinkBuilderBase):
    """For Elasticsearch 6, where documents have a type: `_doc`, if the emitter names none."""

    _defaults = {"_type": "_doc"}


class Elasticsearch7SinkBuilder(ElasticsearchSinkBuilderBase):
    """For Elasticsearch 7 and later."""


def _limit(number: int, method: str) -> float:
    if number != -1 and number <= 0:
        raise ConfigurationError(f"{method}({number}) makes no sense", hint="-1 is for no limit")
    return math.inf if number == -1 else number


def _host(text: str) -> SplitResult:
    """A host of Flink's, `[scheme://]host[:port]`."""
    host = urlsplit(text if "://" in text else f"http://{text}")
    try:
        wrong = host.scheme not in ("http", "https") or not host.hostname or (host.port or 1) < 1
    except ValueError:  # `port` raises ValueError if it is no number
        wrong = True
    if wrong or host.path.strip("/") or host.query:
        raise ConfigurationError(
            f"{text!r} is no host of a cluster",
            hint="write host:port or https://host:port, and a path by set_connection_path_prefix()",
        )
    if host.username is not None:
        raise ConfigurationError(
            "the name of a host has a login in it",
            hint="call set_connection_username() and set_connection_password()",
        )
    return host._replace(path="")
