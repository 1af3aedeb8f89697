"""The checkpoint coordinator, which triggers, tracks and completes a job's checkpoints.

The coordinator is a state machine that turns events into commands and uses no clock or I/O. A
checkpoint is complete once the checkpoint store has published it by writing its metadata file. The
coordinator guarantees the following:

- Only one checkpoint is pending at a time. Savepoints and due checkpoints wait for it.
- Checkpoint IDs are never reused. Events for an aborted checkpoint are ignored.
- Operator coordinators, such as split enumerators, take their snapshots before any task does. See
  `_start_snapshots`.
- `Notify(completed=True)` is emitted only after the store reports the checkpoint as published.
- Publishing never times out. While the job runs, the coordinator waits for the store to report
  success or failure. If the job stops during publishing, the store determines which checkpoint to
  restore. See `CheckpointStore.take_over`.
- Every savepoint request receives exactly one response.

A single timer tracks the timeout of the pending checkpoint. If none is pending, the timer tracks
the start of the next checkpoint.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Any, Final

from msgspec import Struct, field

from flowyarn_engine.checkpoint.messages import (
    Acknowledged,
    CheckpointRequested,
    Command,
    CoordinatorSnapshot,
    Declined,
    DirectoryCreated,
    EndJob,
    EndSources,
    Event,
    FailJob,
    InputEnded,
    MakeDirectory,
    Notify,
    NotPublished,
    Publish,
    Published,
    Savepoint,
    SavepointEnded,
    SavepointRequested,
    SnapshotCoordinators,
    Started,
    Stopped,
    Sweep,
    TimerFired,
    Trigger,
)
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey
from flowyarn_engine.rpc.control_pb2 import Failure

#: The name of the checkpoint coordinator's timer. The timer's key is `(CHECKPOINT_TIMER, job_id)`.
CHECKPOINT_TIMER: Final = "checkpoint"
#: The delay in milliseconds before a job's final checkpoint is retried after a failure. A
#: configured minimum pause between checkpoints replaces this delay.
RETRY_MS: Final = 1_000


class CheckpointSettings(Struct, frozen=True):
    """The checkpoint schedule and the number of tolerable failures.

    Times are in milliseconds. An interval of 0 disables periodic checkpoints.

    Attributes:
        on_demand: Whether checkpoints are taken only on request. If true, no final checkpoint is
            taken at the end of input.
    """

    interval_ms: int = 0
    timeout_ms: int = 600_000
    min_pause_ms: int = 0
    tolerable_failures: int = 0
    on_demand: bool = False


# ----------------------------------------------------------------------------------- state machine


class PendingCheckpoint(Struct, eq=False):
    """The checkpoint in progress.

    Attributes:
        job: The tasks and operator coordinators that take part.
        last: Whether the checkpoint started after the end of all input.
        directory_created, coordinators, snapshots: The responses received so far.
        triggered: Whether the checkpoint has been triggered on the tasks.
        publishing: Whether all snapshots have arrived and the store is publishing the checkpoint.
    """

    checkpoint_id: int
    job: Started
    started_ms: int
    savepoint: Savepoint | None
    last: bool
    directory_created: bool = False
    triggered: bool = False
    publishing: bool = False
    coordinators: dict[str, bytes] = field(default_factory=dict)
    snapshots: dict[str, Any] = field(default_factory=dict)


class CheckpointCoordinator:
    """Coordinates the checkpoints of one job.

    Args:
        job_id: The job ID, used in the timer key.
        settings: The checkpoint schedule and the number of tolerable failures.
        first_id: The first checkpoint ID. It must be greater than all previously used IDs (see
            `retained.next_id`) and the ID of the savepoint that the job started from, if any.

    Attributes:
        pending: The checkpoint in progress, if any.
    """

    def __init__(self, job_id: str, settings: CheckpointSettings, first_id: int) -> None:
        self.pending: PendingCheckpoint | None = None
        self._timer: TimerKey = (CHECKPOINT_TIMER, job_id)
        self._settings = settings
        self._next_id = first_id
        #: The ID of the latest completed checkpoint, or of the checkpoint that the job was restored
        #: from.
        self._complete_id = 0
        self._job: Started | None = None
        self._input_ended = False
        self._savepoints: list[Savepoint] = []
        self._due_ms = 0
        self._failures = 0
        self._commands: list[Command] = []

    def handle(self, event: Event) -> list[Command]:
        """Process an event and return the commands that the caller must execute in order."""
        match event:
            case Started():
                self._job = event
                self._complete_id = event.restored_id
                self._input_ended = False
                self._due_ms = event.at_ms + self._settings.interval_ms
                self._schedule_next(event.at_ms)
            case Stopped():
                self._stop(event.reason)
            case TimerFired():
                self._timer_fired(event.at_ms)
            case SavepointRequested():
                self._on_savepoint_requested(event)
            case CheckpointRequested():
                self._due_ms = min(self._due_ms, event.at_ms + self._settings.min_pause_ms)
                self._schedule_next(event.at_ms)
            case InputEnded():
                self._input_ended = True
                self._due_ms = event.at_ms
                self._schedule_next(event.at_ms)
            case _:
                pending = self.pending
                if pending is not None and pending.checkpoint_id == event.checkpoint_id:
                    self._on_response(pending, event)
        commands, self._commands = self._commands, []
        return commands

    @property
    def drains(self) -> bool:
        """Whether a stop-with-savepoint request with drain is waiting for the job's input to
        end.
        """
        return any(savepoint.drain for savepoint in self._savepoints)

    # ---------------------------------------------------------------------------------- triggering

    def _schedule_next(self, at_ms: int) -> None:
        """Start the next savepoint or checkpoint if it is due, or set the timer for it."""
        if self._job is None or self.pending is not None:
            return
        ready = [
            savepoint for savepoint in self._savepoints if self._input_ended or not savepoint.drain
        ]
        if ready:
            self._savepoints.remove(ready[0])
            self._begin(self._job, ready[0], at_ms)
        elif self._input_ended and self._settings.on_demand:
            self._commands.append(EndJob(0))
            self._end("the job has ended")
        elif self._input_ended or self._settings.interval_ms:
            if at_ms >= self._due_ms:
                self._begin(self._job, None, at_ms)
            else:
                self._commands.append(StartTimer(self._timer, self._due_ms - at_ms))

    def _begin(self, job: Started, savepoint: Savepoint | None, at_ms: int) -> None:
        checkpoint_id = self._next_id
        self._next_id += 1
        self.pending = PendingCheckpoint(checkpoint_id, job, at_ms, savepoint, self._input_ended)
        self._commands.append(StartTimer(self._timer, self._settings.timeout_ms))
        self._commands.append(MakeDirectory(checkpoint_id, savepoint))
        if job.coordinators:
            self._commands.append(SnapshotCoordinators(checkpoint_id, tuple(job.coordinators)))

    def _timer_fired(self, at_ms: int) -> None:
        pending = self.pending
        if pending is None:
            self._schedule_next(at_ms)
        elif not pending.publishing:
            left_ms = pending.started_ms + self._settings.timeout_ms - at_ms
            if left_ms > 0:  # a stale timer event from before the timer was restarted
                self._commands.append(StartTimer(self._timer, left_ms))
            else:
                late = tuple(task for task in pending.job.tasks if task not in pending.snapshots)
                self._failed(pending, self._timeout_message(pending), at_ms, late)

    def _on_savepoint_requested(self, event: SavepointRequested) -> None:
        if self._job is None:
            reason = "not all tasks are running"
            self._commands.append(SavepointEnded(event.savepoint, reason))
            return
        self._savepoints.append(event.savepoint)
        if event.savepoint.drain:
            self._commands.append(EndSources(self._job.sources))
        self._schedule_next(event.at_ms)

    # ----------------------------------------------------------------------------------- responses

    def _on_response(self, pending: PendingCheckpoint, event: Event) -> None:
        match event:
            case Published() if pending.publishing:
                self._published(pending, event)
            case NotPublished() if pending.publishing:
                self._failed(pending, event.reason, event.at_ms, cause=event.cause)
            case Declined() if not pending.publishing:
                self._failed(
                    pending,
                    event.reason,
                    event.at_ms,
                    declined_by=event.attempt_id,
                    cause=event.cause,
                )
            case DirectoryCreated():
                pending.directory_created = True
                self._start_snapshots(pending)
            case CoordinatorSnapshot():
                pending.coordinators[event.operator_id] = event.state
                self._start_snapshots(pending)
            case Acknowledged():
                self._acknowledged(pending, event)

    def _start_snapshots(self, pending: PendingCheckpoint) -> None:
        """Trigger the tasks' snapshots if the checkpoint is ready for them.

        The checkpoint directory must exist, and all operator coordinators must have taken their
        snapshots.

        Operator coordinators go first so that no event is lost. An event that a coordinator sends
        after its snapshot carries the checkpoint ID, so the receiving task can defer it until after
        its own snapshot. If tasks went first, a coordinator could assign a split between the task's
        snapshot and its own. That split would be missing from both snapshots.
        """
        ready = pending.directory_created and len(pending.coordinators) == len(
            pending.job.coordinators
        )
        if ready and not pending.triggered:
            pending.triggered = True
            trigger = Trigger(
                pending.checkpoint_id,
                pending.started_ms,
                pending.job.sources,
                pending.savepoint,
                self._complete_id,
            )
            self._commands.append(trigger)
            self._publish_if_complete(pending)  # a job that runs in stages has no tasks left

    def _acknowledged(self, pending: PendingCheckpoint, event: Acknowledged) -> None:
        if event.attempt_id not in pending.job.tasks or pending.publishing:
            return
        pending.snapshots[event.attempt_id] = event.snapshot
        self._publish_if_complete(pending)

    def _publish_if_complete(self, pending: PendingCheckpoint) -> None:
        if len(pending.snapshots) < len(pending.job.tasks):
            return
        pending.publishing = True
        publish = Publish(
            pending.checkpoint_id,
            pending.started_ms,
            pending.coordinators,
            pending.snapshots,
            pending.savepoint,
        )
        self._commands.append(publish)

    # ---------------------------------------------------------------------- completion and failure

    def _published(self, pending: PendingCheckpoint, event: Published) -> None:
        self.pending = None
        self._failures = 0
        checkpoint_id, savepoint = pending.checkpoint_id, pending.savepoint
        self._complete_id = checkpoint_id
        self._commands.append(Notify(checkpoint_id, completed=True))
        self._commands.append(Sweep(checkpoint_id))
        if savepoint is not None:
            ended = SavepointEnded(savepoint, checkpoint_id=checkpoint_id)
            self._commands.append(ended)
        stopped = savepoint is not None and savepoint.stop
        if pending.last or stopped:
            self._commands.append(EndJob(checkpoint_id, savepoint))
            restarts = savepoint is not None and savepoint.parallelism
            self._end("the job is restarting" if restarts else "the job has ended")
            return
        self._pause(pending, event.at_ms)

    def _failed(
        self,
        pending: PendingCheckpoint,
        reason: str,
        at_ms: int,
        late: tuple[str, ...] = (),
        declined_by: str = "",
        cause: Failure | None = None,
    ) -> None:
        """Abort a failed checkpoint. Savepoints do not count toward the tolerable failures."""
        drains = pending.savepoint is not None and pending.savepoint.drain
        # A failed stop-with-savepoint with drain normally restarts the job. Without periodic
        # checkpoints, that restart would reprocess all input, so let the job finish instead.
        if drains and self._settings.on_demand:
            reason += "; the job's input has ended, so the job finishes without a savepoint"
            drains = False
        self._abort(pending, reason, cause.hint if cause and declined_by else "")
        if drains:
            # The sources were drained for the savepoint, and only a restart can resume them.
            self._commands.append(
                FailJob(f"stop-with-savepoint failed: {reason}", late, cause=cause)
            )
            self._end("the job is restarting")
            return
        if pending.savepoint is None:
            self._failures += 1
            if self._failures > self._settings.tolerable_failures:
                self._failures = 0
                text = f"checkpoint {pending.checkpoint_id} failed: {reason}"
                self._commands.append(FailJob(text, late, declined_by, cause))
                self._end(text)
                return
        self._pause(pending, at_ms)

    def _abort(self, pending: PendingCheckpoint, reason: str, hint: str = "") -> None:
        self.pending = None
        self._commands.append(Notify(pending.checkpoint_id, completed=False, reason=reason))
        if pending.savepoint is not None:
            self._commands.append(SavepointEnded(pending.savepoint, reason, hint=hint))

    def _pause(self, pending: PendingCheckpoint, at_ms: int) -> None:
        settings = self._settings
        if self._input_ended:
            self._due_ms = at_ms + (settings.min_pause_ms or RETRY_MS if pending.last else 0)
        else:
            next_ms = pending.started_ms + settings.interval_ms
            self._due_ms = max(next_ms, at_ms + settings.min_pause_ms)
        self._schedule_next(at_ms)

    def _stop(self, reason: str) -> None:
        if self.pending is not None:
            self._abort(self.pending, reason)
        self._end(reason)

    def _end(self, reason: str) -> None:
        """Stop triggering checkpoints until the next `Started` event, and fail queued
        savepoints.
        """
        self._job = None
        self._commands.append(StopTimer(self._timer))
        for savepoint in self._savepoints:
            self._commands.append(SavepointEnded(savepoint, reason))
        self._savepoints.clear()

    def _timeout_message(self, pending: PendingCheckpoint) -> str:
        """Return the timeout message, which names the participants that have not responded."""
        missing = waits_for(
            pending.job, pending.directory_created, pending.coordinators, pending.snapshots
        )
        return f"timed out after {self._settings.timeout_ms} ms waiting for {missing}"


def waits_for(
    job: Started, directory_created: bool, coordinators: Collection[str], tasks: Collection[str]
) -> str:
    """Describe what a checkpoint is waiting for, or return an empty string if nothing is missing.

    Args:
        job: The tasks and operator coordinators that take part.
        directory_created: Whether the store has created the checkpoint directory.
        coordinators, tasks: The IDs of the participants that have responded.
    """
    missing = _missing(job.coordinators, coordinators)
    if missing:
        return f"the coordinators of {missing}"
    return _missing(job.tasks, tasks) if directory_created else "its directory"


def _missing(names: Mapping[str, str], answered: Collection[str]) -> str:
    missing = [name for key, name in names.items() if key not in answered]
    more = f" and {len(missing) - 3} more" if len(missing) > 3 else ""
    return ", ".join(missing[:3]) + more
