"""The reader of the Kafka source: one consumer a subtask, for all of its partitions.

Messages are taken out of the client (`fetcher.py`) and become records on the task's thread, as many
at a time as it asks for. So a partition's position, the offset after its last emitted record, is
always known.

No group is joined: flowyarn assigns the partitions. Offsets are committed for those who watch the
lag of the group; the job itself goes by its checkpoints.
"""

from __future__ import annotations

import logging
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import groupby
from typing import TYPE_CHECKING, Any

from flowyarn.connectors.kafka.client import is_passing
from flowyarn.connectors.kafka.fetcher import Fetcher, ReaderSettings
from flowyarn.connectors.kafka.partitions import KafkaPartitionSplit
from flowyarn.connectors.kafka.records import (
    Decoder,
    DeserializationFailure,
    KafkaRecordDeserializationSchema,
    batch_of,
    place,
)
from flowyarn.errors import InputError
from flowyarn.io.base import (
    InputStatus,
    SourceReader,
    SourceReaderContext,
    SplitBatch,
)
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    from confluent_kafka import KafkaError, Message

logger = logging.getLogger(__name__)


class _Partition:
    """A partition being read.

    `messages` are those of the fetch at hand, `next` the index of the first not yet emitted.
    `columns` holds all of them, one row each, where the schema can read them so.
    `offset`: that of the next one to emit. `fetched`: the offset behind them, and behind marks of
    transactions that follow them.
    `ended`: nothing follows them.
    """

    def __init__(self, split: KafkaPartitionSplit) -> None:
        self._split = split
        self.key = split.topic, split.partition
        self.split_id = split.split_id
        self.stop = split.stop
        self.offset = self.fetched = split.offset
        self.messages: list[Message] = []
        self.next = 0
        self.columns: RecordBatch | None = None
        self.paused = False
        self.ended = False

    @property
    def split(self) -> KafkaPartitionSplit:
        """The split as it stands now."""
        return replace(self._split, offset=self.offset)

    def add(self, messages: list[Message]) -> None:
        """More messages, cut where the split stops."""
        if self.ended:
            return
        stop = self.stop
        self.fetched = messages[-1].offset() + 1
        if stop is not None and self.fetched > stop:
            messages = messages[: bisect_left(messages, stop, key=lambda message: message.offset())]
            self.fetched = stop
            self.ended = True
        self.messages = self.messages[self.next :] + messages
        self.next = 0

    def end_at(self, offset: int) -> None:
        """There is nothing more in the partition now; the next record will have this offset."""
        stop = self.stop
        if stop is not None and offset >= stop:
            offset = stop
            self.ended = True
        self.fetched = max(self.fetched, offset)
        if self.next == len(self.messages):
            self.settle()

    def settle(self) -> None:
        """All messages are emitted: go on behind them."""
        self.messages, self.next = [], 0
        self.offset = self.fetched


class KafkaReader(SourceReader[KafkaPartitionSplit]):
    """Reads the partitions of one subtask.

    Args:
        context: the engine.
        schema: makes records of messages.
        settings: how to read.
        make_fetcher: what stands in for the thread and its client in tests.
    """

    def __init__(
        self,
        context: SourceReaderContext,
        schema: KafkaRecordDeserializationSchema,
        settings: ReaderSettings,
        make_fetcher: Callable[..., Any] | None = None,
    ) -> None:
        self._context = context
        self._settings = settings
        self._decoder = Decoder(schema, settings.skips_unreadable, context.columns_wanted)
        self._partitions: dict[tuple[str, int], _Partition] = {}
        # The partition of all messages, while the reader has only one.
        self._only: tuple[str, int] | None = None
        #: Partitions that have messages to emit or have ended; they take turns.
        self._ready: deque[_Partition] = deque()
        self._no_more_splits = False
        # Checkpoint id -> the offsets to commit when it is complete.
        self._positions: dict[int, dict[tuple[str, int], int]] = {}
        # Ended partitions whose offsets are not committed to the group yet.
        self._finished: dict[tuple[str, int], int] = {}
        self._fetcher = (make_fetcher or Fetcher)(settings, context.wake)
        self._commit_at_ms = 0
        group = context.metric_group
        self._errors = group.counter("numRecordsInErrors")
        group.gauge("pendingRecords", self._pending)
        self._metrics = group.add_group("KafkaSourceReader")
        self._metrics.gauge("commitsSucceeded", lambda: self._fetcher.commits_succeeded)
        self._metrics.gauge("commitsFailed", lambda: self._fetcher.commits_failed)

    def start(self) -> None:
        self._fetcher.start()

    def add_splits(self, splits: Sequence[KafkaPartitionSplit]) -> None:
        for split in splits:
            key = split.topic, split.partition
            self._only = None if self._partitions or self._finished else key
            self._partitions[key] = _Partition(split)
            self._report(self._partitions[key])
        self._fetcher.assign([(one.topic, one.partition, one.offset) for one in splits])

    def _report(self, one: _Partition) -> None:
        """Show how far a partition is read, as Flink does."""
        topic, partition = one.key
        group = self._metrics.add_group("topic", topic).add_group("partition", str(partition))
        group.gauge("currentOffset", lambda: one.offset - 1)
        group.gauge("committedOffset", lambda: self._fetcher.committed.get(one.key, -1))

    def _pending(self) -> int:
        """How many records are in Kafka that were not emitted yet: as of the last time."""
        self._fetcher.look_at_ends(list(self._partitions))
        count = 0
        for key, one in self._partitions.items():
            ahead = self._fetcher.ends.get(key, 0) - one.fetched
            count += len(one.messages) - one.next + max(ahead, 0)
        return count

    def notify_no_more_splits(self) -> None:
        """End after the partitions at hand."""
        self._no_more_splits = True

    def pause_or_resume_splits(self, pause: Sequence[str], resume: Sequence[str]) -> None:
        """Leave partitions alone for now, or take them up again."""
        for names, paused in ((pause, True), (resume, False)):
            chosen = [
                (key, one) for key, one in self._partitions.items() if one.split.split_id in names
            ]
            for _, one in chosen:
                one.paused = paused
            if chosen:
                self._fetcher.pause([key for key, _ in chosen], paused)

    def poll_next(self, max_rows: int) -> SplitBatch | InputStatus:
        if self._settings.commit_interval_ms is not None:
            self._commit_by_time(self._settings.commit_interval_ms)
        # A schema that reads columns gets many messages at once, even if rows are needed of them
        # later.
        most = self._settings.fetched_messages if self._decoder.has_columns else max_rows
        while True:
            for _ in range(len(self._ready)):
                one = self._ready[0]
                if one.paused:
                    self._ready.rotate(-1)
                    continue
                return self._take(one, max_rows)
            fetched = self._fetcher.poll(most)
            if fetched is None:
                break
            self._distribute(fetched)
        if self._no_more_splits and not self._partitions:
            return InputStatus.END_OF_INPUT
        return InputStatus.NOTHING_AVAILABLE

    def _distribute(self, messages: list[Message]) -> None:
        """Give fetched messages to their partitions."""
        # Unbound methods in `map` take a quarter of the time of `methodcaller`.
        message_class = type(messages[0])
        errors: list[Message] = []
        if any(map(message_class.error, messages)):
            errors = [one for one in messages if one.error() is not None]
            messages = [one for one in messages if one.error() is None]
        groups: dict[tuple[str, int], list[Message]] = {}
        if self._only is not None:
            groups = {self._only: messages} if messages else {}
        else:
            # Messages of a partition stand together. `groupby` finds these runs without Python code
            # for each message.
            for topic, of_topic in groupby(messages, message_class.topic):
                for partition, run in groupby(of_topic, message_class.partition):
                    groups.setdefault((topic, partition), []).extend(run)
        for key, group in groups.items():
            one = self._partitions.get(key)
            if one is not None:  # messages of a partition that has ended meanwhile are dropped
                one.add(group)
                self._make_ready(one)
        for message in errors:
            self._on_error(message)

    def _on_error(self, message: Message) -> None:
        """What the client says of a partition: that its end is reached, or what is wrong."""
        error = message.error()
        one = self._partitions.get((message.topic(), message.partition()))
        if error.name() == "_PARTITION_EOF":
            if one is not None:
                one.end_at(message.offset())
                self._make_ready(one)
            return
        if is_passing(error) or error.name() == "GROUP_AUTHORIZATION_FAILED":
            # Reading needs no rights on the group: only its offsets cannot be committed then.
            logger.warning("Kafka: %s", error.str())
            return
        raise self._failure(error, one, message)

    def _failure(self, error: KafkaError, one: _Partition | None, message: Message) -> InputError:
        if error.name() == "_AUTO_OFFSET_RESET" and one is not None:
            split = one.split
            first, end = self._fetcher.bounds(split.topic, split.partition)
            lost = f": {first - split.offset:,} records are lost" if first > split.offset else ""
            return InputError(
                f"offset {split.offset} of {split.topic}, partition {split.partition}, is not "
                f"there any more{lost}",
                detail=f"the partition has offsets {first} to {end}\n{error.str()}",
                hint="to go on without them, start the job anew, without its checkpoint, and with "
                "KafkaOffsetsInitializer.earliest(); a longer retention.ms of the topic keeps "
                "records until a job that was down has read them",
            )
        place = message.topic() or "the topic"
        hints = {
            "TOPIC_AUTHORIZATION_FAILED": "the user needs the ACL: READ and DESCRIBE on the topic",
            "UNKNOWN_TOPIC_OR_PART": "the topic was deleted while the job ran, or before it came "
            "back: create it, and start the job without its checkpoint",
        }
        return InputError(
            f"{place} cannot be read any more: {error.str()}", hint=hints.get(error.name())
        )

    def _make_ready(self, one: _Partition) -> None:
        if one not in self._ready and (one.next < len(one.messages) or one.ended):
            self._ready.append(one)

    def _take(self, one: _Partition, max_rows: int) -> SplitBatch | InputStatus:
        """Emit some messages of a partition; tell its end behind the last."""
        if one.next == 0 and one.messages:
            one.columns = self._decoder.columns(one.messages)
        if one.columns is not None and not self._context.rows_wanted:
            max_rows = len(one.messages)
        messages = one.messages[one.next : one.next + max_rows]
        batch = side = None
        if messages:
            if one.columns is not None:
                batch = one.columns.slice(one.next, len(messages))
            else:
                batch, unreadable = self._decoder.batch(messages)
                if unreadable:
                    side = self._leave_out(unreadable)
            one.next += len(messages)
            one.offset = messages[-1].offset() + 1
        split_id = one.split_id
        if one.next < len(one.messages):
            return SplitBatch(split_id, batch, side=side)
        self._ready.popleft()
        one.settle()
        if one.ended:
            del self._partitions[one.key]
            self._finished[one.key] = one.offset
            self._fetcher.unassign(one.key)
            return SplitBatch(split_id, batch, finished=True, side=side)
        if batch is None and side is None:
            return InputStatus.MORE_AVAILABLE
        return SplitBatch(split_id, batch, side=side)

    def _leave_out(
        self, unreadable: list[DeserializationFailure]
    ) -> tuple[str, RecordBatch] | None:
        """Count records that cannot be read, and give them to the side output, if there is one."""
        if not self._errors.get_count():
            first = unreadable[0]
            logger.warning(
                "records that cannot be read are left out; the first is %s %s",
                place(first.record),
                first.reason,
            )
        self._errors.inc(len(unreadable))
        tag = self._settings.unreadable_tag
        return None if tag is None else (tag, batch_of(unreadable))

    # ------------------------------------------------------------------------------- offsets

    def snapshot_state(self, checkpoint_id: int) -> list[KafkaPartitionSplit]:
        """Every partition at hand, at the offset after its last emitted record."""
        if self._settings.commit_on_checkpoints:
            self._positions[checkpoint_id] = self._offsets()
        return [partition.split for partition in self._partitions.values()]

    def _offsets(self) -> dict[tuple[str, int], int]:
        at_hand = {key: one.offset for key, one in self._partitions.items()}
        return {**self._finished, **at_hand}

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        offsets = self._positions.get(checkpoint_id)
        self._positions = {n: one for n, one in self._positions.items() if n > checkpoint_id}
        if offsets:
            self._fetcher.commit(offsets)

    def _commit_by_time(self, interval_ms: int) -> None:
        now_ms = self._context.clock.now_ms()
        if now_ms >= self._commit_at_ms:
            if self._commit_at_ms:
                self._fetcher.commit(self._offsets())
            self._commit_at_ms = now_ms + interval_ms

    def close(self) -> None:
        if self._settings.commit_interval_ms is not None:
            self._fetcher.commit(self._offsets())
        self._fetcher.stop()
