"""The legacy Kafka source, for programs that use `env.add_source`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.connectors.kafka.client import require_client
from flowyarn.connectors.kafka.offsets import (
    KafkaOffsetResetStrategy,
    KafkaOffsetsInitializer,
)
from flowyarn.connectors.kafka.partitions import Subscription
from flowyarn.connectors.kafka.properties import format_property_value
from flowyarn.connectors.kafka.records import ValueOnly
from flowyarn.connectors.kafka.source import KafkaSource
from flowyarn.datastream.source_functions import SourceFunction
from flowyarn.errors import ConfigurationError

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

_RESET = {
    "earliest": KafkaOffsetResetStrategy.EARLIEST,
    "latest": KafkaOffsetResetStrategy.LATEST,
    "none": KafkaOffsetResetStrategy.NONE,
}


class FlinkKafkaConsumerBase(SourceFunction):
    """The base class of the legacy Kafka consumers.

    Args:
        topics: A topic name or a sequence of topic names.
        deserialization_schema: The schema that deserializes message values.
        properties: Kafka consumer properties, such as `bootstrap.servers` and `group.id`.

    Raises:
        ConfigurationError: If confluent-kafka is not installed, or `auto.offset.reset` is not
            `earliest`, `latest` or `none`.
    """

    def __init__(
        self,
        topics: str | Sequence[str],
        deserialization_schema: DeserializationSchema,
        properties: Mapping[str, Any],
    ) -> None:
        require_client()
        self._topics = (topics,) if isinstance(topics, str) else tuple(topics)
        self._schema = deserialization_schema
        self._properties = {
            name: format_property_value(value) for name, value in properties.items()
        }
        reset = self._properties.pop("auto.offset.reset", "latest")
        if reset not in _RESET:
            raise ConfigurationError(
                f"invalid value for the Kafka property auto.offset.reset: {reset!r}",
                hint="use earliest, latest or none",
            )
        self._reset = _RESET[reset]
        self._starting: KafkaOffsetsInitializer | None = None

    def set_commit_offsets_on_checkpoints(
        self, commit_on_checkpoints: bool
    ) -> FlinkKafkaConsumerBase:
        """Set whether offsets are committed to the consumer group on checkpoints.

        Args:
            commit_on_checkpoints: Whether to commit offsets when a checkpoint completes. Enabled by
                default.
        """
        self._properties["commit.offsets.on.checkpoint"] = format_property_value(
            commit_on_checkpoints
        )
        return self

    def set_start_from_earliest(self) -> FlinkKafkaConsumerBase:
        """Start reading each partition at its earliest available offset."""
        self._starting = KafkaOffsetsInitializer.earliest()
        return self

    def set_start_from_latest(self) -> FlinkKafkaConsumerBase:
        """Start reading at the end of each partition, so that only new records are read."""
        self._starting = KafkaOffsetsInitializer.latest()
        return self

    def set_start_from_timestamp(self, startup_offsets_timestamp: int) -> FlinkKafkaConsumerBase:
        """Start reading each partition at the first record at or after a timestamp.

        Args:
            startup_offsets_timestamp: The timestamp in milliseconds since the epoch.
        """
        self._starting = KafkaOffsetsInitializer.timestamp(startup_offsets_timestamp)
        return self

    def set_start_from_group_offsets(self) -> FlinkKafkaConsumerBase:
        """Start reading at the consumer group's committed offsets. This is the default.

        For a partition without a committed offset, `auto.offset.reset` applies.
        """
        self._starting = None
        return self

    def disable_filter_restored_partitions_with_subscribed_topics(self) -> FlinkKafkaConsumerBase:
        """Keep reading restored partitions even if their topics are no longer subscribed.

        This method has no effect, because flowyarn always behaves this way.
        """
        return self

    def get_produced_type(self) -> TypeInformation:
        """Return the record type that the deserialization schema produces."""
        return self._schema.get_produced_type()

    def replaced_by(self) -> KafkaSource:
        properties = {"partition.discovery.interval.ms": "-1", **self._properties}
        interval = properties.pop("flink.partition-discovery.interval-millis", None)
        if interval is not None:
            properties["partition.discovery.interval.ms"] = interval
        # Java's client commits offsets automatically by default.
        properties.setdefault("enable.auto.commit", "true")
        starting = self._starting or KafkaOffsetsInitializer.committed_offsets(self._reset)
        if starting.needs_group and not properties.get("group.id"):
            raise ConfigurationError(
                "FlinkKafkaConsumer requires the property group.id to start from committed group "
                "offsets",
                hint="set it, or call set_start_from_earliest()",
            )
        return KafkaSource(
            Subscription(topics=self._topics), ValueOnly(self._schema), properties, starting
        )

    def run(self, ctx: SourceFunction.SourceContext) -> None:
        """Raise an error. The runtime never calls this method, and runs `replaced_by` instead.

        Args:
            ctx: Unused.

        Raises:
            AssertionError: Always.
        """
        raise AssertionError("a FlinkKafkaConsumer runs as a KafkaSource")


class FlinkKafkaConsumer(FlinkKafkaConsumerBase):
    """The legacy source for reading Kafka topics. It runs as a `KafkaSource`, its successor.

    Args:
        topics: A topic name or a sequence of topic names.
        deserialization_schema: The schema that deserializes message values.
        properties: Kafka consumer properties, such as `bootstrap.servers` and `group.id`.

    Raises:
        ConfigurationError: If confluent-kafka is not installed, or `auto.offset.reset` is not
            `earliest`, `latest` or `none`.
    """
