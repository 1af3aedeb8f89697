"""What became of a job's checkpoints, for people: the newest ones, counts, what is waited for now.

It watches the core (`coordinator.py`) and decides nothing. No clock, no I/O: times are those of the
events, in milliseconds.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from enum import Enum
from typing import Final

from msgspec import Struct, field

from flowyarn_engine.checkpoint.coordinator import waits_for
from flowyarn_engine.checkpoint.messages import (
    Acknowledged,
    Command,
    CoordinatorSnapshot,
    DirectoryCreated,
    Event,
    MakeDirectory,
    Notify,
    Published,
    Savepoint,
    Started,
    Sweep,
)
from flowyarn_engine.rpc.control_pb2 import CheckpointStatistics

#: Sizes and durations of this many complete checkpoints are kept for the summary (percentiles).
SUMMARIZED_MAX: Final = 1_000
#: The history keeps this many restores.
RESTORES_MAX: Final = 16


class CheckpointStatus(Enum):
    """Where a checkpoint stands, in Flink's words."""

    IN_PROGRESS = "IN_PROGRESS"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"


class TaskPart(Struct, frozen=True):
    """A task's part in a checkpoint: when it was acknowledged, and what it took."""

    acknowledged_ms: int
    statistics: CheckpointStatistics


class CheckpointRecord(Struct, eq=False):
    """A checkpoint. It changes while it is in progress.

    Attributes:
        job: the tasks and coordinators that take part.
        savepoint: who has a copy of it, if somebody wanted one.
        directory_made, coordinators, parts: what has come; parts by attempt id.
        state_bytes: of all tasks that have acknowledged it.
        stored_bytes: what of that earlier checkpoints had not stored.
        ended_ms: when it was complete or given up; -1 while it is in progress.
        failure: why it was given up.
        discarded: a newer one has taken its place, and its files are deleted.
    """

    checkpoint_id: int
    job: Started
    savepoint: Savepoint | None
    started_ms: int
    status: CheckpointStatus = CheckpointStatus.IN_PROGRESS
    directory_made: bool = False
    coordinators: set[str] = field(default_factory=set)
    parts: dict[str, TaskPart] = field(default_factory=dict)
    state_bytes: int = 0
    stored_bytes: int = 0
    ended_ms: int = -1
    failure: str = ""
    discarded: bool = False

    @property
    def duration_ms(self) -> int:
        """From its start until it was complete or given up; -1 while it is in progress."""
        return self.ended_ms - self.started_ms if self.ended_ms >= 0 else -1

    def waits_for(self) -> str:
        """Whom it waits for now, by name."""
        missing = waits_for(self.job, self.directory_made, self.coordinators, self.parts)
        return missing or "its metadata to be written"

    def answered(self, event: DirectoryCreated | CoordinatorSnapshot | Acknowledged) -> None:
        """Take note of an answer; those of strangers, and repeated ones, change nothing."""
        match event:
            case DirectoryCreated():
                self.directory_made = True
            case CoordinatorSnapshot():
                self.coordinators.add(event.operator_id)
            case Acknowledged() if (
                event.attempt_id in self.job.tasks and event.attempt_id not in self.parts
            ):
                statistics = event.snapshot.statistics
                self.parts[event.attempt_id] = TaskPart(event.at_ms, statistics)
                self.state_bytes += statistics.state_bytes
                self.stored_bytes += stored_bytes(statistics)


def stored_bytes(statistics: CheckpointStatistics) -> int:
    """What a task has stored, without what the job's checkpoints had already."""
    return statistics.state_bytes - statistics.reused_bytes


class Restored(Struct, frozen=True):
    """The job went on from a checkpoint, or began with one."""

    checkpoint_id: int
    at_ms: int
    path: str
    is_savepoint: bool


class CheckpointHistory:
    """The checkpoints of one job.

    Args:
        shown: how many checkpoints are remembered one by one (`web.checkpoints.history`).
        retained: how many complete ones are kept in the store.

    Attributes:
        in_progress: the checkpoint under way.
        checkpoints: the newest ones, the one under way too, the newest last.
        completed, failed, restored_count: how many there were.
        last_completed, last_savepoint, last_failed: the newest of each kind; a savepoint is a
            checkpoint too.
        restores: the newest, the newest last.
        spread: (bytes stored, bytes of state, duration in ms) of the newest complete checkpoints.
    """

    def __init__(self, shown: int = 10, retained: int = 1) -> None:
        self.in_progress: CheckpointRecord | None = None
        self.checkpoints: deque[CheckpointRecord] = deque(maxlen=shown)
        self.completed = self.failed = self.restored_count = 0
        self.last_completed: CheckpointRecord | None = None
        self.last_savepoint: CheckpointRecord | None = None
        self.last_failed: CheckpointRecord | None = None
        self.restores: deque[Restored] = deque(maxlen=RESTORES_MAX)
        self.spread: deque[tuple[int, int, int]] = deque(maxlen=SUMMARIZED_MAX)
        self._retained = retained
        self._job: Started | None = None
        self._now_ms = 0

    def has_complete(self, directory: str) -> bool:
        """Whether the job has a complete checkpoint in its directory."""
        own = (restore.path.rpartition("/")[0] == directory for restore in self.restores)
        return self.last_completed is not None or any(own)

    def observe(self, event: Event, commands: Iterable[Command]) -> None:
        """Take note of an event that the core has handled, and of the commands that it gave."""
        match event:
            case DirectoryCreated() | CoordinatorSnapshot() | Acknowledged():
                record = self.in_progress
                if record is not None and record.checkpoint_id == event.checkpoint_id:
                    record.answered(event)
            case Started():
                self._job = event
            case Published():
                self._complete_after_all(event.checkpoint_id)
        if not isinstance(event, DirectoryCreated | CoordinatorSnapshot):
            self._now_ms = event.at_ms
        for command in commands:
            match command:
                case MakeDirectory():
                    self._begun(command)
                case Notify():
                    self._ended(command)
                case Sweep():
                    self._swept()

    def restored(self, checkpoint_id: int, at_ms: int, path: str, is_savepoint: bool) -> None:
        """Take note that the job goes on from a checkpoint."""
        self.restored_count += 1
        self.restores.append(Restored(checkpoint_id, at_ms, path, is_savepoint))
        self._complete_after_all(checkpoint_id)

    def _complete_after_all(self, checkpoint_id: int) -> None:
        """The job stopped while a checkpoint was being published: only the store knew the end."""
        for record in self.checkpoints:
            if record.checkpoint_id == checkpoint_id and record.status is CheckpointStatus.FAILED:
                self.failed -= 1
                self._completed(record)
                if self.last_failed is record:
                    self.last_failed = None

    def _begun(self, command: MakeDirectory) -> None:
        assert self._job is not None, "no checkpoint begins before the job has"
        savepoint = command.savepoint if command.savepoint and command.savepoint.directory else None
        record = CheckpointRecord(command.checkpoint_id, self._job, savepoint, self._now_ms)
        self.in_progress = record
        self.checkpoints.append(record)

    def _ended(self, command: Notify) -> None:
        record = self.in_progress
        assert record is not None and record.checkpoint_id == command.checkpoint_id
        self.in_progress = None
        record.ended_ms = self._now_ms
        if command.completed:
            self._completed(record)
        else:
            record.status = CheckpointStatus.FAILED
            record.failure = command.reason
            self.failed += 1
            self.last_failed = record

    def _completed(self, record: CheckpointRecord) -> None:
        record.status = CheckpointStatus.COMPLETED
        record.failure = ""
        self.completed += 1
        self.spread.append((record.stored_bytes, record.state_bytes, record.duration_ms))
        self.last_completed = record
        if record.savepoint is not None:
            self.last_savepoint = record

    def _swept(self) -> None:
        """All complete checkpoints but the newest are deleted; savepoints are their owner's."""
        complete = [
            checkpoint
            for checkpoint in self.checkpoints
            if checkpoint.status is CheckpointStatus.COMPLETED
        ]
        for record in complete[: -self._retained]:
            record.discarded = record.savepoint is None
