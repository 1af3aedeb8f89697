"""Writers of the Kafka sink: one that sends records, and one that does so in transactions."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass
from itertools import repeat
from typing import Any, Final

from flowyarn.connectors.kafka.buffered_producer import BufferedProducer
from flowyarn.connectors.kafka.record_serialization import (
    KafkaPartitioner,
    KafkaRecordSerializationSchema,
    Messages,
)
from flowyarn.connectors.kafka.transactions import (
    GENERATIONS,
    ONGOING,
    Transaction,
    TransactionClient,
    Unavailable,
    name_of,
    operator_of,
    timeout_of,
)
from flowyarn.errors import OutputError
from flowyarn.io.base import SinkWriter, SinkWriterContext
from flowyarn.records.batch import RecordBatch

#: The interval at which the writer checks for errors while no records come, ms.
LOOK_INTERVAL_MS: Final = 1_000
#: How old the list of a topic's partitions may be, ms (Java's `metadata.max.age.ms`).
PARTITIONS_AGE_MS: Final = 300_000
#: When a job without checkpoints is cancelled, its writer waits this long for the last records, s.
LAST_FLUSH_S: Final = 2.0
#: The most producers that are created ahead of time: each has some threads and connections.
AHEAD_MAX: Final = 4
#: The size of records that may wait for a producer to be ready; with more the job waits.
EARLY_BYTES_MAX: Final = 8 << 20
#: The longest wait for a producer within one call, s: cancellation cannot interrupt it.
WAIT_S: Final = 0.05


class _Sender:
    """Makes messages of records, and hands them over."""

    def __init__(self, schema: KafkaRecordSerializationSchema, context: SinkWriterContext) -> None:
        self._schema = schema
        self._partitioner = schema.partitioner
        self._clock = context.clock
        self._known: dict[str, tuple[int, list[int]]] = {}
        self._records = context.metric_group.counter("numRecordsSend")
        self._bytes = context.metric_group.counter("numBytesSend")
        schema.open()
        if self._partitioner is not None:
            self._partitioner.open(context.subtask_index, context.parallelism)

    def messages(self, batch: RecordBatch) -> list[Messages]:
        """What the records of a batch become."""
        return self._schema.messages(batch.rows(), batch.timestamps)

    def send(self, outlet: BufferedProducer, all_messages: Sequence[Messages]) -> None:
        """Send messages, in order."""
        for messages in all_messages:
            chosen = None
            if self._partitioner is not None:
                chosen = self._choose(self._partitioner, outlet, messages)
            self._bytes.inc(outlet.send(messages, chosen))
            self._records.inc(len(messages.values))

    def _choose(
        self, partitioner: KafkaPartitioner, outlet: BufferedProducer, messages: Messages
    ) -> list[int]:
        """Ask where each message goes."""
        topic, now_ms = messages.topic, self._clock.now_ms()
        at_ms, partitions = self._known.get(topic, (0, []))
        if not partitions or now_ms - at_ms > PARTITIONS_AGE_MS:
            partitions = outlet.partitions(topic)
            self._known[topic] = now_ms, partitions
        chosen = [
            partitioner.partition(row, _as_bytes(key), _as_bytes(value) or b"", topic, partitions)
            for row, key, value in zip(
                messages.rows, messages.keys or repeat(None), messages.values, strict=False
            )
        ]
        wrong = set(chosen) - set(partitions)
        if wrong:
            raise OutputError(
                f"the partitioner of topic {topic} chose partition {wrong.pop()}",
                detail=f"the topic has {partitions}",
            )
        return chosen


def _as_bytes(data: bytes | str | None) -> bytes | None:
    return data.encode() if isinstance(data, str) else data


class KafkaWriter(SinkWriter):
    """Sends records; with `flushes`, all of them are in Kafka when a barrier passes."""

    def __init__(
        self,
        settings: Mapping[str, Any],
        schema: KafkaRecordSerializationSchema,
        context: SinkWriterContext,
        flushes: bool,
    ) -> None:
        self._context = context
        self._flushes = flushes
        self._sender = _Sender(schema, context)
        self._outlet = BufferedProducer(settings, context.user_code)
        self._outlet.connect(schema.topic)
        context.call_later(LOOK_INTERVAL_MS, self._look)

    def _look(self) -> None:
        self._outlet.poll()
        self._context.call_later(LOOK_INTERVAL_MS, self._look)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        self._sender.send(self._outlet, self._sender.messages(batch))

    def flush(self, end_of_input: bool) -> None:
        """Wait until Kafka has all records, unless nothing was promised."""
        if self._flushes or end_of_input:
            self._outlet.flush()

    def close(self) -> None:
        """Give up what is on its way; without checkpoints, after a moment."""
        self._outlet.close(0.0 if self._context.checkpointed else LAST_FLUSH_S)


@dataclass(frozen=True)
class InitializedProducer:
    """A producer that owns a transactional id and has not begun to write."""

    id: str
    generation: int
    outlet: BufferedProducer


class ProducerFactory:
    """Makes a new producer for each transaction, ahead, on threads beside the one that writes.

    A producer that went on with a second transaction would have it committed when the commit of the
    first is repeated: the two have the same identity for Kafka.

    One is kept ready. Where checkpoints come faster than a producer is made, a writer finds none;
    each time it does, one more is made ahead from then on.

    Args:
        name: gives the transactional id of that number.
        make: makes the producer of an id with that timeout, ms, and has it take the id.
        client: asks whether earlier transactions are committed: then their ids are used again.
        timeout_ms: how long a transaction may be open.
    """

    def __init__(
        self,
        name: Callable[[int], str],
        make: Callable[[str, int], BufferedProducer],
        client: TransactionClient,
        timeout_ms: int,
    ) -> None:
        self._name = name
        self._make = make
        self._client = client
        self._timeout_ms = timeout_ms
        self._made = 0
        self._used: deque[str] = deque()
        self._choosing = threading.Lock()  # held while a transactional id is chosen
        self._coming = [self._begin()]
        self._ahead = 0
        self._late = False

    def use_again(self, transactional_id: str) -> None:
        """Take an id back whose transaction is to be committed."""
        self._used.append(transactional_id)

    def take(self, timeout_s: float) -> InitializedProducer | None:
        """The next producer; None if there is none in that time.

        Raises:
            FlowyarnError: it could not be made.
        """
        self._late = self._late or not self.is_ready()
        done, _ = wait(self._coming, timeout_s, FIRST_COMPLETED)
        if not done:
            return None
        ready = done.pop()
        self._coming.remove(ready)
        # The number of producers to create ahead grows each time that one was not ready in time.
        # The first is always late, so there is at least one.
        self._ahead = min(max(self._ahead + self._late, 1), AHEAD_MAX)
        self._late = False
        while len(self._coming) < self._ahead:
            self._coming.append(self._begin())
        return ready.result()

    def is_ready(self) -> bool:
        """Whether `take` need not wait."""
        return any(future.done() for future in self._coming)

    def check(self) -> None:
        """Raise what went wrong, also while no record comes."""
        for future in self._coming:
            if future.done():
                future.result()

    def close(self) -> None:
        """Release the client when nobody needs it any more."""
        for future in self._coming:
            future.add_done_callback(lambda _: self._client.close())

    def _begin(self) -> Future[InitializedProducer]:
        future: Future[InitializedProducer] = Future()

        def work() -> None:
            try:
                future.set_result(self._next())
            except BaseException as error:
                future.set_exception(error)

        threading.Thread(target=work, name="kafka-producer", daemon=True).start()
        return future

    def _next(self) -> InitializedProducer:
        with self._choosing:
            name, generation = self._free_id()
        outlet = self._make(name, timeout_of(generation, self._timeout_ms))
        return InitializedProducer(name, generation, outlet)

    def _free_id(self) -> tuple[str, int]:
        """An id whose transaction is committed, or a new one; and which use of it this is."""
        if self._used:
            state = self._client.describe(self._used[0])
            if state is not None and state.committed:
                return self._used.popleft(), (state.generation + 1) % GENERATIONS
            self._used.rotate(-1)  # the id may never be free, so the next call asks for another one
        name = self._name(self._made)
        if self._made == 1:
            # The first request loads kafka-python, which takes long. It is made here, while no
            # record waits for it.
            self._client.describe(name)
        self._made += 1
        return name, 0


class TransactionWriter(SinkWriter):
    """Writes all records between two barriers in one transaction, which it leaves open.

    Args:
        client: asks for the identity of a transaction.
        make: see `ProducerFactory`.
    """

    def __init__(
        self,
        schema: KafkaRecordSerializationSchema,
        context: SinkWriterContext,
        client: TransactionClient,
        make: Callable[[str, int], BufferedProducer],
        prefix: str,
        timeout_ms: int,
    ) -> None:
        self._context = context
        self._client = client
        self._sender = _Sender(schema, context)
        operator, attempt = operator_of(context.sink_id), context.attempt_id[:16]

        def name(number: int) -> str:
            return name_of(prefix, operator, attempt, context.subtask_index, number)

        self._maker = ProducerFactory(name, make, client, timeout_ms)
        self._open: InitializedProducer | None = None
        #: Messages that arrived before the next producer was ready, and their size.
        self._early: list[Messages] = []
        self._early_bytes = 0
        self._flushed: list[Transaction] = []
        context.call_later(LOOK_INTERVAL_MS, self._look)

    def _look(self) -> None:
        if self._open is not None:
            self._open.outlet.poll()
        self._maker.check()
        self._context.call_later(LOOK_INTERVAL_MS, self._look)

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        """Send the records, in the open transaction or a new one.

        Records do not wait for a producer: else a job would do one batch a checkpoint where those
        come faster than producers.
        """
        if not len(batch):
            return  # Kafka does not commit empty transactions
        messages = self._sender.messages(batch)
        if self._open is not None:
            self._sender.send(self._open.outlet, messages)
            return
        self._early += messages
        self._early_bytes += sum(
            len(value or b"") for message in messages for value in message.values
        )
        if self._maker.is_ready() or self._early_bytes > EARLY_BYTES_MAX:
            self._begin()

    def _begin(self) -> None:
        """Begin a transaction with what waits for it."""
        self._open = self._wait_for_next()
        self._open.outlet.begin_transaction()
        early, self._early, self._early_bytes = self._early, [], 0
        self._sender.send(self._open.outlet, early)

    def _wait_for_next(self) -> InitializedProducer:
        while True:
            with self._context.user_code():
                prepared = self._maker.take(WAIT_S)
            if prepared is not None:
                return prepared

    def flush(self, end_of_input: bool) -> None:
        """End the transaction as far as a writer can: all is written, and it can be committed."""
        if self._early:
            self._begin()
        if self._open is None:
            return
        written = self._open
        written.outlet.flush()
        # From here on the committer has the transaction's id. The producer must neither write to it
        # again nor end it.
        self._flushed.append(self._identity(written))
        self._open = None
        self._maker.use_again(written.id)

    def _identity(self, written: InitializedProducer) -> Transaction:
        topics = tuple(sorted(written.outlet.topics))
        try:
            with self._context.user_code():
                state = self._client.describe(written.id)
        except Unavailable as error:
            raise OutputError(
                f"Kafka does not tell the state of transaction {written.id}", detail=str(error)
            ) from error
        if state is None or state.state != ONGOING or state.generation != written.generation:
            # No result is lost: the job restarts from the last checkpoint.
            raise OutputError(
                f"Kafka has aborted the transaction {written.id} for {', '.join(topics)}",
                detail=f"its state is {state.state if state else 'unknown'}",
                hint="it was open for longer than transaction.timeout.ms, or another job uses the "
                "same transactional id prefix",
            )
        return Transaction(
            id=written.id,
            producer_id=state.producer_id,
            epoch=state.epoch,
            generation=written.generation,
            topics=topics,
            records=written.outlet.sent,
        )

    def prepare_commit(self) -> list[Any]:
        flushed, self._flushed = self._flushed, []
        return flushed

    def close(self) -> None:
        """Leave an open transaction to `Sink.clean_up`, which aborts it."""
        if self._open is not None:
            self._open.outlet.close()
        self._maker.close()
