"""A job's checkpoint history for monitoring: recent checkpoints, counts and progress.

The history only observes the checkpoint coordinator (`coordinator.py`). It reads no clock and
performs no I/O. All times are in milliseconds and are taken from the events that the coordinator
handles.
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

#: The number of completed checkpoints whose sizes and durations are used for the percentiles.
SUMMARIZED_MAX: Final = 1_000
#: The maximum number of restores in the history.
RESTORES_MAX: Final = 16


class CheckpointStatus(Enum):
    """The status of a checkpoint, named as in Flink."""

    IN_PROGRESS = "IN_PROGRESS"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"


class TaskPart(Struct, frozen=True):
    """The acknowledgement time and the statistics of one task in a checkpoint."""

    acknowledged_ms: int
    statistics: CheckpointStatistics


class CheckpointRecord(Struct, eq=False):
    """The history entry of a checkpoint, updated while the checkpoint is in progress.

    Attributes:
        job: The participating tasks and coordinators.
        savepoint: The savepoint request, or None if the checkpoint is not written to a savepoint
            directory.
        directory_created, coordinators, parts: The responses so far. `parts` is keyed by attempt
            ID.
        state_bytes: The state size of all tasks that have acknowledged the checkpoint.
        stored_bytes: The part of `state_bytes` that earlier checkpoints had not stored.
        ended_ms: The time when the checkpoint completed or was aborted, or -1 while in progress.
        failure: The reason why the checkpoint was aborted.
        discarded: Whether a newer checkpoint has subsumed this one and its files are deleted.
    """

    checkpoint_id: int
    job: Started
    savepoint: Savepoint | None
    started_ms: int
    status: CheckpointStatus = CheckpointStatus.IN_PROGRESS
    directory_created: bool = False
    coordinators: set[str] = field(default_factory=set)
    parts: dict[str, TaskPart] = field(default_factory=dict)
    state_bytes: int = 0
    stored_bytes: int = 0
    ended_ms: int = -1
    failure: str = ""
    discarded: bool = False

    @property
    def duration_ms(self) -> int:
        """The time that the checkpoint took to complete or abort, or -1 while in progress."""
        return self.ended_ms - self.started_ms if self.ended_ms >= 0 else -1

    def waits_for(self) -> str:
        """Return a description of what the checkpoint is currently waiting for."""
        missing = waits_for(self.job, self.directory_created, self.coordinators, self.parts)
        return missing or "its metadata to be written"

    def record_response(self, event: DirectoryCreated | CoordinatorSnapshot | Acknowledged) -> None:
        """Record a response to this checkpoint from the store, a coordinator or a task.

        Duplicate acknowledgements and acknowledgements from unknown tasks are ignored.
        """
        match event:
            case DirectoryCreated():
                self.directory_created = True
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
    """Return the bytes that a task stored, excluding those reused from earlier checkpoints."""
    return statistics.state_bytes - statistics.reused_bytes


class Restored(Struct, frozen=True):
    """A restore of the job from a checkpoint, at startup or during recovery."""

    checkpoint_id: int
    at_ms: int
    path: str
    is_savepoint: bool


class CheckpointHistory:
    """The checkpoint history of one job.

    Args:
        history_size: The number of individual checkpoints to remember (`web.checkpoints.history`).
        retained: The number of completed checkpoints that the store retains.

    Attributes:
        in_progress: The pending checkpoint.
        checkpoints: The most recent checkpoints, including the pending one, oldest first.
        completed, failed, restored_count: The total counts.
        last_completed, last_savepoint, last_failed: The latest checkpoint of each kind. A savepoint
            also counts as a checkpoint.
        restores: The most recent restores, oldest first.
        spread: (stored bytes, state bytes, duration in ms) of the latest completed checkpoints.
    """

    def __init__(self, history_size: int = 10, retained: int = 1) -> None:
        self.in_progress: CheckpointRecord | None = None
        self.checkpoints: deque[CheckpointRecord] = deque(maxlen=history_size)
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
        """Return whether the job's own checkpoint `directory` has a completed checkpoint."""
        in_directory = (restore.path.rpartition("/")[0] == directory for restore in self.restores)
        return self.last_completed is not None or any(in_directory)

    def observe(self, event: Event, commands: Iterable[Command]) -> None:
        """Record an event that the coordinator has handled and the resulting commands."""
        match event:
            case DirectoryCreated() | CoordinatorSnapshot() | Acknowledged():
                record = self.in_progress
                if record is not None and record.checkpoint_id == event.checkpoint_id:
                    record.record_response(event)
            case Started():
                self._job = event
            case Published():
                self._mark_completed_late(event.checkpoint_id)
        if not isinstance(event, DirectoryCreated | CoordinatorSnapshot):
            self._now_ms = event.at_ms
        for command in commands:
            match command:
                case MakeDirectory():
                    self._on_started(command)
                case Notify():
                    self._ended(command)
                case Sweep():
                    self._swept()

    def restored(self, checkpoint_id: int, at_ms: int, path: str, is_savepoint: bool) -> None:
        """Record that the job was restored from a checkpoint."""
        self.restored_count += 1
        self.restores.append(Restored(checkpoint_id, at_ms, path, is_savepoint))
        self._mark_completed_late(checkpoint_id)

    def _mark_completed_late(self, checkpoint_id: int) -> None:
        """Change a checkpoint's recorded status from failed to completed.

        If the job stops while a checkpoint's metadata is being written, the checkpoint is recorded
        as failed. The checkpoint store may show later that it did complete.
        """
        for record in self.checkpoints:
            if record.checkpoint_id == checkpoint_id and record.status is CheckpointStatus.FAILED:
                self.failed -= 1
                self._completed(record)
                if self.last_failed is record:
                    self.last_failed = None

    def _on_started(self, command: MakeDirectory) -> None:
        assert self._job is not None, "a checkpoint cannot start before the job has started"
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
        """Mark the completed checkpoints that are no longer retained as discarded.

        Savepoints are never marked as discarded.
        """
        complete = [
            checkpoint
            for checkpoint in self.checkpoints
            if checkpoint.status is CheckpointStatus.COMPLETED
        ]
        for record in complete[: -self._retained]:
            record.discarded = record.savepoint is None
