"""The Kafka sink: what users configure, and who commits."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.connectors.kafka.client import require_client
from flowyarn.connectors.kafka.coordinators import (
    KafkaCoordinators,
    client_options,
    require_kafka_python,
)
from flowyarn.connectors.kafka.properties import client_properties
from flowyarn.connectors.kafka.record_serialization import KafkaRecordSerializationSchema
from flowyarn.connectors.kafka.transactions import (
    TIMEOUT_MS_MIN,
    LostTransactionError,
    Transaction,
    TransactionClient,
    Unavailable,
    operator_of,
)
from flowyarn.errors import ConfigurationError, OutputError
from flowyarn.io.base import (
    Committer,
    DeliveryGuarantee,
    Sink,
    SinkWriter,
    SinkWriterContext,
    StreamTransformer,
    SupportsPreprocessing,
)

logger = logging.getLogger(__name__)

TIMEOUT: Final = "transaction.timeout.ms"
#: The longest timeout of a transaction that brokers allow by default
#: (`transaction.max.timeout.ms`).
TIMEOUT_MS: Final = 900_000


class KafkaSink(Sink, SupportsPreprocessing):
    """Writes records to topics of Kafka; make one by `builder()`.

    With `DeliveryGuarantee.EXACTLY_ONCE` each subtask writes in transactions, which are committed
    when the checkpoint that has them is complete. Consumers must read with
    `isolation.level=read_committed`.
    """

    only_reads = True

    def __init__(
        self,
        settings: Mapping[str, str],
        schema: KafkaRecordSerializationSchema,
        guarantee: DeliveryGuarantee = DeliveryGuarantee.NONE,
        prefix: str = "",
        ignore_lost: bool = False,
    ) -> None:
        require_client()
        self._schema = schema
        self._guarantee = guarantee
        self._prefix = prefix
        self._ignore_lost = ignore_lost
        self._settings = dict(settings)
        self.two_phase = guarantee is DeliveryGuarantee.EXACTLY_ONCE
        if self.two_phase:
            self._timeout_ms = int(self._settings.pop(TIMEOUT, TIMEOUT_MS))
            self._check()

    def _check(self) -> None:
        if not self._prefix:
            raise ConfigurationError(
                "a Kafka sink that writes exactly once needs a prefix for its transactional ids",
                hint="call set_transactional_id_prefix(); no other job may use the same",
            )
        if "transactional.id" in self._settings:
            raise ConfigurationError(
                "transactional.id cannot be set", hint="call set_transactional_id_prefix()"
            )
        if self._timeout_ms < TIMEOUT_MS_MIN:
            raise ConfigurationError(f"{TIMEOUT} is less than {TIMEOUT_MS_MIN}")
        client_options(self._settings)
        require_kafka_python(self._settings)

    @staticmethod
    def builder() -> KafkaSinkBuilder:
        """Begin a sink."""
        return KafkaSinkBuilder()

    def get_transformer(self) -> StreamTransformer | None:
        """None: the writer asks the topic selector itself."""
        return None

    def check_job(self, configuration: Mapping[str, str]) -> None:
        """See that checkpoints come long before transactions time out.

        Raises:
            ConfigurationError: they do not.
        """
        interval = Configuration(configuration).get(options.CHECKPOINT_INTERVAL)
        if self.two_phase and interval and 2 * interval.to_millis() > self._timeout_ms:
            raise ConfigurationError(
                f"a checkpoint every {interval.to_millis()} ms is too seldom for Kafka's "
                f"transactions, which are aborted after {self._timeout_ms} ms",
                hint=f"set execution.checkpointing.interval to at most half of {TIMEOUT}",
            )

    def create_writer(
        self, context: SinkWriterContext, recovered: Sequence[Any] = ()
    ) -> SinkWriter:
        """The writer of a subtask; it has no state."""
        # Imported late: these modules load the client, which only tasks need.
        from flowyarn.connectors.kafka.buffered_producer import BufferedProducer
        from flowyarn.connectors.kafka.sink_writer import KafkaWriter, TransactionWriter

        if not self.two_phase:
            flushes = self._guarantee is not DeliveryGuarantee.NONE
            return KafkaWriter(self._settings, self._schema, context, flushes)

        def make(transactional_id: str, timeout_ms: int) -> BufferedProducer:
            settings = {"transactional.id": transactional_id, TIMEOUT: timeout_ms}
            outlet = BufferedProducer({**self._settings, **settings}, context.user_code)
            outlet.connect(self._schema.topic)
            outlet.init_transactions()
            return outlet

        return TransactionWriter(
            self._schema, context, self._client(), make, self._prefix, self._timeout_ms
        )

    def _client(self) -> TransactionClient:
        return TransactionClient(KafkaCoordinators(self._settings))

    def create_committer(self) -> Committer | None:
        """Who commits transactions; None where there are none."""
        return KafkaCommitter(self._client(), self._ignore_lost) if self.two_phase else None

    def clean_up(self, sink_id: str, known: Sequence[Any], is_later: Callable[[str], bool]) -> None:
        """Abort transactions that were begun for no checkpoint: they would hold up readers.

        Those that are known are committed by now, so what is open is nobody's.
        """
        client = self._client()
        try:
            count = client.clear(self._prefix, operator_of(sink_id), is_later)
        except (Unavailable, OutputError) as error:
            logger.warning(
                "transactions may be open until they time out, and readers wait prefix=%s "
                "timeout_ms=%d reason=%s",
                self._prefix,
                self._timeout_ms,
                error,
            )
        else:
            logger.info("transactions cleared prefix=%s count=%d", self._prefix, count)
        finally:
            client.close()


class KafkaCommitter(Committer):
    """Commits transactions.

    Args:
        client: does it.
        ignore_lost: one that Kafka has aborted is no reason to fail the job.
    """

    def __init__(self, client: TransactionClient, ignore_lost: bool = False) -> None:
        self._client = client
        self._ignore_lost = ignore_lost

    def commit(self, committables: Sequence[Transaction]) -> Sequence[Transaction]:
        """Commit; if brokers are away, the rest is for later."""
        for index, transaction in enumerate(committables):
            try:
                self._client.commit(transaction)
            except Unavailable as error:
                logger.warning("Kafka does not commit now reason=%s", error)
                return committables[index:]
            except LostTransactionError as error:
                if not self._ignore_lost:
                    raise
                logger.error("%s", error.message)
        return []

    def close(self) -> None:
        self._client.close()


class KafkaSinkBuilder:
    """Configures a KafkaSink: servers and a record serializer, at least."""

    def __init__(self) -> None:
        self._properties: dict[str, str] = {}
        self._guarantee = DeliveryGuarantee.NONE
        self._prefix = ""
        self._schema: KafkaRecordSerializationSchema | None = None
        self._ignore_lost = False

    def set_bootstrap_servers(self, bootstrap_servers: str) -> KafkaSinkBuilder:
        """Some brokers of the cluster: `host:port,host:port`."""
        return self.set_property("bootstrap.servers", bootstrap_servers)

    def set_delivery_guarantee(self, delivery_guarantee: DeliveryGuarantee) -> KafkaSinkBuilder:
        """What holds for records if the job fails; NONE unless this is called."""
        self._guarantee = delivery_guarantee
        return self

    def set_transactional_id_prefix(self, transactional_id_prefix: str) -> KafkaSinkBuilder:
        """How the ids of transactions begin. No other job that runs may use the same."""
        self._prefix = transactional_id_prefix
        return self

    def set_record_serializer(
        self, record_serializer: KafkaRecordSerializationSchema
    ) -> KafkaSinkBuilder:
        """How records become messages, and where they go."""
        if not isinstance(record_serializer, KafkaRecordSerializationSchema):
            raise ConfigurationError(
                f"a Kafka sink takes a KafkaRecordSerializationSchema, not {record_serializer!r}",
                hint="make one by KafkaRecordSerializationSchema.builder()",
            )
        self._schema = record_serializer
        return self

    def set_property(self, key: str, value: str) -> KafkaSinkBuilder:
        """Set a property of Kafka's producers."""
        self._properties[key] = value
        return self

    def ignore_lost_transactions(self) -> KafkaSinkBuilder:
        """Go on when Kafka has aborted a transaction that belongs to a complete checkpoint.

        Its records are lost then, which is logged as an error. Without this the job fails.
        """
        self._ignore_lost = True
        return self

    def build(self) -> KafkaSink:
        """The sink.

        Raises:
            ConfigurationError: something is missing, or a property is not supported.
        """
        if "bootstrap.servers" not in self._properties:
            raise ConfigurationError(
                "a Kafka sink needs to know brokers", hint="call set_bootstrap_servers()"
            )
        if self._schema is None:
            raise ConfigurationError(
                "a Kafka sink needs to know how records are written",
                hint="call set_record_serializer()",
            )
        settings = client_properties(self._properties)
        return KafkaSink(settings, self._schema, self._guarantee, self._prefix, self._ignore_lost)
