"""The legacy Kafka sink from before Flink 1.14, for programs that use `add_sink`."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Any, Self

from flowyarn.common.serialization import SerializationSchema
from flowyarn.connectors.kafka.properties import client_properties
from flowyarn.connectors.kafka.record_serialization import KafkaRecordSerializationSchema
from flowyarn.connectors.kafka.sink import KafkaSink
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import DeliveryGuarantee


class Semantic(Enum):
    """The delivery guarantee of a `FlinkKafkaProducer`. See `DeliveryGuarantee`."""

    EXACTLY_ONCE = "EXACTLY_ONCE"
    AT_LEAST_ONCE = "AT_LEAST_ONCE"
    NONE = "NONE"


class FlinkKafkaProducerBase(KafkaSink):
    """The base class of `FlinkKafkaProducer`, which provides its setters."""

    def set_log_failures_only(self, log_failures_only: bool) -> Self:
        """Set whether write failures are only logged. Only `False` is supported.

        Args:
            log_failures_only: Must be `False`. A record that cannot be written always fails the
                job.

        Raises:
            ConfigurationError: If `log_failures_only` is true.
        """
        if log_failures_only:
            raise ConfigurationError(
                "FlinkKafkaProducer cannot continue after Kafka rejects a record"
            )
        return self

    def set_flush_on_checkpoint(self, flush_on_checkpoint: bool) -> Self:
        """Set whether checkpoints wait for in-flight records to be acknowledged.

        This setting has no effect with `Semantic.EXACTLY_ONCE`.

        Args:
            flush_on_checkpoint: If true, delivery is at-least-once. If false, checkpoints do not
                wait, so a failure may lose records.
        """
        if not self.two_phase:
            at_least = DeliveryGuarantee.AT_LEAST_ONCE
            self._guarantee = at_least if flush_on_checkpoint else DeliveryGuarantee.NONE
        return self

    def set_write_timestamp_to_kafka(self, write_timestamp_to_kafka: bool) -> Self:
        """Set whether a record's event time is written as its Kafka timestamp.

        Args:
            write_timestamp_to_kafka: If true, use the event time. By default, the timestamp is the
                time of writing.
        """
        self._schema.with_timestamps = write_timestamp_to_kafka
        return self


class FlinkKafkaProducer(FlinkKafkaProducerBase):
    """The legacy sink for writing records to one Kafka topic.

    Args:
        topic: The name of the target topic.
        serialization_schema: The schema that serializes records to message values.
        producer_config: Kafka producer properties. `bootstrap.servers` is required.
        kafka_producer_pool_size: Ignored. Producers are created as needed.
        semantic: The delivery guarantee. With `EXACTLY_ONCE`, transactional IDs start with
            `flowyarn-<topic>`. Use `KafkaSink` to choose a different prefix.

    Raises:
        ConfigurationError: If `producer_config` does not contain `bootstrap.servers`.
    """

    def __init__(
        self,
        topic: str,
        serialization_schema: SerializationSchema,
        producer_config: Mapping[str, Any],
        kafka_producer_pool_size: int = 5,
        semantic: Semantic = Semantic.AT_LEAST_ONCE,
    ) -> None:
        if "bootstrap.servers" not in producer_config:
            raise ConfigurationError("producer_config has no bootstrap.servers")
        schema = KafkaRecordSerializationSchema(serialization_schema, topic, with_timestamps=False)
        guarantee = DeliveryGuarantee[semantic.name]
        super().__init__(client_properties(producer_config), schema, guarantee, f"flowyarn-{topic}")

    def ignore_failures_after_transaction_timeout(self) -> Self:
        """Log an error and continue if Kafka has aborted a completed checkpoint's transaction.

        The records of that transaction are lost.
        """
        self._ignore_lost = True
        return self
