"""The Kafka source and its builder."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from copy import copy
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.config.options import CHECKPOINT_INTERVAL
from flowyarn.connectors.kafka.client import require_client
from flowyarn.connectors.kafka.fetcher import FETCHED_MESSAGES, ReaderSettings
from flowyarn.connectors.kafka.offsets import (
    KafkaOffsetsInitializer,
    KafkaTopicPartition,
    check_initializer,
)
from flowyarn.connectors.kafka.partitions import (
    Cluster,
    KafkaEnumerator,
    KafkaPartitionSplit,
    Subscription,
)
from flowyarn.connectors.kafka.properties import client_properties, text_of
from flowyarn.connectors.kafka.reader import KafkaReader
from flowyarn.connectors.kafka.records import (
    KafkaRecordDeserializationSchema,
    ValueOnly,
)
from flowyarn.datastream.output_tag import OutputTag
from flowyarn.errors import ConfigurationError
from flowyarn.io.base import (
    Boundedness,
    Source,
    SourceReaderContext,
    SplitEnumeratorContext,
)

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

#: Properties that the source reads itself, with their defaults: Flink's, or those of Java's client.
_OWN: Final = {
    "auto.commit.interval.ms": "5000",
    "auto.offset.reset": "",  # the OffsetsInitializer decides this
    "client.id.prefix": "",
    "commit.offsets.on.checkpoint": "true",
    "default.api.timeout.ms": "60000",
    "enable.auto.commit": "false",
    "max.poll.records": str(FETCHED_MESSAGES),
    "partition.discovery.interval.ms": "300000",
}


class KafkaSource(Source):
    """Reads topics of Kafka, in parallel: each partition by one subtask, in its order.

        source = (
            KafkaSource.builder()
            .set_bootstrap_servers("broker:9092")
            .set_topics("orders")
            .set_group_id("billing")
            .set_starting_offsets(KafkaOffsetsInitializer.earliest())
            .set_value_only_deserializer(SimpleStringSchema())
            .build()
        )
        env.from_source(source, WatermarkStrategy.for_monotonous_timestamps(), "orders")

    Records bear the time that Kafka has for them. With checkpoints each counts once, whatever
    fails; the group's offsets follow the checkpoints, for those who watch its lag.

    Raises (when the job runs):
        InputError: the cluster cannot be reached or refuses the login, there is no such topic, a
            record cannot be read, or the next one was deleted before it was read.
    """

    def __init__(
        self,
        subscription: Subscription,
        schema: KafkaRecordDeserializationSchema,
        properties: Mapping[str, str],
        starting: KafkaOffsetsInitializer,
        stopping: KafkaOffsetsInitializer | None = None,
        boundedness: Boundedness = Boundedness.CONTINUOUS_UNBOUNDED,
        *,
        skips_unreadable: bool = False,
        unreadable_tag: str | None = None,
    ) -> None:
        own = {name: properties.get(name, value) for name, value in _OWN.items()}
        self.boundedness = boundedness
        self._subscription = subscription
        self._schema = schema
        self._starting = starting
        self._stopping = stopping
        self._stops: Mapping[str, int] = {}  # by split
        self._skips_unreadable = skips_unreadable
        self._unreadable_tag = unreadable_tag
        self._properties = client_properties(properties, drop=_OWN)
        # librdkafka's default; Java's client has the other one. (differences.md says why.)
        self._properties.setdefault("isolation.level", "read_committed")
        self._client_id_prefix = own["client.id.prefix"]
        self._retry_timeout_s = _number(own, "default.api.timeout.ms") / 1000
        interval_ms = _number(own, "partition.discovery.interval.ms")
        self._interval_ms = interval_ms if interval_ms > 0 and stopping is None else None
        self._commit_on_checkpoints = own["commit.offsets.on.checkpoint"] == "true"
        commits = own["enable.auto.commit"] == "true" and "group.id" in self._properties
        self._commit_interval_ms = _number(own, "auto.commit.interval.ms") if commits else None
        self._fetched_messages = max(_number(own, "max.poll.records"), 1)

    @staticmethod
    def builder() -> KafkaSourceBuilder:
        """Begin a source.

        Raises:
            ConfigurationError: the package confluent-kafka is not installed.
        """
        return KafkaSourceBuilder()

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> KafkaEnumerator:
        return KafkaEnumerator(
            context,
            partial(Cluster, self._client_properties("enumerator"), self._retry_timeout_s),
            self._subscription,
            self._starting,
            self._stopping,
            self._interval_ms,
            restored,
        )

    def create_reader(self, context: SourceReaderContext) -> KafkaReader:
        """Reads partitions, all of the subtask by one consumer."""
        properties = self._client_properties(str(context.subtask_index))
        # With checkpoints, the group's offsets are committed by them only, and so never run ahead.
        checkpointed = CHECKPOINT_INTERVAL.key in context.configuration
        settings = ReaderSettings(
            properties,
            self._commit_on_checkpoints,
            None if checkpointed else self._commit_interval_ms,
            self._fetched_messages,
            self._skips_unreadable,
            self._unreadable_tag,
        )
        return KafkaReader(context, self._schema, settings)

    def bounded_replay(self, ends: dict[str, Any]) -> KafkaSource:
        """See Source: each partition to where it ends now."""
        again = copy(self)
        # Brokers may create a missing topic when a client asks for its metadata.
        again._properties = {**self._properties, "allow.auto.create.topics": "false"}
        cluster = Cluster(again._client_properties("again"), self._retry_timeout_s)
        partitions = cluster.partitions(self._subscription)
        new = [one for one in partitions if str(one) not in ends]
        if new:
            ends |= {str(one): offset for one, offset in cluster.latest(new).items()}
        stops = {one: ends[str(one)] for one in partitions}
        if self._stopping is not None:
            own = self._stopping.resolve(partitions, cluster)
            stops = {one: min(stop, own.get(one, stop)) for one, stop in stops.items()}
        again._stopping = KafkaOffsetsInitializer.offsets(stops)
        again._stops = {str(one): stop for one, stop in stops.items()}
        again._interval_ms = again._commit_interval_ms = None
        again._commit_on_checkpoints = False
        return again

    def deserialize_splits(self, data: bytes) -> list[KafkaPartitionSplit]:
        """See Source. A restored partition may have had no end."""
        splits = super().deserialize_splits(data)
        return [replace(one, stop=self._stops.get(one.split_id, one.stop)) for one in splits]

    def _client_properties(self, who: str) -> dict[str, str]:
        prefix = self._client_id_prefix
        return {**self._properties, **({"client.id": f"{prefix}-{who}"} if prefix else {})}

    def get_produced_type(self) -> TypeInformation:
        return self._schema.get_produced_type()

    def __repr__(self) -> str:
        return f"KafkaSource({self._subscription})"


def _number(properties: Mapping[str, str], name: str) -> int:
    try:
        return int(properties[name])
    except ValueError as error:
        raise ConfigurationError(
            f"the Kafka property {name} is a whole number, not {properties[name]!r}"
        ) from error


class KafkaSourceBuilder:
    """Configures a `KafkaSource`. Needed: servers, topics, and a deserialiser."""

    def __init__(self) -> None:
        require_client()
        self._subscription: Subscription | None = None
        self._schema: KafkaRecordDeserializationSchema | None = None
        self._starting = KafkaOffsetsInitializer.earliest()
        self._stopping: KafkaOffsetsInitializer | None = None
        self._boundedness = Boundedness.CONTINUOUS_UNBOUNDED
        self._skips_unreadable = False
        self._unreadable_tag: str | None = None
        self._properties: dict[str, str] = {}

    def set_bootstrap_servers(self, bootstrap_servers: str) -> KafkaSourceBuilder:
        """Addresses of some brokers: `host:port`, separated by commas."""
        return self.set_property("bootstrap.servers", bootstrap_servers)

    def set_group_id(self, group_id: str) -> KafkaSourceBuilder:
        """The group for which offsets are committed. Partitions are not shared with its members."""
        return self.set_property("group.id", group_id)

    def set_topics(self, *topics: str) -> KafkaSourceBuilder:
        """Read all partitions of these topics."""
        if not topics or not all(isinstance(one, str) and one for one in topics):
            raise ConfigurationError(f"set_topics takes names of topics, not {topics!r}")
        return self._subscribe(Subscription(topics=topics))

    def set_topic_pattern(self, topic_pattern: str) -> KafkaSourceBuilder:
        """Read the topics whose whole name matches a regular expression, later ones too."""
        try:
            re.compile(topic_pattern)
        except re.error as error:
            raise ConfigurationError(
                f"the topic pattern {topic_pattern!r} is no regular expression: {error}"
            ) from error
        return self._subscribe(Subscription(pattern=topic_pattern))

    def set_partitions(self, partitions: Collection[KafkaTopicPartition]) -> KafkaSourceBuilder:
        """Read these partitions only."""
        if not partitions or not all(isinstance(one, KafkaTopicPartition) for one in partitions):
            raise ConfigurationError(
                f"set_partitions takes a set of KafkaTopicPartition, not {partitions!r}"
            )
        return self._subscribe(Subscription(partitions=frozenset(partitions)))

    def _subscribe(self, subscription: Subscription) -> KafkaSourceBuilder:
        if self._subscription is not None:
            raise ConfigurationError(
                f"the source reads {self._subscription} already",
                hint="use one of set_topics, set_topic_pattern and set_partitions, once",
            )
        self._subscription = subscription
        return self

    def set_starting_offsets(
        self, starting_offsets_initializer: KafkaOffsetsInitializer
    ) -> KafkaSourceBuilder:
        """Where to begin when there is no checkpoint; by default at the earliest record."""
        self._starting = check_initializer(starting_offsets_initializer, "set_starting_offsets")
        return self

    def set_unbounded(
        self, stopping_offsets_initializer: KafkaOffsetsInitializer
    ) -> KafkaSourceBuilder:
        """Stop there, but run as a stream: in STREAMING mode, as if there were no end."""
        self._stopping = check_initializer(stopping_offsets_initializer, "set_unbounded")
        self._boundedness = Boundedness.CONTINUOUS_UNBOUNDED
        return self

    def set_bounded(
        self, stopping_offsets_initializer: KafkaOffsetsInitializer
    ) -> KafkaSourceBuilder:
        """Stop there: the job ends. `KafkaOffsetsInitializer.latest()` reads what there is."""
        self._stopping = check_initializer(stopping_offsets_initializer, "set_bounded")
        self._boundedness = Boundedness.BOUNDED
        return self

    def set_value_only_deserializer(
        self, deserialization_schema: DeserializationSchema
    ) -> KafkaSourceBuilder:
        """Read the values of messages; those without a value are left out."""
        if not isinstance(deserialization_schema, DeserializationSchema):
            raise ConfigurationError(
                f"set_value_only_deserializer takes a DeserializationSchema, not "
                f"{deserialization_schema!r}"
            )
        return self.set_deserializer(ValueOnly(deserialization_schema))

    def set_deserializer(
        self, record_deserializer: KafkaRecordDeserializationSchema
    ) -> KafkaSourceBuilder:
        """Read whole messages: keys, headers, offsets."""
        if not isinstance(record_deserializer, KafkaRecordDeserializationSchema):
            raise ConfigurationError(
                f"set_deserializer takes a KafkaRecordDeserializationSchema, not "
                f"{record_deserializer!r}",
                hint="a schema for values goes to set_value_only_deserializer",
            )
        self._schema = record_deserializer
        return self

    def skip_deserialization_errors(self) -> KafkaSourceBuilder:
        """Leave out records that the deserialiser cannot read, and count them.

        The metric is `numRecordsInErrors`. Without this, or `side_output_deserialization_errors`,
        the first one fails the job.
        """
        self._skips_unreadable = True
        return self

    def side_output_deserialization_errors(self, output_tag: OutputTag) -> KafkaSourceBuilder:
        """Send records that the deserialiser cannot read to a side output, and count them.

        `stream.get_side_output(output_tag)` has them, as `DeserializationFailure`s.
        """
        if not isinstance(output_tag, OutputTag):
            raise ConfigurationError(
                f"side_output_deserialization_errors takes an OutputTag, not {output_tag!r}"
            )
        self._unreadable_tag = output_tag.tag_id
        return self.skip_deserialization_errors()

    def set_client_id_prefix(self, prefix: str) -> KafkaSourceBuilder:
        """What the clients are called in the brokers' logs, metrics and quotas."""
        return self.set_property("client.id.prefix", prefix)

    def set_property(self, key: str, value: str) -> KafkaSourceBuilder:
        """Any property of the consumer, as Java's programs write it."""
        self._properties[key] = text_of(value)
        return self

    def set_properties(self, props: Mapping[str, Any]) -> KafkaSourceBuilder:
        """Several properties."""
        for name, value in props.items():
            self.set_property(name, value)
        return self

    def build(self) -> KafkaSource:
        """The source.

        Raises:
            ConfigurationError: something is missing, or a property is not supported.
        """
        if not self._properties.get("bootstrap.servers"):
            raise _missing("servers", "set_bootstrap_servers('host:9092')")
        if self._subscription is None:
            raise _missing("topics", "set_topics('name')")
        if self._schema is None:
            raise _missing("deserialiser", "set_value_only_deserializer(SimpleStringSchema())")
        ends = self._starting, self._stopping
        if any(one is not None and one.needs_group for one in ends) and (
            not self._properties.get("group.id")
        ):
            raise _missing("group, whose offsets are asked for", "set_group_id('name')")
        return KafkaSource(
            self._subscription,
            self._schema,
            self._properties,
            self._starting,
            self._stopping,
            self._boundedness,
            skips_unreadable=self._skips_unreadable,
            unreadable_tag=self._unreadable_tag,
        )


def _missing(what: str, call: str) -> ConfigurationError:
    return ConfigurationError(f"a Kafka source has no {what}", hint=f"call {call}")
