"""A job's checkpoints: when one is taken, who has to answer, and what becomes of it.

Events in, commands out; no clock, no I/O. What it promises:
- one checkpoint at a time: a savepoint, or the next that is due, waits for the one under way;
- an id is used once; what comes for a checkpoint that was given up changes nothing;
- coordinators (split enumerators, say) are cut before the first task is, see `_start_snapshots`;
- `Notify(completed=True)` comes after the store said that the checkpoint is published;
- while the job runs, only the store says how a publication ends: no timeout does. If the job stops
  meanwhile, what it is restored from is up to the store, see `CheckpointStore.take_over`;
- everyone who asked for a savepoint gets one answer.

The core has a single timer: for the timeout of the checkpoint under way, else for the next one.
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

#: The first part of the timer's key; the second part is the job.
CHECKPOINT_TIMER: Final = "checkpoint"
#: If the last checkpoint of a job fails, it is tried again after this pause (ms), unless a pause is
#: configured.
RETRY_MS: Final = 1_000


class CheckpointSettings(Struct, frozen=True):
    """When checkpoints are taken, and how many may fail; times are ms, an interval of 0 is none.

    Attributes:
        on_demand: they are taken only when somebody asks, not even at the end of all input.
    """

    interval_ms: int = 0
    timeout_ms: int = 600_000
    min_pause_ms: int = 0
    tolerable_failures: int = 0
    on_demand: bool = False


# ------------------------------------------------------------------------------------ the core


class PendingCheckpoint(Struct, eq=False):
    """The checkpoint under way.

    Attributes:
        job: whose tasks and coordinators take part.
        last: it began after the end of all input.
        directory_made, coordinators, snapshots: what has come.
        triggered: the tasks know of it.
        publishing: all is there; the store has the word.
    """

    checkpoint_id: int
    job: Started
    started_ms: int
    savepoint: Savepoint | None
    last: bool
    directory_made: bool = False
    triggered: bool = False
    publishing: bool = False
    coordinators: dict[str, bytes] = field(default_factory=dict)
    snapshots: dict[str, Any] = field(default_factory=dict)


class CheckpointCoordinator:
    """Decides about the checkpoints of one job.

    Args:
        job_id: whom the timer is for.
        settings: when, and how many may fail.
        first_id: the id to begin with: above all that were ever used (see `retained.next_id`), and
            above that of a savepoint that the job was started from.

    Attributes:
        pending: the checkpoint under way.
    """

    def __init__(self, job_id: str, settings: CheckpointSettings, first_id: int) -> None:
        self.pending: PendingCheckpoint | None = None
        self._timer: TimerKey = (CHECKPOINT_TIMER, job_id)
        self._settings = settings
        self._next_id = first_id
        #: The newest complete checkpoint, or the one that the job was restored from.
        self._complete_id = 0
        self._job: Started | None = None
        self._input_ended = False
        self._savepoints: list[Savepoint] = []
        self._due_ms = 0
        self._failures = 0
        self._commands: list[Command] = []

    def handle(self, event: Event) -> list[Command]:
        """What follows from an event; the caller carries the commands out in order."""
        match event:
            case Started():
                self._job = event
                self._complete_id = event.restored_id
                self._input_ended = False
                self._due_ms = event.at_ms + self._settings.interval_ms
                self._go_on(event.at_ms)
            case Stopped():
                self._stop(event.reason)
            case TimerFired():
                self._timer_fired(event.at_ms)
            case SavepointRequested():
                self._asked(event)
            case CheckpointRequested():
                self._due_ms = min(self._due_ms, event.at_ms + self._settings.min_pause_ms)
                self._go_on(event.at_ms)
            case InputEnded():
                self._input_ended = True
                self._due_ms = event.at_ms
                self._go_on(event.at_ms)
            case _:
                pending = self.pending
                if pending is not None and pending.checkpoint_id == event.checkpoint_id:
                    self._answered(pending, event)
        commands, self._commands = self._commands, []
        return commands

    @property
    def drains(self) -> bool:
        """Whether a savepoint waits for the end of all input."""
        return any(savepoint.drain for savepoint in self._savepoints)

    # ------------------------------------------------------------------ when one begins

    def _go_on(self, at_ms: int) -> None:
        """Begin what is due, or let the timer say when it is."""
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
            self._go_on(at_ms)
        elif not pending.publishing:
            left_ms = pending.started_ms + self._settings.timeout_ms - at_ms
            if left_ms > 0:  # the timer was restarted after this event had been sent
                self._commands.append(StartTimer(self._timer, left_ms))
            else:
                late = tuple(task for task in pending.job.tasks if task not in pending.snapshots)
                self._failed(pending, self._waited_for(pending), at_ms, late)

    def _asked(self, event: SavepointRequested) -> None:
        if self._job is None:
            reason = "the job's tasks do not all run"
            self._commands.append(SavepointEnded(event.savepoint, reason))
            return
        self._savepoints.append(event.savepoint)
        if event.savepoint.drain:
            self._commands.append(EndSources(self._job.sources))
        self._go_on(event.at_ms)

    # ------------------------------------------------------------------ what comes for it

    def _answered(self, pending: PendingCheckpoint, event: Event) -> None:
        match event:
            case Published() if pending.publishing:
                self._published(pending, event)
            case NotPublished() if pending.publishing:
                self._failed(pending, event.reason, event.at_ms)
            case Declined() if not pending.publishing:
                self._failed(pending, event.reason, event.at_ms)
            case DirectoryCreated():
                pending.directory_made = True
                self._start_snapshots(pending)
            case CoordinatorSnapshot():
                pending.coordinators[event.operator_id] = event.state
                self._start_snapshots(pending)
            case Acknowledged():
                self._acknowledged(pending, event)

    def _start_snapshots(self, pending: PendingCheckpoint) -> None:
        """Let the tasks begin when the coordinators have.

        What a coordinator sends after its cut bears the checkpoint's id, so a task can hold it back
        until its own cut. In the other order, a split sent to a task that had cut would be in no
        state at all.
        """
        whole = pending.directory_made and len(pending.coordinators) == len(
            pending.job.coordinators
        )
        if whole and not pending.triggered:
            pending.triggered = True
            trigger = Trigger(
                pending.checkpoint_id,
                pending.started_ms,
                pending.job.sources,
                pending.savepoint,
                self._complete_id,
            )
            self._commands.append(trigger)

    def _acknowledged(self, pending: PendingCheckpoint, event: Acknowledged) -> None:
        if event.attempt_id not in pending.job.tasks or pending.publishing:
            return
        pending.snapshots[event.attempt_id] = event.snapshot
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

    # ------------------------------------------------------------------ how it ends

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
            goes_on = savepoint is not None and savepoint.parallelism
            self._end("the job restarts" if goes_on else "the job has ended")
            return
        self._pause(pending, event.at_ms)

    def _failed(
        self, pending: PendingCheckpoint, reason: str, at_ms: int, late: tuple[str, ...] = ()
    ) -> None:
        """A checkpoint is given up; only those that nobody asked for count as failures."""
        drains = pending.savepoint is not None and pending.savepoint.drain
        # Without earlier checkpoints a restart would process all input again.
        if drains and self._settings.on_demand:
            reason += "; the job's input has ended, so it ends without a savepoint"
            drains = False
        self._give_up(pending, reason)
        if drains:
            # The sources have ended for the savepoint: only a restart makes them go on.
            self._commands.append(FailJob(f"the savepoint to end with failed: {reason}", late))
            self._end("the job restarts")
            return
        if pending.savepoint is None:
            self._failures += 1
            if self._failures > self._settings.tolerable_failures:
                self._failures = 0
                text = f"checkpoint {pending.checkpoint_id} failed: {reason}"
                self._commands.append(FailJob(text, late))
                self._end(text)
                return
        self._pause(pending, at_ms)

    def _give_up(self, pending: PendingCheckpoint, reason: str) -> None:
        self.pending = None
        self._commands.append(Notify(pending.checkpoint_id, completed=False, reason=reason))
        if pending.savepoint is not None:
            self._commands.append(SavepointEnded(pending.savepoint, reason))

    def _pause(self, pending: PendingCheckpoint, at_ms: int) -> None:
        settings = self._settings
        if self._input_ended:
            self._due_ms = at_ms + (settings.min_pause_ms or RETRY_MS if pending.last else 0)
        else:
            next_ms = pending.started_ms + settings.interval_ms
            self._due_ms = max(next_ms, at_ms + settings.min_pause_ms)
        self._go_on(at_ms)

    def _stop(self, reason: str) -> None:
        if self.pending is not None:
            self._give_up(self.pending, reason)
        self._end(reason)

    def _end(self, reason: str) -> None:
        """No checkpoint begins any more, until the job has started (again)."""
        self._job = None
        self._commands.append(StopTimer(self._timer))
        for savepoint in self._savepoints:
            self._commands.append(SavepointEnded(savepoint, reason))
        self._savepoints.clear()

    def _waited_for(self, pending: PendingCheckpoint) -> str:
        """Who has not answered in time."""
        missing = waits_for(
            pending.job, pending.directory_made, pending.coordinators, pending.snapshots
        )
        return f"it was not complete after {self._settings.timeout_ms} ms: it waits for {missing}"


def waits_for(
    job: Started, directory_made: bool, coordinators: Collection[str], tasks: Collection[str]
) -> str:
    """Whom a checkpoint waits for, by name; empty if all have done their part.

    Args:
        job: who takes part.
        directory_made: the store has made its directory.
        coordinators, tasks: the ids of those that have answered.
    """
    missing = _missing(job.coordinators, coordinators)
    if missing:
        return f"the coordinators of {missing}"
    return _missing(job.tasks, tasks) if directory_made else "its directory"


def _missing(names: Mapping[str, str], answered: Collection[str]) -> str:
    missing = [name for key, name in names.items() if key not in answered]
    more = f" and {len(missing) - 3} more" if len(missing) > 3 else ""
    return ", ".join(missing[:3]) + more
