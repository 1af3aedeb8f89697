"""The interface of operator coordinators, which run once per job instead of once per subtask.

A coordinator may run user code (split enumerators, committers), so it never runs in the JobManager.
It runs in the job's coordinator process or, in embedded mode, on a thread of the user's program.
All calls are made from one thread. Events are delivered to one attempt of a subtask in order, or
not at all. After `subtask_failed`, no more events from that attempt arrive.

The lifecycle is as follows. Calls marked with * occur only in jobs that can take or restore
checkpoints or savepoints, which includes all streaming jobs:

    check_start(restored_ids)                                   before any coordinator starts
    start(restored)
    recover(committables, committed)                          * before any task of the job starts
    subtask_ready, handle_event, subtask_failed
    snapshot(id)                                              * before that checkpoint's barrier
    notify_checkpoint(id, completed), commit(committables)    * when the checkpoint completes
    end(finished)                             in a graceful shutdown, after all tasks have stopped
    close()                                   even after a failure, unless the process is killed

`start`, `recover`, `commit` and `end` may delegate work to other threads. `when_settled` reports
the completion of that work.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Protocol

from flowyarn.datastream.operator_specs import OperatorBlob


class CoordinatorContext(Protocol):
    """The services that the engine provides to a coordinator.

    Attributes:
        configuration: The job's options as a flat mapping.
        batch: Whether the job runs in `RuntimeExecutionMode.BATCH`.
        is_staged: Whether the job runs in stages. Its subtasks then start at different times and
            are repeated individually. Only coordinators take part in its single checkpoint.
        run: The prefix that all task attempt IDs in the current run of the job share (see
            `rpc/attempts.py`).
        shared: Objects shared by the job's coordinators. Each kind of coordinator uses its own
            keys.
        keeps_checkpoints: Whether the last checkpoint is retained after the job ends. The value is
            known only when the job terminates.
    """

    job_id: str
    operator_id: str
    operator_name: str
    parallelism: int
    configuration: Mapping[str, str]
    batch: bool
    is_staged: bool
    run: str
    shared: dict[str, Any]
    keeps_checkpoints: bool

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """Send an event to the running attempt of a subtask, or drop it if there is none."""
        ...

    def fail_job(self, error: BaseException) -> None:
        """Fail the whole job with this error."""
        ...

    def call_later(self, delay_ms: int, action: object) -> None:
        """Call `action()` on the coordinator's thread after `delay_ms`. Thread-safe."""
        ...


class OperatorCoordinator(ABC):
    """The base class of operator coordinators. `runner.create` creates the instances."""

    def __init__(self, blob: OperatorBlob, context: CoordinatorContext) -> None:
        self.blob = blob
        self.context = context

    @property
    def outlives_subtasks(self) -> bool:
        """Whether subtasks can restart from a checkpoint while the coordinator keeps running.

        Events sent to those subtasks since the checkpoint are replayed, and the coordinator must
        tolerate duplicate events from them. The property is read after the coordinator has started.
        """
        return False

    def check_start(self, restored_ids: Collection[str]) -> None:  # noqa: B027
        """Raise an error if the job must not start. No coordinator is started in that case.

        Args:
            restored_ids: The IDs of the operators whose coordinators have state to restore.
        """

    @abstractmethod
    def start(self, restored: bytes | None) -> None:
        """Start from the checkpointed state, or without state if `restored` is None."""

    def recover(self, committables: Sequence[bytes], committed: bool) -> None:  # noqa: B027
        """Resolve the external side effects that earlier attempts of the job left pending.

        Args:
            committables: The committables of the operator's subtasks in the restored checkpoint.
                Empty if the job starts without a checkpoint.
            committed: Whether these committables and those in the coordinator's own state are all
                committed already.
        """

    @abstractmethod
    def handle_event(self, subtask_index: int, payload: bytes) -> None:
        """Handle an event from a running subtask."""

    def subtask_ready(self, subtask_index: int, attempt_number: int) -> None:  # noqa: B027
        """Handle the start of a subtask, which can now receive events."""

    def subtask_failed(self, subtask_index: int, attempt_number: int) -> None:  # noqa: B027
        """Handle a subtask that has stopped because the job is ending or restarting.

        See `outlives_subtasks` for whether the coordinator keeps running while subtasks restart.
        """

    def snapshot(self, checkpoint_id: int) -> bytes | None:
        """Return the coordinator's state. Called before the checkpoint's barrier is sent."""
        return None

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:  # noqa: B027
        """Handle the notification that a checkpoint has completed or was aborted."""

    def commit(self, committables: Sequence[bytes], savepoint: bool = False) -> None:
        """Commit the results that the subtasks prepared for a completed checkpoint.

        Args:
            committables: The committables of all subtasks.
            savepoint: Whether the checkpoint is a savepoint, which outlives the job.
        """
        assert not committables, f"{type(self).__name__} does not support committables"

    def end(self, finished: bool) -> None:  # noqa: B027
        """Handle the end of all tasks of the job.

        `finished` is true if the tasks processed all input, and false if they were canceled.
        """

    def when_settled(self, then: Callable[[], None]) -> None:
        """Call `then` on the coordinator's thread once all work requested so far is done."""
        then()

    def close(self) -> None:  # noqa: B027
        """Release resources at the end of the job or before a full restart.

        This method may not be called if the coordinator's process is killed.
        """
