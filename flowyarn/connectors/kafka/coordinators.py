"""Requests to Kafka's transaction coordinators, sent through kafka-python.

confluent-kafka can end only transactions that its own process started. kafka-python provides the
wire protocol, TLS and SASL. Its producer is not used. This module relies on two private
kafka-python attributes.
"""

from __future__ import annotations

import importlib.util
import logging
import threading
import warnings
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from typing import Any, Final, TypeVar

from flowyarn.connectors.kafka.kerberos import relay_for, uses_kerberos
from flowyarn.connectors.kafka.transactions import (
    Transaction,
    TransactionState,
    Unavailable,
    UnsupportedBrokerError,
)
from flowyarn.errors import ConfigurationError
from flowyarn.system.extras import install_hint

T = TypeVar("T")

#: Overlapping `catch_warnings` blocks would change the warning filters permanently.
_IMPORT_LOCK: Final = threading.Lock()


def require_kafka_python() -> None:
    """Check that kafka-python is installed, without importing it.

    Raises:
        ConfigurationError: If the package is not installed.
    """
    if importlib.util.find_spec("kafka") is None:
        raise ConfigurationError(
            "exactly-once writes to Kafka require the package kafka-python",
            hint=install_hint("kafka"),
        )


@cache
def _kafka() -> Any:
    """Import and return kafka-python. The import takes about 0.3 s."""
    with _IMPORT_LOCK, warnings.catch_warnings():
        # On Python 3.11 kafka-python causes a DeprecationWarning, which a program may have turned
        # into an error.
        warnings.simplefilter("ignore", DeprecationWarning)
        import kafka.admin
        import kafka.errors
        import kafka.protocol.metadata
        import kafka.protocol.producer
    return kafka


#: Timeouts for kafka-python. With its defaults (30 s), it is slow to detect a broker restart.
_TIMEOUTS: Final = {
    "request_timeout_ms": 5_000,
    "bootstrap_timeout_ms": 3_000,
    "reconnect_backoff_max_ms": 500,
}

#: Maps librdkafka connection settings to their names in kafka-python.
_NAMES: Final = {
    "bootstrap.servers": "bootstrap_servers",
    "client.id": "client_id",
    "sasl.mechanism": "sasl_mechanism",
    "sasl.mechanisms": "sasl_mechanism",
    "sasl.password": "sasl_plain_password",
    "sasl.username": "sasl_plain_username",
    "security.protocol": "security_protocol",
    "ssl.ca.location": "ssl_cafile",
    "ssl.certificate.location": "ssl_certfile",
    "ssl.crl.location": "ssl_crlfile",
    "ssl.key.location": "ssl_keyfile",
    "ssl.key.password": "ssl_password",
}
#: The prefix of settings that have no effect unless the client connects through the relay.
_KERBEROS: Final = "sasl.kerberos."
_CHECK_NAMES: Final = "ssl.endpoint.identification.algorithm"


def client_options(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Translate librdkafka connection settings to kafka-python options.

    Raises:
        ConfigurationError: If a security setting has no equivalent in kafka-python.
    """
    options: dict[str, Any] = dict(_TIMEOUTS)
    for key, value in settings.items():
        if key in _NAMES:
            options[_NAMES[key]] = value
        elif key == _CHECK_NAMES:
            options["ssl_check_hostname"] = value != "none"
        elif key.startswith(("ssl.", "sasl.", "enable.ssl.")) and not key.startswith(_KERBEROS):
            raise ConfigurationError(
                f"{key} cannot be used with exactly-once writes to Kafka",
                detail="the client that commits transactions has no such setting",
                hint=f"use {', '.join(sorted(_NAMES))} or {_CHECK_NAMES}",
            )
    options["bootstrap_servers"] = str(options["bootstrap_servers"]).split(",")
    if "security_protocol" in options:
        options["security_protocol"] = options["security_protocol"].upper()
    return options


class KafkaCoordinators:
    """A thread-safe client for Kafka's transaction coordinators that connects lazily.

    Implements `transactions.Coordinators`.

    Args:
        settings: The librdkafka settings.
    """

    def __init__(self, settings: Mapping[str, Any]) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._admin: Any = None

    def end(self, transaction: Transaction) -> int:
        """Request a commit of the transaction and return Kafka's error code."""
        request = _kafka().protocol.producer.EndTxnRequest(
            transactional_id=transaction.id,
            producer_id=transaction.producer_id,
            producer_epoch=transaction.epoch,
            committed=True,
        )
        return self._send_request(transaction.id, request)

    def take(self, transactional_id: str, timeout_ms: int) -> int:
        """Take over a transactional ID, aborting its open transaction and fencing its producer."""
        request = _kafka().protocol.producer.InitProducerIdRequest(
            transactional_id=transactional_id,
            transaction_timeout_ms=timeout_ms,
            producer_id=-1,
            producer_epoch=-1,
        )
        return self._send_request(transactional_id, request)

    def _send_request(self, transactional_id: str, request: Any) -> int:
        coordinator_type = _kafka().protocol.metadata.CoordinatorType.TRANSACTION

        async def send(admin: Any) -> Any:
            node = await admin._find_coordinator_id(transactional_id, coordinator_type)
            return await admin._manager.send(request, node_id=node)

        return int(self._call(lambda admin: admin._manager.run(send, admin)).error_code)

    def describe(self, transactional_id: str) -> TransactionState | None:
        """Return the state of a transactional ID, or `None` if the ID is unknown."""
        try:
            descriptions = self._call(lambda admin: admin.describe_transactions([transactional_id]))
        except _kafka().errors.TransactionalIdNotFoundError:
            return None
        description = descriptions[transactional_id]
        return TransactionState(
            description.state.value,
            description.producer_id,
            description.producer_epoch,
            description.transaction_timeout_ms,
        )

    def names(self, states: Sequence[str]) -> Iterable[str]:
        """Return all transactional IDs that are in one of `states`."""
        by_broker = self._call(lambda admin: admin.list_transactions(state_filters=list(states)))
        return [listing.transactional_id for listings in by_broker.values() for listing in listings]

    def close(self) -> None:
        """Close the connections. The next call reconnects."""
        with self._lock:
            admin, self._admin = self._admin, None
        if admin is not None:
            admin.close()

    def _call(self, call: Callable[[Any], T]) -> T:
        errors = _kafka().errors
        try:
            return call(self._connected())
        except (errors.IncompatibleBrokerVersion, errors.UnsupportedVersionError) as error:
            raise UnsupportedBrokerError(
                "exactly-once writes require Kafka 3.0 or later, but the brokers at "
                f"{self._settings['bootstrap.servers']} are older",
                detail=str(error),
                hint="use the delivery guarantee at-least-once, or upgrade the brokers",
            ) from error
        except (errors.RetriableError, OSError) as error:
            self.close()  # the next attempt looks up the coordinator again
            failure = uses_kerberos(self._settings) and relay_for(self._settings).last_failure()
            reason = str(failure) if failure else f"{type(error).__name__}: {error}"
            raise Unavailable(reason) from error

    def _connected(self) -> Any:
        with self._lock:
            if self._admin is None:
                # kafka-python logs a line for each connection.
                logging.getLogger("kafka").setLevel(logging.ERROR)
                settings = self._settings
                if uses_kerberos(settings):
                    settings = relay_for(settings).client_settings(settings)
                self._admin = _kafka().KafkaAdminClient(**client_options(settings))
            return self._admin
