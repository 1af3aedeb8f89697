"""The tasks of the stream simulation: split readers, keyed counters and committing sinks.

They use the real barrier aligner and have only enough logic to expose inconsistent snapshots.
"""

from __future__ import annotations

import json
from collections import deque
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from flowyarn.errors import OutputError
from flowyarn_engine.checkpoint import aligner as aligning
from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.checkpoint.messages import Acknowledged, Declined
from flowyarn_engine.checkpoint.shared import SHARED, StoredFiles, name_of
from flowyarn_engine.checkpoint.state_assignment import TaskStateAssignment
from flowyarn_engine.keys.groups import key_group_range, subtask_for_key_group

if TYPE_CHECKING:
    from tests.sim.stream import Wire
    from tests.sim.stream_leader import Leader

MAX_PARALLELISM = 8
CHANNEL_ELEMENTS = 4
END_OF_DATA = "end of data"
#: A directory that stands for the TaskManagers' own disks.
LOCAL_DISK = "/local"


@dataclass(frozen=True)
class Barrier:
    checkpoint_id: int
    stop: bool = False
    whole: bool = False
    base_id: int = 0
    savepoint: str = ""


@dataclass(eq=False)
class Channel:
    """A bounded FIFO channel that sometimes stalls."""

    elements: deque[Any] = field(default_factory=deque)
    silent_until: int = 0


class Task:
    """A subtask that processes elements and takes snapshots when its barriers are aligned.

    It sends pending output before doing any other work.
    """

    kind = ""

    def __init__(
        self, leader: Leader, index: int, parallelism: int, begins: TaskStateAssignment | None
    ):
        self.leader = leader
        self.world = leader.world
        self.index = index
        self.parallelism = parallelism
        self.attempt_id = f"{leader.epoch}-{leader.run}-{self.kind}{index}"
        self.up: Wire = self.world.wire()
        self.down: Wire = self.world.wire()
        self.alive = True
        self.inputs: list[Channel] = []
        self.outputs: list[Channel] = []
        self.blocked: set[int] = set()
        self.ended_inputs: set[int] = set()
        self.ended = False
        self.cutting: int | None = None
        #: The latest barrier, and whether the task is paused after its snapshot.
        self.barrier = Barrier(0)
        self.holds_still = False
        #: The records in the current batch, and the elements waiting for channel capacity.
        self.batch: list[tuple[Channel, Any]] = []
        self.outbox: deque[tuple[Channel, Any]] = deque()
        self.restore(begins)

    def start(self) -> None:
        """Create the aligner after all channels are connected."""
        self.aligner = aligning.Aligner(len(self.inputs))

    # ---------------------------------------------------------------------------------- processing

    def step(self) -> None:
        """Perform one action: send pending output, take a snapshot or process input, in that
        order.
        """
        if self.outbox:
            channel, element = self.outbox[0]
            if len(channel.elements) < CHANNEL_ELEMENTS:
                self.outbox.popleft()
                channel.elements.append(element)
        elif self.cutting is not None:
            self.cut(self.cutting)
        elif not self.holds_still:
            self.work()
            if len(self.batch) > 2 or self.world.rng.random() < 0.3:
                self.flush()

    def work(self) -> None:
        """Process one element from a random input that is ready."""
        now = self.world.now
        ready = [
            (index, channel)
            for index, channel in enumerate(self.inputs)
            if channel.elements and index not in self.blocked and channel.silent_until <= now
        ]
        if not ready:
            return
        index, channel = self.world.rng.choice(ready)
        element = channel.elements.popleft()
        if isinstance(element, Barrier):
            self.barrier = element
            self.align(aligning.BarrierArrived(index, element.checkpoint_id))
        elif element is END_OF_DATA:
            self.ended_inputs.add(index)
            if len(self.ended_inputs) == len(self.inputs):
                self.finish()
        else:
            self.process(element)

    def emit(self, channel: int, record: Any) -> None:
        self.batch.append((self.outputs[channel], record))

    def flush(self) -> None:
        self.outbox.extend(self.batch)
        self.batch.clear()

    def finish(self) -> None:
        """Signal the end of data. The task stays alive to handle barriers."""
        self.flush()
        self.outbox.extend((channel, END_OF_DATA) for channel in self.outputs)
        self.ended = True
        self.up.send(self.leader.task_ended, self.attempt_id)

    # ---------------------------------------------------------------- checkpoints

    def align(self, event: aligning.Event) -> None:
        for command in self.aligner.handle(event):
            match command:
                case aligning.Block():
                    self.blocked.add(command.channel)
                case aligning.Unblock():
                    self.blocked.difference_update(command.channels)
                case aligning.TakeSnapshot():
                    self.prepare_barrier(command.checkpoint_id)
                case aligning.Decline():
                    raise AssertionError(
                        "an input ended, although tasks must run until the job ends"
                    )

    def triggered(self, barrier: Barrier) -> None:
        """Start a checkpoint in a source task."""
        self.barrier = barrier
        self.prepare_barrier(barrier.checkpoint_id)

    def prepare_barrier(self, checkpoint_id: int) -> None:
        """Flush the records that precede the barrier. The snapshot is taken once they are sent."""
        self.flush()
        self.cutting = checkpoint_id

    def cut(self, checkpoint_id: int) -> None:
        self.cutting = None
        snapshot = pb.SubtaskMetadata(ended=self.ended)
        state = self.snapshot(checkpoint_id, snapshot)
        self.outbox.extend((channel, self.barrier) for channel in self.outputs)
        self.hold_still(self.barrier.stop and not self.ended)
        slow = self.world.faulty() and self.world.rng.random() < 0.05
        delay = self.world.rng.randrange(1, 500 if slow else 20)
        saved = self.barrier.savepoint, self.entries(state)
        self.world.later(delay, self.write, checkpoint_id, snapshot, state, saved)

    def write(
        self, checkpoint_id: int, snapshot: pb.SubtaskMetadata, state: Any, saved: tuple[str, Any]
    ) -> None:
        """Write a snapshot. A TaskManager does so even if the slot has died in the meantime."""
        savepoint = pb.SubtaskMetadata()
        savepoint.CopyFrom(snapshot)
        for section in savepoint.sections:
            del section.shared[:]
        try:
            self.store(self.leader.store.path(checkpoint_id), snapshot, state)
            if saved[0]:
                # A TaskManager may resolve the savepoint's path to a disk of its own.
                is_elsewhere = self.world.faulty() and self.world.rng.random() < 0.03
                self.store(LOCAL_DISK if is_elsewhere else saved[0], savepoint, saved[1])
        except OutputError as error:
            answer: Any = Declined(checkpoint_id, f"{self.attempt_id}: {error}", 0)
        else:
            answer = Acknowledged(checkpoint_id, self.attempt_id, (snapshot, savepoint), 0)
        self.up.send(self.leader.post, answer)

    def store(self, directory: str, snapshot: pb.SubtaskMetadata, state: Any) -> None:
        name = f"{self.attempt_id}.state"
        for section in snapshot.sections:
            section.file, section.entries = name, len(state)
        if snapshot.sections:
            self.world.files.create(f"{directory}/{name}", json.dumps(state).encode())

    def hold_still(self, holds_still: bool) -> None:
        self.holds_still = holds_still

    def notified(self, checkpoint_id: int, completed: bool) -> None:
        """Handle the notification that a checkpoint has completed or was aborted."""
        if not completed:
            self.hold_still(False)
            self.align(aligning.Aborted(checkpoint_id))

    # ------------------------------------------------------------------------------ subclass hooks

    def restore(self, begins: TaskStateAssignment | None) -> None:
        """Restore the state from a checkpoint, or start with empty state if `begins` is None."""

    def process(self, record: Any) -> None:
        raise NotImplementedError

    def snapshot(self, checkpoint_id: int, snapshot: pb.SubtaskMetadata) -> Any:
        """Return a copy of the state, and describe it in `snapshot`."""
        return []

    def entries(self, state: Any) -> Any:
        """Return the state for a canonical savepoint, right after `snapshot` has returned it."""
        return state


class Reader(Task):
    """A source that reads splits sequentially, resuming each at its last position."""

    kind = "read"

    def restore(self, begins: TaskStateAssignment | None) -> None:
        self.splits: list[list[int]] = []
        #: Splits sent after a checkpoint for which this task has yet to take its snapshot.
        self.pending_splits: list[tuple[int, int | None]] = []
        self.passed = 0
        self.split_requested = False
        self.begins_ended = begins is not None and begins.ended
        for share in begins.shares if begins else ():
            entries = self.leader.read(share.section.file)
            self.splits += [entries[item] for item in share.items or ()]

    def work(self) -> None:
        if self.ended:
            return
        if self.begins_ended:
            self.finish()
        elif self.splits:
            split = self.splits[0]
            number, position = split
            if position == self.world.splits[number]:
                self.splits.pop(0)
                return
            split[1] += 1
            key = (number + position) % self.world.keys
            consumers = len(self.outputs)
            group = key % MAX_PARALLELISM
            channel = subtask_for_key_group(group, MAX_PARALLELISM, consumers)
            self.emit(channel, (key, (number, position)))
        elif not self.split_requested:
            self.split_requested = True
            self.up.send(self.leader.host.ask, self)

    def split_sent(self, split: int | None, after_checkpoint: int) -> None:
        """Receive a split, or None if no more exist. Defer it until `after_checkpoint` has
        passed.
        """
        if after_checkpoint > self.passed:
            self.pending_splits.append((after_checkpoint, split))
            return
        self.split_requested = False
        if split is None:
            self.finish()
        else:
            self.splits.append([split, 0])

    def passes(self, checkpoint_id: int) -> None:
        """Process the deferred splits after a snapshot is taken or its checkpoint is aborted."""
        self.passed = max(self.passed, checkpoint_id)
        pending, self.pending_splits = self.pending_splits, []
        for after_checkpoint, split in pending:
            self.split_sent(split, after_checkpoint)

    def snapshot(self, checkpoint_id: int, snapshot: pb.SubtaskMetadata) -> Any:
        snapshot.sections.add(name="splits", distribution=pb.LIST)
        return [list(split) for split in self.splits]

    def cut(self, checkpoint_id: int) -> None:
        super().cut(checkpoint_id)
        self.passes(checkpoint_id)

    def notified(self, checkpoint_id: int, completed: bool) -> None:
        if not completed:
            self.hold_still(False)
            self.passes(checkpoint_id)


class Counter(Task):
    """A task that counts records per key and stores its state in immutable files, like RocksDB."""

    kind = "count"

    def restore(self, begins: TaskStateAssignment | None) -> None:
        self.counts: dict[int, int] = {}
        #: The file contents by name, newest last, and the keys changed since the newest file.
        self.tables: dict[str, Any] = {}
        self.changed: set[int] = set()
        shares = begins.shares if begins else ()
        shared_files = [file for share in shares for file in share.section.shared]
        restored_id = self.leader.restored_id
        self.stored = StoredFiles(self.index, restored_id, shared_files if restored_id else ())
        for share in shares:
            section = share.section
            tables = {name_of(file): self.leader.read_shared(file) for file in section.shared}
            counts: dict[int, int] = {}
            for table in tables.values() if tables else [self.leader.read(section.file)]:
                counts.update(table)
            groups = share.key_groups or ()
            counts = {key: n for key, n in counts.items() if key % MAX_PARALLELISM in groups}
            self.counts.update(counts)
            if self.tables or not tables:
                self.changed.update(counts)
            else:
                self.tables = tables

    def process(self, record: Any) -> None:
        key, origin = record
        self.counts[key] = self.counts.get(key, 0) + 1
        self.changed.add(key)
        self.emit(self.world.rng.randrange(len(self.outputs)), (origin, key, self.counts[key]))

    def snapshot(self, checkpoint_id: int, snapshot: pb.SubtaskMetadata) -> Any:
        key_groups = key_group_range(self.index, MAX_PARALLELISM, self.parallelism)
        first, last = key_groups.start, key_groups.stop - 1
        section = snapshot.sections.add(
            name="counts", distribution=pb.KEYED, first_key_group=first, last_key_group=last
        )
        if self.barrier.whole or not self.counts:
            return list(self.counts.items())
        if self.world.rng.random() < 0.2:  # Compact all files into one.
            self.tables, self.changed = {}, set(self.counts)
        if self.changed:
            name = f"{self.attempt_id}-{checkpoint_id}"
            self.tables[name] = [(key, self.counts[key]) for key in self.changed]
            self.changed = set()
        stored_snapshot = self.stored.take(checkpoint_id, self.barrier.base_id, self.tables)
        section.shared.extend(stored_snapshot.files[name] for name in self.tables)
        return {file: self.tables[name] for name, file in stored_snapshot.new.items()}

    def entries(self, state: Any) -> Any:
        return list(self.counts.items())

    def store(self, directory: str, snapshot: pb.SubtaskMetadata, state: Any) -> None:
        if not isinstance(state, dict):
            super().store(directory, snapshot, state)
            return
        for name, table in state.items():
            path = f"{directory.rpartition('/')[0]}/{SHARED}/{name}"
            assert path not in self.world.files.tree, f"{path} is written twice"
            self.world.files.create(path, json.dumps(table).encode())


class Sink(Task):
    """A sink that prepares the records since the last barrier for the coordinator to commit."""

    kind = "sink"

    def restore(self, begins: TaskStateAssignment | None) -> None:
        self.rows: list[Any] = []
        self.prepared: dict[str, int] = {}

    def process(self, record: Any) -> None:
        self.rows.append(record)
        self.world.printed.append(record)

    def snapshot(self, checkpoint_id: int, snapshot: pb.SubtaskMetadata) -> Any:
        if self.rows:
            name = f"{self.attempt_id}-{checkpoint_id}"
            self.world.prepared[name] = self.rows
            self.prepared[name] = checkpoint_id
            self.rows = []
        # Include the committables of aborted checkpoints.
        snapshot.committables.extend(name.encode() for name in self.prepared)
        return []

    def notified(self, checkpoint_id: int, completed: bool) -> None:
        super().notified(checkpoint_id, completed)
        if completed:
            self.prepared = {n: id for n, id in self.prepared.items() if id > checkpoint_id}
