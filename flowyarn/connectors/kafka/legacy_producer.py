"""The sink that programs used before Flink 1.14, for `add_sink`."""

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
    """What holds for records if the job fails: see `DeliveryGuarantee`."""

    EXACTLY_ONCE = "EXACTLY_ONCE"
    AT_LEAST_ONCE = "AT_LEAST_ONCE"
    NONE = "NONE"


class FlinkKafkaProducerBase(KafkaSink):
    """What may be changed of a FlinkKafkaProducer."""

    def set_log_failures_only(self, log_failures_only: bool) -> Self:
        """Refused, unless it is False.

        Raises:
            ConfigurationError: records that cannot be written fail the job.
        """
        if log_failures_only:
            raise ConfigurationError(
                "FlinkKafkaProducer cannot go on after records that Kafka did not take"
            )
        return self

    def set_flush_on_checkpoint(self, flush_on_checkpoint: bool) -> Self:
        """False: checkpoints do not wait for records on their way, so a failure may lose them."""
        if not self.two_phase:
            at_least = DeliveryGuarantee.AT_LEAST_ONCE
            self._guarantee = at_least if flush_on_checkpoint else DeliveryGuarantee.NONE
        return self

    def set_write_timestamp_to_kafka(self, write_timestamp_to_kafka: bool) -> Self:
        """Records keep their event time as Kafka's timestamp; without this they get the time of
        writing."""
        self._schema.with_timestamps = write_timestamp_to_kafka
        return self


class FlinkKafkaProducer(FlinkKafkaProducerBase):
    """Writes records to one topic.

    Args:
        topic: where they go.
        serialization_schema: makes their values.
        producer_config: properties of Kafka's producers; `bootstrap.servers` at least.
        kafka_producer_pool_size: without effect: there are as many producers as are needed.
        semantic: what holds if the job fails. For EXACTLY_ONCE the ids of transactions begin with
            `flowyarn-<topic>`; a KafkaSink lets you choose.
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
        """Go on, with an error in the log, when Kafka has aborted a transaction of a complete
        checkpoint: its records are lost."""
        self._ignore_lost = True
        return self
