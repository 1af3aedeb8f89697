"""The client library: where it is loaded, and what its errors mean to a person."""

from __future__ import annotations

import importlib.util
import logging
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Final, TypeVar

from flowyarn.errors import ConfigurationError, FlowyarnError, InputError

if TYPE_CHECKING:
    from confluent_kafka import KafkaError
    from confluent_kafka.admin import AdminClient

logger = logging.getLogger(__name__)

#: How long a request may wait for a broker (s) before it is tried again.
REQUEST_TIMEOUT_S: Final = 5.0

#: The least time between two logged connection errors (s); the client reports one a second.
LOG_INTERVAL_S: Final = 30.0

#: librdkafka's default would wait up to 10 s between two attempts to connect.
CONNECTING: Final = {"reconnect.backoff.max.ms": "1000"}

T = TypeVar("T")


def require_client() -> None:
    """Say what to install where the library is missing. Does not load it.

    Raises:
        ConfigurationError: it is not installed.
    """
    if importlib.util.find_spec("confluent_kafka") is None:
        raise ConfigurationError(
            "the Kafka connector needs the package confluent-kafka",
            hint="pip install 'flowyarn[kafka]'",
        )


def make_client(kind: Callable[[dict[str, Any]], T], properties: Mapping[str, Any]) -> T:
    """A consumer, producer or admin client of librdkafka's.

    Raises:
        ConfigurationError: a property is unknown or has a value that makes no sense.
    """
    from confluent_kafka import KafkaException

    settings: dict[str, Any] = {**CONNECTING, **properties}
    if "debug" in properties:
        settings["logger"] = logger
    else:
        # Librdkafka's log goes to standard error, and is off: what matters is raised as an error.
        settings["log_level"] = "0"
    try:
        return kind(settings)
    except KafkaException as error:
        text = _text(error.args[0])
        hint = None
        if "GSSAPI" in text:
            hint = (
                "install librdkafka-dev from Confluent's packages, and build the client on it: pip "
                "install --force-reinstall --no-deps --no-binary confluent-kafka confluent-kafka"
            )
        raise ConfigurationError(
            f"the Kafka client refuses its properties: {text}", hint=hint
        ) from error


class Connection:
    """What is known about the connection: the causes that exceptions of librdkafka's leave out.

    Give `on_error` to a client as `error_cb`.

    Attributes:
        address: the bootstrap servers.
        last: the last error that says something.
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self.address = properties.get("bootstrap.servers", "")
        self._user = properties.get("sasl.username")
        self.last: KafkaError | None = None
        self._log_at = 0.0

    def on_error(self, error: KafkaError) -> None:
        """Remember it, unless it only sums up others ("all brokers are down")."""
        if error.name() != "_ALL_BROKERS_DOWN":
            self.last = error
            if time.monotonic() < self._log_at:
                return
            self._log_at = time.monotonic() + LOG_INTERVAL_S
            logger.warning("Kafka at %s: %s", self.address, _text(error))

    def refused(self) -> bool:
        """Whether it is of no use to try again."""
        return self.last is not None and self.last.name() in _REFUSALS

    def failure(self, error: KafkaError) -> FlowyarnError:
        """What to tell the user when there is no way to the cluster."""
        cause = self.last or error
        name, text = cause.name(), _text(cause)
        if name in ("_AUTHENTICATION", "SASL_AUTHENTICATION_FAILED"):
            who = f"the user {self._user}" if self._user else "the login"
            return InputError(
                f"Kafka at {self.address} refuses {who}",
                detail=text,
                hint="check sasl.mechanism, sasl.username and sasl.password",
            )
        if name == "_SSL":
            return InputError(
                f"there is no TLS connection to Kafka at {self.address}",
                detail=text,
                hint="set ssl.ca.location to the certificate of the cluster's authority (PEM)",
            )
        return InputError(
            f"Kafka at {self.address} cannot be reached",
            detail=text,
            hint="check bootstrap.servers, security.protocol, and that the brokers run",
        )


_REFUSALS: Final = ("_AUTHENTICATION", "SASL_AUTHENTICATION_FAILED", "_SSL")

#: Errors after which the same request may succeed a moment later.
_PASSING: Final = frozenset(
    {
        "_TRANSPORT",
        "_TIMED_OUT",
        "_ALL_BROKERS_DOWN",
        "_RESOLVE",
        "_WAIT_COORD",
        "_AUTHENTICATION",  # `Connection.refused` decides whether a failed login is final
        "_SSL",
        "REQUEST_TIMED_OUT",
        "NETWORK_EXCEPTION",
        "LEADER_NOT_AVAILABLE",
        "NOT_LEADER_FOR_PARTITION",
        "NOT_LEADER_OR_FOLLOWER",
        "BROKER_NOT_AVAILABLE",
        "COORDINATOR_LOAD_IN_PROGRESS",
        "COORDINATOR_NOT_AVAILABLE",
        "NOT_COORDINATOR",
        "KAFKA_STORAGE_ERROR",
        "REPLICA_NOT_AVAILABLE",
    }
)


def is_passing(error: KafkaError) -> bool:
    """Whether the same may work in a moment."""
    return bool(error.name() in _PASSING or error.retriable())


def request(
    admin: AdminClient, connection: Connection, ask: Callable[[], T], retry_timeout_s: float
) -> T:
    """What the cluster answers, asked again while it cannot be reached.

    Args:
        admin: the client that `ask` uses.
        connection: what its `error_cb` tells.
        ask: sends the request and waits for the answer.
        retry_timeout_s: for how long to try, in seconds.

    Raises:
        InputError: there was no way to the cluster in that time, or it refuses the login.
        KafkaException: what the cluster says about the request itself.
    """
    from confluent_kafka import KafkaException

    until = time.monotonic() + retry_timeout_s
    while True:
        try:
            return ask()
        except KafkaException as raised:
            error = raised.args[0]
            admin.poll(0)  # runs callbacks, so that `on_error` learns of connection errors
            if not is_passing(error):
                raise
            if connection.refused() or time.monotonic() > until:
                raise connection.failure(error) from raised
            time.sleep(0.2)


def _text(error: KafkaError) -> str:
    """Its words, without librdkafka's marks."""
    text = str(error.str() or error)
    return text.partition("]: ")[2] or text
