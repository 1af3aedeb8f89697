"""The result of one poll of the consumer, stored by field instead of by message."""

from __future__ import annotations

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import chain, groupby, repeat
from operator import attrgetter, is_, itemgetter
from typing import TYPE_CHECKING, Any, NamedTuple

from flowyarn.common.time import NO_TIMESTAMP

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, Message


class Parts(NamedTuple):
    """The optional parts of the messages that a schema reads.

    Attributes:
        details: Whether the schema reads leader epochs or timestamp types.
    """

    keys: bool = False
    headers: bool = False
    details: bool = False


@dataclass(slots=True)
class Run:
    """Consecutive messages of one partition. An optional part is empty unless `Parts` selects it.

    Attributes:
        values: The value of each message, which is None for a tombstone.
        timestamps: The timestamps in milliseconds, or NO_TIMESTAMP (message formats before 2016).
        headers: The `(name, value)` pairs of each message.
        timestamp_types: librdkafka's timestamp type of each message.
    """

    topic: str
    partition: int
    values: list[Any]
    offsets: array[int]
    timestamps: array[int]
    keys: list[Any]
    headers: list[Sequence[tuple[str, bytes | None]]]
    leader_epochs: list[int | None]
    timestamp_types: list[int]

    def __len__(self) -> int:
        return len(self.values)

    def slice(self, start: int, end: int) -> Run:
        """Return the messages from index `start` up to, but not including, index `end`."""
        if start == 0 and end >= len(self.values):
            return self
        return Run(self.topic, self.partition, *[field[start:end] for field in _fields(self)])

    def followed_by(self, successor: Run) -> Run:
        """Return these messages, followed by the next messages of the same partition."""
        pairs = zip(_fields(self), _fields(successor), strict=True)
        return Run(self.topic, self.partition, *[first + second for first, second in pairs])


_fields = attrgetter(
    "values", "offsets", "timestamps", "keys", "headers", "leader_epochs", "timestamp_types"
)


class Event(NamedTuple):
    """A partition EOF event or an error, which the client delivers like a message."""

    topic: str | None
    partition: int | None
    offset: int
    error: KafkaError


class Fetch(NamedTuple):
    """The messages and events of one poll, with at most one run per partition."""

    runs: list[Run]
    events: list[Event]


def concatenated(lists: Sequence[list[Any]]) -> list[Any]:
    """Return the items of all lists. A single list is not copied."""
    return lists[0] if len(lists) == 1 else list(chain.from_iterable(lists))


def concatenated_numbers(arrays: Iterable[array[int]]) -> array[int]:
    """Return the offsets or timestamps of several runs."""
    return array("q", b"".join(arrays))


def has_none(items: list[Any]) -> bool:
    """Return whether an item is None. The operator `in` would call the `__eq__` of each item."""
    return any(map(is_, items, repeat(None)))


def between(runs: Sequence[Run], start: int, end: int) -> list[Run]:
    """Return the messages from index `start` up to index `end`, counted across `runs`."""
    slices = []
    for run in runs:
        if start < len(run) and end > 0:
            slices.append(run.slice(max(start, 0), end))
        start, end = start - len(run), end - len(run)
    return slices


def fetch_of(messages: Sequence[Message], parts: Parts) -> Fetch:
    """Convert a non-empty list of confluent-kafka's messages."""
    # Unbound methods in `map` and `groupby` execute no Python code per message.
    message_class = type(messages[0])
    events = []
    if any(map(message_class.error, messages)):
        events = [
            Event(message.topic(), message.partition(), message.offset(), error)
            for message in messages
            if (error := message.error()) is not None
        ]
        messages = [message for message in messages if message.error() is None]
    groups: dict[tuple[str, int], list[Message]] = {}
    for topic, topic_messages in groupby(messages, message_class.topic):
        for partition, group in groupby(topic_messages, message_class.partition):
            groups.setdefault((topic, partition), []).extend(group)
    return Fetch([_run_of(*key, group, parts) for key, group in groups.items()], events)


def _run_of(topic: str, partition: int, messages: list[Message], parts: Parts) -> Run:
    message_class = type(messages[0])
    typed_times = list(map(message_class.timestamp, messages))
    types = list(map(itemgetter(0), typed_times))
    if all(types):
        times = list(map(itemgetter(1), typed_times))
    else:
        times = [time_ms if time_type else NO_TIMESTAMP for time_type, time_ms in typed_times]
    return Run(
        topic,
        partition,
        list(map(message_class.value, messages)),
        array("q", list(map(message_class.offset, messages))),
        array("q", times),
        list(map(message_class.key, messages)) if parts.keys else [],
        [message.headers() or () for message in messages] if parts.headers else [],
        list(map(message_class.leader_epoch, messages)) if parts.details else [],
        types if parts.details else [],
    )
