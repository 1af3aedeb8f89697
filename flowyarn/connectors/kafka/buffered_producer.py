"""Messages on their way to Kafka, over confluent-kafka (librdkafka)."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from itertools import islice, repeat
from typing import Any, Final, TypeVar

from confluent_kafka import KafkaError, KafkaException, Message, Producer

from flowyarn.connectors.kafka.client import Connection, make_client, request
from flowyarn.connectors.kafka.record_serialization import Messages
from flowyarn.errors import InputError, OutputError

T = TypeVar("T")

#: The limits of messages that wait for brokers, after which the writer waits, too: the size is
#: Java's `buffer.memory`. Equivalent settings of the user's have precedence.
BUFFER_BYTES: Final = 32 << 20
BUFFER_MESSAGES: Final = 100_000
#: Messages are passed to the client in portions of this many.
_CHUNK: Final = 1_000
#: The defaults of `Producer.produce` behind the topic, by position: value, key, partition,
#: callback, on_delivery (`_Reports` gets all reports), timestamp, headers.
_NOTHING: Final = (None, None, -1, None, None, 0, None)
#: The longest wait within one call of the client, s: cancellation cannot interrupt it.
_WAIT_S: Final = 0.05
#: How long brokers may take to answer when a writer starts, s.
START_TIMEOUT_S: Final = 60.0

_DEFAULTS: Final = {
    # The default of Java's clients: the same key goes to the same partition.
    "partitioner": "murmur2_random",
    # Messages that come one by one wait this long for others. With less, a busy job spends its time
    # on small requests.
    "linger.ms": 2,
}
#: Java's `delivery.timeout.ms`; the client does not accept more than the transaction's timeout.
_TIMEOUT_MS: Final = 120_000
#: Settings that contradict idempotence. A user who sets one may not want it, though it is on by
#: default, as in Java.
_AGAINST_IDEMPOTENCE: Final = {
    "acks",
    "enable.idempotence",
    "max.in.flight",
    "max.in.flight.requests.per.connection",
    "request.required.acks",
    "retries",
}
#: The client's limits are set out of reach, since it would refuse single messages in the middle of
#: a batch. `BufferedProducer` keeps the limits instead.
_LIMITS: Final = {"queue.buffering.max.kbytes": 1 << 30, "queue.buffering.max.messages": 10_000_000}


class _Reports:
    """What the client tells, on the thread that calls it."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.failure: tuple[KafkaError, str] | None = None

    def delivered(self, error: KafkaError | None, message: Message) -> None:
        """A message is written, or cannot be."""
        if error is not None and self.failure is None:
            self.failure = error, message.topic() or ""

    def broken(self, error: KafkaError) -> None:
        """Something is wrong with a connection, or with the whole producer."""
        self._connection.on_error(error)
        if error.fatal() and self.failure is None:
            self.failure = error, ""


class BufferedProducer:
    """A producer that makes its caller wait when brokers are slow, and raises errors soon.

    Args:
        settings: librdkafka's.
        waiting: entered while `send` and `flush` wait, so that cancellation can interrupt them.
            (Other methods may be called on any thread.)
    """

    def __init__(
        self, settings: Mapping[str, Any], waiting: Callable[[], AbstractContextManager[None]]
    ) -> None:
        idempotent = {} if settings.keys() & _AGAINST_IDEMPOTENCE else {"enable.idempotence": True}
        kbytes = settings.get("queue.buffering.max.kbytes")
        self._bytes_max = BUFFER_BYTES if kbytes is None else int(kbytes) << 10
        self._messages_max = int(settings.get("queue.buffering.max.messages", BUFFER_MESSAGES))
        self._connection = Connection(settings)
        self._waiting = waiting
        self._reports = _Reports(self._connection)
        self._sizes: deque[tuple[int, int]] = deque()
        self._size = 0
        self._count = 0
        self._unheard = 0  # the number of messages sent since the last `poll`
        self.topics: set[str] = set()
        self.sent = 0
        timeout_ms = min(_TIMEOUT_MS, int(settings.get("transaction.timeout.ms", _TIMEOUT_MS)))
        timeout = {"message.timeout.ms": timeout_ms}
        config = {**_DEFAULTS, **timeout, **idempotent, **settings, **_LIMITS}
        config |= {"delivery.report.only.error": True}
        config |= {"on_delivery": self._reports.delivered, "error_cb": self._reports.broken}
        self._producer = make_client(Producer, config)

    def connect(self, topic: str | None) -> None:
        """See that there are brokers, and the topic if there is one for all records.

        Raises:
            OutputError: there are none, or not for us.
        """
        if topic is None:
            self.with_retry(lambda: self._producer.cluster_id(5.0))
        else:
            self.partitions(topic)

    def partitions(self, topic: str) -> list[int]:
        """The partitions of a topic.

        Raises:
            OutputError: there is no such topic, or not for us.
        """
        metadata = self.with_retry(lambda: self._producer.list_topics(topic, 5.0)).topics[topic]
        if metadata.error is not None:
            raise explained(metadata.error, topic)
        return sorted(metadata.partitions)

    def with_retry(self, ask: Callable[[], T]) -> T:
        """Ask something of brokers until they answer.

        Raises:
            OutputError: they do not, for a minute, or refuse.
        """
        try:
            return request(self._producer, self._connection, ask, START_TIMEOUT_S)
        except InputError as error:
            raise OutputError(error.message, detail=error.detail, hint=error.hint) from error
        except KafkaException as error:
            raise explained(error.args[0], "") from error

    def init_transactions(self) -> None:
        """Take the transactional id of the settings for this producer.

        Raises:
            OutputError: brokers refuse, or do not answer.
        """
        self.with_retry(lambda: self._producer.init_transactions(5.0))

    def begin_transaction(self) -> None:
        """All messages that are sent from now on belong to one transaction."""
        self._producer.begin_transaction()

    def send(self, messages: Messages, partitions: Sequence[int] | None = None) -> int:
        """Hand messages over, in order; wait while too many are on their way. Gives their size.

        Args:
            messages: for one topic.
            partitions: where each goes; None leaves it to the client.

        Raises:
            OutputError: one of them, or an earlier one, cannot be written.
        """
        topic, values = messages.topic, messages.values
        self.topics.add(topic)
        self.sent += len(values)
        # Arguments are passed by position, which takes a third of the time of names.
        # (`produce_batch` is no faster, and supports neither timestamps nor headers.)
        timestamps, headers = messages.timestamps, messages.headers
        parts: list[Any] = [values, messages.keys, partitions, None, None, timestamps, headers]
        while parts[-1] is None:  # each argument takes time, so defaults at the end are left out
            parts.pop()
        columns = [
            repeat(nothing) if part is None else part
            for part, nothing in zip(parts, _NOTHING, strict=False)
        ]
        calls = map(self._producer.produce, repeat(topic), *columns)
        total = 0
        for start in range(0, len(values), _CHUNK):
            chunk = values[start : start + _CHUNK]
            # The size of a text is estimated by its characters.
            size = sum(map(len, filter(None, chunk)))
            self._wait_for_room(len(chunk), size)
            total += size
            try:
                deque(islice(calls, len(chunk)), maxlen=0)
            except KafkaException as error:
                raise explained(error.args[0], topic) from error
        self._unheard += len(values)
        # A `poll` takes as long as many messages, so it is not called for each batch.
        if self._unheard >= _CHUNK:
            self.poll()
        return total

    def _wait_for_room(self, count: int, size: int) -> None:
        """Wait until so many messages fit in; count them."""
        while self._is_full(count, size):
            with self._waiting():
                self._producer.poll(_WAIT_S)
            self.check()
        self._sizes.append((count, size))
        self._count += count
        self._size += size

    def _is_full(self, count: int, size: int) -> bool:
        waiting = len(self._producer)
        while self._sizes and self._count - self._sizes[0][0] >= waiting:
            gone = self._sizes.popleft()
            self._count -= gone[0]
            self._size -= gone[1]
        if not waiting:
            return False
        return waiting + count > self._messages_max or self._size + size > self._bytes_max

    def poll(self) -> None:
        """Hear what has become of messages.

        Raises:
            OutputError: one was not written.
        """
        self._unheard = 0
        self._producer.poll(0)
        self.check()

    def check(self) -> None:
        """Raise the first error that was heard of."""
        if self._reports.failure is not None:
            raise explained(*self._reports.failure)

    def flush(self) -> None:
        """Wait until brokers have all messages.

        Raises:
            OutputError: one of them was not written.
        """
        with self._waiting():
            while self._producer.flush(_WAIT_S):
                self.check()
        self.check()

    def close(self, flush_s: float = 0.0) -> None:
        """Give up what is on its way after so many seconds. An open transaction stays open."""
        if flush_s:
            self._producer.flush(flush_s)
        self._producer.purge()


def explained(error: KafkaError, topic: str) -> OutputError:
    """What an error of the client's means to the user."""
    what = f"Kafka did not take a record for topic {topic}" if topic else "Kafka refuses to write"
    name = error.name()
    is_missing = name in ("UNKNOWN_TOPIC_OR_PART", "_UNKNOWN_TOPIC")
    if is_missing:
        what = f"there is no topic {topic} in Kafka"
    refused = OutputError(what, detail=error.str(), hint=_HINTS.get(name))
    refused.persists = is_missing  # brokers that have just started may not know the topic yet
    return refused


_FENCED: Final = "does another job use the same transactional id prefix?"
_WRITE_TOPIC: Final = "the user needs the ACL WRITE on the topic"

#: Name of an error of librdkafka -> the hint for it.
_HINTS: Final = {
    "CLUSTER_AUTHORIZATION_FAILED": _WRITE_TOPIC,
    "INVALID_PRODUCER_EPOCH": _FENCED,
    "INVALID_TRANSACTION_TIMEOUT": "set transaction.timeout.ms to at most the brokers' "
    "transaction.max.timeout.ms",
    "MSG_SIZE_TOO_LARGE": "set max.request.size for the sink, and max.message.bytes for the topic, "
    "if records are to be so large",
    "PRODUCER_FENCED": _FENCED,
    "TOPIC_AUTHORIZATION_FAILED": _WRITE_TOPIC,
    "TRANSACTIONAL_ID_AUTHORIZATION_FAILED": "the user needs the ACL WRITE on the TransactionalIds "
    "that begin with the sink's transactional id prefix",
    "UNKNOWN_TOPIC_OR_PART": "create it first",
    "_FENCED": _FENCED,
    "_MSG_TIMED_OUT": "the brokers did not confirm it in time (delivery.timeout.ms): are they up?",
    "_UNKNOWN_TOPIC": "create it first",
}
