"""Finding partitions and giving them to readers: the enumerator of the Kafka source."""

from __future__ import annotations

import logging
import re
import zlib
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from flowyarn.connectors.kafka.client import (
    REQUEST_TIMEOUT_S,
    Connection,
    make_client,
    request,
)
from flowyarn.connectors.kafka.offsets import (
    KafkaOffsetsInitializer,
    KafkaTopicPartition,
    Offsets,
)
from flowyarn.errors import InputError
from flowyarn.io.base import SplitEnumerator, SplitEnumeratorContext

if TYPE_CHECKING:
    from confluent_kafka import TopicPartition
    from confluent_kafka.admin import OffsetSpec

logger = logging.getLogger(__name__)

T = TypeVar("T")


@dataclass(frozen=True)
class KafkaPartitionSplit:
    """A partition that is read.

    Attributes:
        offset: of the next record to emit.
        stop: the first offset that does not belong to the source any more; None: no end.
    """

    topic: str
    partition: int
    offset: int
    stop: int | None = None

    @property
    def split_id(self) -> str:
        """Topic and partition."""
        return f"{self.topic}-{self.partition}"


#: Kafka's internal topics, which no topic pattern matches.
_INTERNAL: Final = ("__consumer_offsets", "__transaction_state", "__share_group_state")


@dataclass(frozen=True)
class Subscription:
    """What is to be read: one of topics, a pattern of topics' names, or partitions."""

    topics: tuple[str, ...] = ()
    pattern: str | None = None
    partitions: frozenset[KafkaTopicPartition] = frozenset()

    def has(self, topic: str) -> bool:
        """Whether a topic is read, or a part of it."""
        if self.pattern is not None:
            return topic not in _INTERNAL and re.fullmatch(self.pattern, topic) is not None
        return topic in self.topics or any(
            partition.topic == topic for partition in self.partitions
        )

    def __str__(self) -> str:
        if self.pattern is not None:
            return f"pattern {self.pattern}"
        return ", ".join(self.topics or sorted(map(str, self.partitions)))


class Cluster:
    """What a source asks a cluster, over the admin protocol. May block: for threads only.

    Args:
        properties: in librdkafka's spelling.
        retry_timeout_s: for how long it is tried to reach the cluster, in seconds.
    """

    def __init__(self, properties: Mapping[str, str], retry_timeout_s: float) -> None:
        from confluent_kafka.admin import AdminClient

        self._connection = Connection(properties)
        self._group = properties.get("group.id", "")
        self._committed_only = properties.get("isolation.level") == "read_committed"
        self._retry_timeout_s = retry_timeout_s
        self._admin = make_client(
            AdminClient,
            {
                **{name: value for name, value in properties.items() if name != "group.id"},
                "error_cb": self._connection.on_error,
            },
        )

    def partitions(self, wanted: Subscription) -> set[KafkaTopicPartition]:
        """The partitions that there are now.

        Raises:
            InputError: a topic or partition that was named does not exist, or may not be read.
        """
        if wanted.pattern is not None:
            ask = partial(self._admin.list_topics, timeout=REQUEST_TIMEOUT_S)
            topics = self._ask("its topics", ask).topics
            return {
                KafkaTopicPartition(name, number)
                for name, topic in topics.items()
                if wanted.has(name)
                for number in topic.partitions
            }
        names = wanted.topics or sorted({partition.topic for partition in wanted.partitions})
        partitions = {one for name in names for one in self._partitions_of(name)}
        if wanted.topics:
            return partitions
        if missing := wanted.partitions - partitions:
            raise InputError(
                f"there is no partition {', '.join(map(str, sorted(missing)))} in Kafka at "
                f"{self._connection.address}"
            )
        return set(wanted.partitions)

    def _partitions_of(self, name: str) -> list[KafkaTopicPartition]:
        from confluent_kafka import KafkaException

        def ask() -> list[KafkaTopicPartition]:
            topic = self._admin.list_topics(name, timeout=REQUEST_TIMEOUT_S).topics[name]
            if topic.error is not None:
                raise KafkaException(topic.error)
            return [KafkaTopicPartition(name, number) for number in topic.partitions]

        return self._ask(f"topic {name}", ask)

    # ----------------------------------------------------------------- the offset retriever

    def earliest(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """The first offset that is there."""
        from confluent_kafka.admin import OffsetSpec

        return self._offsets(partitions, OffsetSpec.earliest())

    def latest(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """The offset that the next record will get (of an open transaction: its first)."""
        from confluent_kafka.admin import OffsetSpec

        return self._offsets(partitions, OffsetSpec.latest())

    def at_time(self, partitions: Collection[KafkaTopicPartition], timestamp_ms: int) -> Offsets:
        """The first record of that time or later; the latest offset where there is none."""
        from confluent_kafka.admin import OffsetSpec

        offsets = self._offsets(partitions, OffsetSpec.for_timestamp(timestamp_ms))
        none = [one for one, offset in offsets.items() if offset < 0]
        return offsets | (self.latest(none) if none else {})

    def committed(self, partitions: Collection[KafkaTopicPartition]) -> Offsets:
        """What the group has committed; nothing where there is no group."""
        if not self._group:
            return {}
        from confluent_kafka import ConsumerGroupTopicPartitions

        asked = [ConsumerGroupTopicPartitions(self._group, _native(partitions))]

        def ask() -> list[TopicPartition]:
            futures = self._admin.list_consumer_group_offsets(
                asked, request_timeout=REQUEST_TIMEOUT_S
            )
            return list(futures[self._group].result().topic_partitions)

        answers = self._ask(f"group {self._group}", ask)
        return {
            KafkaTopicPartition(answer.topic, answer.partition): answer.offset
            for answer in answers
            if answer.offset >= 0
        }

    def _offsets(self, partitions: Collection[KafkaTopicPartition], spec: OffsetSpec) -> Offsets:
        from confluent_kafka import IsolationLevel

        level = (
            IsolationLevel.READ_COMMITTED
            if self._committed_only
            else IsolationLevel.READ_UNCOMMITTED
        )

        def ask() -> Offsets:
            futures = self._admin.list_offsets(
                dict.fromkeys(_native(partitions), spec),
                isolation_level=level,
                request_timeout=REQUEST_TIMEOUT_S,
            )
            return {
                KafkaTopicPartition(one.topic, one.partition): future.result().offset
                for one, future in futures.items()
            }

        return self._ask(f"offsets of {', '.join(map(str, sorted(partitions)))}", ask)

    def _ask(self, what: str, ask: Callable[[], T]) -> T:
        """What the cluster answers.

        Raises:
            InputError: there is no way to it, or it does not tell; says `what`.
        """
        from confluent_kafka import KafkaException

        address = self._connection.address
        try:
            return request(self._admin, self._connection, ask, self._retry_timeout_s)
        except KafkaException as raised:
            error = raised.args[0]
            if error.name() == "UNKNOWN_TOPIC_OR_PART":
                missing = InputError(
                    f"there is no {what} in Kafka at {address}",
                    hint="check its name, or create it before the job starts",
                )
                missing.persists = True  # brokers that have just started may not know the topic yet
                raise missing from raised
            if error.name() in _ACLS:
                raise InputError(
                    f"Kafka at {address} does not allow this user to read {what}",
                    hint=f"the user needs the ACL: {_ACLS[error.name()]}",
                ) from raised
            raise InputError(
                f"Kafka at {address} does not tell about {what}", detail=error.str()
            ) from raised


_ACLS: Final = {
    "TOPIC_AUTHORIZATION_FAILED": "READ and DESCRIBE on the topic",
    "GROUP_AUTHORIZATION_FAILED": "READ on the group",
}


def _native(partitions: Iterable[KafkaTopicPartition]) -> list[TopicPartition]:
    from confluent_kafka import TopicPartition

    return [TopicPartition(partition.topic, partition.partition) for partition in partitions]


class EnumeratorState(NamedTuple):
    """What a checkpoint keeps.

    Attributes:
        known: every partition that was ever found. Readers have them, or `waiting`.
        waiting: found, but their reader was not there yet.
        begun: the first look is done: partitions found later are new ones.
    """

    known: frozenset[KafkaTopicPartition]
    waiting: tuple[KafkaPartitionSplit, ...]
    begun: bool


class KafkaEnumerator(SplitEnumerator[KafkaPartitionSplit]):
    """Looks for partitions, once or again and again, and gives each to one reader for ever.

    Args:
        connect: makes the connection; called on a thread.
        wanted: what is read.
        starting: where partitions begin that are there at the start; later ones begin at their
            first record.
        stopping: where they end.
        interval_ms: how long after a look comes the next; None for one look only.
    """

    def __init__(
        self,
        context: SplitEnumeratorContext,
        connect: Any,
        wanted: Subscription,
        starting: KafkaOffsetsInitializer,
        stopping: KafkaOffsetsInitializer | None,
        interval_ms: int | None,
        restored: EnumeratorState | None = None,
    ) -> None:
        self._context = context
        self._connect = connect
        self._cluster: Cluster | None = None
        self._wanted = wanted
        self._starting = starting
        self._stopping = stopping
        self._interval_ms = interval_ms
        known, waiting, begun = restored or EnumeratorState(frozenset(), (), False)
        self._known = known  # replaced, never changed in place, since another thread reads it
        self._waiting = list(waiting)
        self._begun = begun

    def start(self) -> None:
        if not self._begun or self._interval_ms is not None:
            self._context.call_async(self._look, self._on_found, period_ms=self._interval_ms)

    def _look(self) -> list[KafkaPartitionSplit]:
        """The partitions that are new, with their offsets. Runs on a thread."""
        if self._cluster is None:
            self._cluster = self._connect()
        cluster = self._cluster
        new = sorted(cluster.partitions(self._wanted) - self._known)
        if not new:
            return []
        starting = KafkaOffsetsInitializer.earliest() if self._begun else self._starting
        stops = {} if self._stopping is None else self._stopping.resolve(new, cluster)
        starts = starting.resolve(new, cluster)
        return [
            KafkaPartitionSplit(one.topic, one.partition, starts[one], stops.get(one))
            for one in new
        ]

    def _on_found(self, found: list[KafkaPartitionSplit], error: BaseException | None) -> None:
        if error is not None:
            if not self._begun:
                raise error
            # Readers continue with their partitions meanwhile, and wait if the whole cluster is
            # away.
            logger.warning("cannot look for new partitions of %s: %s", self._wanted, error)
            return
        if not self._begun and not found:
            logger.warning("there is no partition of %s yet", self._wanted)
        self._begun = True
        self._known |= {KafkaTopicPartition(one.topic, one.partition) for one in found}
        for split in found:
            logger.info("reading %s from offset %d on", split.split_id, split.offset)
        # A partition whose end is not after its beginning has nothing to read.
        self._waiting += [one for one in found if one.stop is None or one.offset < one.stop]
        for subtask_index in self._context.registered_readers():
            self._serve(subtask_index)

    def _serve(self, subtask_index: int) -> None:
        """Give a reader its partitions, and the end where nothing can follow."""
        rest = []
        for split in self._waiting:
            if owner(split, self._context.parallelism) == subtask_index:
                self._context.assign_split(split, subtask_index)
            else:
                rest.append(split)
        self._waiting = rest
        if self._begun and self._stopping is not None and self._interval_ms is None:
            self._context.signal_no_more_splits(subtask_index)

    def add_reader(self, subtask_index: int) -> None:
        self._serve(subtask_index)

    def handle_split_request(self, subtask_index: int) -> None:
        """Readers do not ask: they get what is theirs."""
        raise AssertionError("readers of Kafka do not ask for splits")

    def snapshot_state(self, checkpoint_id: int) -> EnumeratorState:
        """What was found, and what nobody has yet."""
        return EnumeratorState(self._known, tuple(self._waiting), self._begun)


def owner(split: KafkaPartitionSplit, parallelism: int) -> int:
    """The subtask that reads a partition: those of one topic are dealt out in turn."""
    return (zlib.crc32(split.topic.encode()) + split.partition) % parallelism
