"""Starting and stopping offsets of the Kafka source."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Protocol

from flowyarn.errors import ConfigurationError, InputError


@dataclass(frozen=True, order=True)
class KafkaTopicPartition:
    """A partition of a Kafka topic.

    Args:
        topic: The topic name.
        partition: The partition ID.
    """

    topic: str
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class KafkaOffsetResetStrategy(Enum):
    """The strategy for a partition that has no starting offset.

    Attributes:
        LATEST: Read only new records.
        EARLIEST: Start at the earliest available record.
        NONE: Fail with an error.
    """

    LATEST = 0
    EARLIEST = 1
    NONE = 2


Offsets = dict[KafkaTopicPartition, int]


class OffsetRetriever(Protocol):
    """An interface for looking up partition offsets in a cluster."""

    def earliest(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """Return the earliest available offset of each partition."""
        ...

    def latest(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """Return each partition's end offset, or its last stable offset with `read_committed`."""
        ...

    def at_time(self, partitions: Collection[KafkaTopicPartition], timestamp_ms: int) -> Offsets:
        """Return each partition's first offset at or after a timestamp, or else its end offset."""
        ...

    def committed(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """Return the group's committed offsets, omitting partitions that have none."""
        ...


class _Kind(Enum):
    EARLIEST = "earliest"
    LATEST = "latest"
    COMMITTED = "committed_offsets"
    TIMESTAMP = "timestamp"
    GIVEN = "offsets"


@dataclass(frozen=True)
class KafkaOffsetsInitializer:
    """The offsets at which a source starts or stops reading each partition.

    Create instances with the static methods. The offsets are resolved when the source starts
    without checkpointed state. A restored source uses the offsets in its checkpoint. Partitions
    that are discovered later are read from their earliest offset.
    """

    _kind: _Kind
    _reset: KafkaOffsetResetStrategy = KafkaOffsetResetStrategy.NONE
    _timestamp_ms: int = 0
    _offsets: Mapping[KafkaTopicPartition, int] = field(default_factory=dict)

    @staticmethod
    def committed_offsets(
        offset_reset_strategy: KafkaOffsetResetStrategy = KafkaOffsetResetStrategy.NONE,
    ) -> KafkaOffsetsInitializer:
        """Return an initializer for the consumer group's committed offsets.

        Args:
            offset_reset_strategy: The strategy for partitions without a committed offset. By
                default, such a partition causes an error.
        """
        return KafkaOffsetsInitializer(_Kind.COMMITTED, offset_reset_strategy)

    @staticmethod
    def timestamp(timestamp: int) -> KafkaOffsetsInitializer:
        """Return an initializer for the first record at or after a timestamp.

        For a partition without such a record, the end offset is used.

        Args:
            timestamp: The timestamp in milliseconds since the epoch.
        """
        return KafkaOffsetsInitializer(_Kind.TIMESTAMP, _timestamp_ms=timestamp)

    @staticmethod
    def earliest() -> KafkaOffsetsInitializer:
        """Return an initializer for the earliest available offset of each partition."""
        return KafkaOffsetsInitializer(_Kind.EARLIEST)

    @staticmethod
    def latest() -> KafkaOffsetsInitializer:
        """Return an initializer for the end offset of each partition when the job starts."""
        return KafkaOffsetsInitializer(_Kind.LATEST)

    @staticmethod
    def offsets(
        offsets: Mapping[KafkaTopicPartition, int],
        offset_reset_strategy: KafkaOffsetResetStrategy = KafkaOffsetResetStrategy.EARLIEST,
    ) -> KafkaOffsetsInitializer:
        """Return an initializer for specific offsets.

        Args:
            offsets: The offset of each partition. Other partitions use the consumer group's
                committed offsets.
            offset_reset_strategy: The strategy for partitions that have neither a specified nor a
                committed offset.
        """
        return KafkaOffsetsInitializer(_Kind.GIVEN, offset_reset_strategy, _offsets=dict(offsets))

    @property
    def needs_group(self) -> bool:
        """Whether this initializer requires a consumer group ID."""
        return self._kind is _Kind.COMMITTED

    def resolve(
        self, partitions: Collection[KafkaTopicPartition], retriever: OffsetRetriever
    ) -> Offsets:
        """Return the offset of each partition.

        Args:
            partitions: The partitions to resolve.
            retriever: The object that looks up offsets in the cluster.

        Raises:
            InputError: If a partition has no specified or committed offset and the reset strategy
                is `NONE`.
        """
        if self._kind is _Kind.EARLIEST:
            return retriever.earliest(partitions)
        if self._kind is _Kind.LATEST:
            return retriever.latest(partitions)
        if self._kind is _Kind.TIMESTAMP:
            return retriever.at_time(partitions, self._timestamp_ms)
        offsets = {
            partition: self._offsets[partition]
            for partition in partitions
            if partition in self._offsets
        }
        rest = [partition for partition in partitions if partition not in offsets]
        if rest:
            offsets |= retriever.committed(rest)
            rest = [partition for partition in partitions if partition not in offsets]
        return offsets | (self._reset_offsets(rest, retriever) if rest else {})

    def _reset_offsets(
        self, partitions: list[KafkaTopicPartition], retriever: OffsetRetriever
    ) -> Offsets:
        if self._reset is KafkaOffsetResetStrategy.EARLIEST:
            return retriever.earliest(partitions)
        if self._reset is KafkaOffsetResetStrategy.LATEST:
            return retriever.latest(partitions)
        raise InputError(
            f"the group has no committed offset for {', '.join(map(str, partitions))}",
            hint="specify a reset strategy: "
            "KafkaOffsetsInitializer.committed_offsets(KafkaOffsetResetStrategy.EARLIEST)",
        )

    def __str__(self) -> str:
        return f"KafkaOffsetsInitializer.{self._kind.value}()"


def check_initializer(value: object, where: str) -> KafkaOffsetsInitializer:
    """Return `value` after checking that it is a `KafkaOffsetsInitializer`.

    Raises:
        ConfigurationError: If `value` has another type.
    """
    if isinstance(value, KafkaOffsetsInitializer):
        return value
    raise ConfigurationError(
        f"{where} requires a KafkaOffsetsInitializer, got {value!r}",
        hint="for example KafkaOffsetsInitializer.earliest()",
    )
