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
from flowyarn.io.retry import Backoff

#: Default limits of a bulk request: `ACTIONS_MAX` actions and `SIZE_MB_MAX` MiB. Flink and
#: Elasticsearch's own bulk processor use the same defaults.
ACTIONS_MAX: Final = 1_000
SIZE_MB_MAX: Final = 5
#: Default flush interval in milliseconds. Flink has no default interval, so it buffers documents
#: until the batch is full or a checkpoint starts.
INTERVAL_MS: Final = 1_000

CONNECT_TIMEOUT_MS: Final = 5_000
SOCKET_TIMEOUT_MS: Final = 30_000
#: Maximum delay of the exponential backoff, in seconds.
PAUSE_S_MAX: Final = 60.0


class FlushBackoffType(Enum):
    """The backoff strategy for retries while a cluster is unavailable or overloaded."""

    CONSTANT = "CONSTANT"
    EXPONENTIAL = "EXPONENTIAL"
    NONE = "NONE"


class ElasticsearchSink(Sink):
    """A sink that writes documents to Elasticsearch or OpenSearch.

    Create the sink with a builder such as `Elasticsearch7SinkBuilder`.

    Args:
        cluster: The connection settings.
        writing: The writer options, including the emitter and the flush limits.
    """

    supports_object_reuse = True

    def __init__(self, cluster: Cluster, writing: WriterOptions) -> None:
        self._cluster = cluster
        self._writing = writing

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """Return the writer for a subtask.

        Args:
            context: The context of the subtask.
            recovered: Ignored, because the writer is stateless.
        """
        client = BulkClient(self._cluster, context.subtask_index)
        return ElasticsearchWriter(client, self._writing, context)


class ElasticsearchSinkBuilderBase(ABC):  # noqa: B024 (its subclasses say for which product)
    """Base class for `ElasticsearchSink` builders. The hosts and an emitter are required."""

    _product: ClassVar[str] = "Elasticsearch"
    #: Default bulk API parameters, such as `_type`, that are added to every index, update and
    #: delete request.
    _defaults: ClassVar[Mapping[str, Any]] = {}

    def __init__(self) -> None:
        self._emitter: ElasticsearchEmitter | None = None
        self._hosts: tuple[SplitResult, ...] = ()
        self._flushes = True
        self._actions_max: float = ACTIONS_MAX
        self._bytes_max: float = SIZE_MB_MAX << 20
        self._interval_ms: int | None = INTERVAL_MS
        self._backoff: Backoff | None = None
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
        """Set the emitter that converts records to requests.

        Args:
            emitter: The emitter, such as `ElasticsearchEmitter.static_index("orders")`.

        Raises:
            ConfigurationError: If `emitter` is not an `ElasticsearchEmitter`.
        """
        if not isinstance(emitter, ElasticsearchEmitter):
            raise ConfigurationError(
                f"{type(self).__name__} requires an ElasticsearchEmitter, got {emitter!r}",
                hint="ElasticsearchEmitter.static_index(name) writes all records to one index",
            )
        self._emitter = emitter
        return self

    def set_hosts(self, hosts: str | list[str]) -> Self:
        """Set the cluster nodes to connect to.

        Subtasks start with different hosts, and fail over to the next host if a host does not
        respond.

        Args:
            hosts: One or more addresses in the form `host:port` or `https://host:port`.

        Raises:
            ConfigurationError: If an address is invalid or contains a path or credentials.
        """
        self._hosts = tuple(map(_host, [hosts] if isinstance(hosts, str) else hosts))
        return self

    def set_delivery_guarantee(self, delivery_guarantee: DeliveryGuarantee) -> Self:
        """Set the delivery guarantee.

        Args:
            delivery_guarantee: `AT_LEAST_ONCE` (the default) or `NONE`. With `AT_LEAST_ONCE`, a
                checkpoint waits until all pending requests are written.

        Raises:
            ConfigurationError: If the guarantee is `EXACTLY_ONCE`, which the server cannot provide.
                Use document IDs for the same result, because repeated writes then create no
                duplicates.
        """
        if delivery_guarantee is DeliveryGuarantee.EXACTLY_ONCE:
            raise ConfigurationError(
                f"{self._product} cannot roll back writes, so EXACTLY_ONCE is not supported",
                hint="use AT_LEAST_ONCE with document IDs to avoid duplicates",
            )
        self._flushes = delivery_guarantee is DeliveryGuarantee.AT_LEAST_ONCE
        return self

    def set_bulk_flush_max_actions(self, num_max_actions: int) -> Self:
        """Set the maximum number of actions per bulk request.

        Args:
            num_max_actions: The number of actions, or -1 for no limit. Defaults to 1,000.

        Raises:
            ConfigurationError: If the value is neither positive nor -1.
        """
        self._actions_max = _limit(num_max_actions, "set_bulk_flush_max_actions")
        return self

    def set_bulk_flush_max_size_mb(self, max_size_mb: int) -> Self:
        """Set the maximum size of a bulk request.

        Args:
            max_size_mb: The size in MiB, or -1 for no limit. Defaults to 5.

        Raises:
            ConfigurationError: If the value is neither positive nor -1.
        """
        self._bytes_max = _limit(max_size_mb, "set_bulk_flush_max_size_mb") * (1 << 20)
        return self

    def set_bulk_flush_interval(self, interval_millis: int) -> Self:
        """Set the interval after which buffered documents are sent.

        Documents stay buffered longer while the previous bulk request is still in flight.

        Args:
            interval_millis: The interval in milliseconds, or -1 for no limit. Defaults to 1,000.

        Raises:
            ConfigurationError: If the value is less than -1.
        """
        if interval_millis < -1:
            raise ConfigurationError(
                f"flush interval must be non-negative or -1, got {interval_millis} ms"
            )
        self._interval_ms = None if interval_millis == -1 else interval_millis
        return self

    def set_bulk_flush_backoff_strategy(
        self, flush_backoff_type: FlushBackoffType, max_retries: int, delay_millis: int
    ) -> Self:
        """Set the retry strategy for an unavailable or overloaded cluster.

        By default, the sink retries for 1 minute when the job starts, and for 5 minutes on later
        failures.

        Args:
            flush_backoff_type: `CONSTANT` uses a fixed delay. `EXPONENTIAL` doubles the delay after
                each retry, up to 1 minute. `NONE` fails the job on the first failure and ignores
                the other arguments.
            max_retries: The maximum number of consecutive retries.
            delay_millis: The initial delay in milliseconds.

        Raises:
            ConfigurationError: If retries are enabled and `max_retries` is not positive or
                `delay_millis` is negative.
        """
        if flush_backoff_type is FlushBackoffType.NONE:
            self._backoff = Backoff(max_retries=0)
            return self
        if max_retries <= 0 or delay_millis < 0:
            raise ConfigurationError(
                f"backoff requires at least 1 retry and a non-negative delay, got {max_retries} "
                f"retries and {delay_millis} ms"
            )
        delay_s = max_delay_s = delay_millis / 1000
        if flush_backoff_type is FlushBackoffType.EXPONENTIAL:
            max_delay_s = max(delay_s, PAUSE_S_MAX)
        self._backoff = Backoff(math.inf, delay_s, max_delay_s, max_retries, jitter=False)
        return self

    def set_connection_username(self, username: str) -> Self:
        """Set the username for HTTP basic authentication.

        Args:
            username: The username.
        """
        self._username = username
        return self

    def set_connection_password(self, password: str) -> Self:
        """Set the password for HTTP basic authentication.

        Args:
            password: The password. It is used only if a username is set.
        """
        self._password = password
        return self

    def set_connection_path_prefix(self, prefix: str) -> Self:
        """Set a prefix for all request paths, for a cluster that a proxy serves under a path.

        Args:
            prefix: The path prefix. Leading and trailing slashes are optional.
        """
        self._path_prefix = f"/{prefix.strip('/')}" if prefix.strip("/") else ""
        return self

    def set_connection_request_timeout(self, timeout: int) -> Self:
        """Do nothing. This method exists for compatibility with Flink.

        In Flink, it sets the timeout for obtaining a connection from the pool.

        Args:
            timeout: Ignored, because each writer has its own connection.
        """
        return self

    def set_connection_timeout(self, timeout: int) -> Self:
        """Set the timeout for establishing a connection.

        Args:
            timeout: The timeout in milliseconds. Defaults to 5,000.
        """
        self._connect_timeout_ms = timeout
        return self

    def set_socket_timeout(self, timeout: int) -> Self:
        """Set the maximum time to wait for data from the server.

        Args:
            timeout: The timeout in milliseconds. Defaults to 30,000.
        """
        self._socket_timeout_ms = timeout
        return self

    def set_headers(self, headers: Mapping[str, str]) -> Self:
        """Set the HTTP headers to send with every request.

        Args:
            headers: The header names and values, such as `{"Authorization": "ApiKey ..."}`.
        """
        self._headers = dict(headers)
        return self

    def set_ca_certificates(self, path: str) -> Self:
        """Set the CA certificates used to verify the servers' certificates.

        By default, the system's CA certificates are used.

        Args:
            path: The path of a PEM file. The file is read immediately.

        Raises:
            OSError: If the file cannot be read.
        """
        self._ca_certificates = Path(path).read_text()
        return self

    def set_allow_insecure(self, allow_insecure: bool) -> Self:
        """Set whether to skip TLS certificate verification.

        Use this only for testing, because it allows an attacker to impersonate the server.

        Args:
            allow_insecure: Whether to accept any certificate. Defaults to false.
        """
        self._allow_insecure = allow_insecure
        return self

    def set_failure_handler(self, failure_handler: FailureHandler) -> Self:
        """Set the handler for documents that the server rejects.

        Without a handler, a rejected document fails the job.

        Args:
            failure_handler: A callable that receives a `FailedRequest`. It can raise an exception
                to fail the job, return replacement requests, or return None to drop the request.
        """
        self._failure_handler = failure_handler
        return self

    def build(self) -> ElasticsearchSink:
        """Return the configured sink.

        Raises:
            ConfigurationError: If the hosts or the emitter are not set.
        """
        if self._emitter is None:
            raise ConfigurationError(
                f"the {self._product} sink requires an emitter", hint="call set_emitter()"
            )
        if not self._hosts:
            raise ConfigurationError(
                f"the {self._product} sink requires at least one host", hint="call set_hosts()"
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
            backoff=self._backoff,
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
    """Builder for an Elasticsearch 6 sink.

    Documents have the type `_doc` unless the emitter specifies another type.
    """

    _defaults = {"_type": "_doc"}


class Elasticsearch7SinkBuilder(ElasticsearchSinkBuilderBase):
    """Builder for a sink that writes to Elasticsearch 7 or later.

    Example:
        >>> from flowyarn.datastream.connectors.elasticsearch import (
        ...     Elasticsearch7SinkBuilder,
        ...     ElasticsearchEmitter,
        ... )
        >>> sink = (
        ...     Elasticsearch7SinkBuilder()
        ...     .set_hosts(["localhost:9200"])
        ...     .set_emitter(ElasticsearchEmitter.static_index("orders", "id"))
        ...     .build()
        ... )
    """


def _limit(number: int, method: str) -> float:
    if number != -1 and number <= 0:
        raise ConfigurationError(
            f"{method}({number}) is invalid: the limit must be positive", hint="use -1 for no limit"
        )
    return math.inf if number == -1 else number


def _host(text: str) -> SplitResult:
    """Parse a host in Flink's format, `[scheme://]host[:port]`."""
    host = urlsplit(text if "://" in text else f"http://{text}")
    try:
        wrong = host.scheme not in ("http", "https") or not host.hostname or (host.port or 1) < 1
    except ValueError:  # `port` raises ValueError if it is not a number
        wrong = True
    if wrong or host.path.strip("/") or host.query:
        raise ConfigurationError(
            f"{text!r} is not a valid host",
            hint="use host:port or https://host:port, and set a path with "
            "set_connection_path_prefix()",
        )
    if host.username is not None:
        raise ConfigurationError(
            "a host address must not contain credentials",
            hint="call set_connection_username() and set_connection_password()",
        )
    return host._replace(path="")
