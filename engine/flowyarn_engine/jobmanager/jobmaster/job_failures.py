"""The exception history of a job and the selection of its root cause.

A task that loses the connection to a peer reports a failure, but the peer's own failure is more
informative. Such a secondary failure is the root cause only until a primary failure is reported.
"""

from __future__ import annotations

import re

from msgspec.structs import replace

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import DataConnectionError, InputLostError
from flowyarn_engine.checkpoint.messages import FailJob
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_messages import FailureRecord
from flowyarn_engine.rpc import control_pb2 as pb

#: A slot failure is attributed to the end of its TaskManager's container if it precedes the loss of
#: the TaskManager by at most this time (ms). The time covers the wait for the exit status.
SAME_EXIT_MS = 15_000
#: The maximum number of hosts that a message lists.
_HOSTS_MAX = 5


class JobFailures:
    """The failures of one job.

    Args:
        max_entries: The maximum number of failures, and of restart causes, to retain.

    Attributes:
        history: The most recent failures, oldest first.
        root: The root cause of the job's failure or latest restart.
        restart_causes: The failures that caused restarts, oldest first.
        late: The IDs of the attempts that had not acknowledged the checkpoint that failed the job.
    """

    def __init__(self, max_entries: int) -> None:
        self.history: list[FailureRecord] = []
        self.root: FailureRecord | None = None
        self.restart_causes: list[FailureRecord] = []
        self.late: frozenset[str] = frozenset()
        self._max_entries = max_entries
        self._resume_hint = ""

    def add(self, record: FailureRecord, status: JobStatus) -> None:
        """Record a failure, and make it the root cause unless the job is already terminating."""
        self.history.append(record)
        del self.history[: -self._max_entries]
        if status not in (JobStatus.FAILING, JobStatus.CANCELLING):
            self.root = record

    def restarts_for(self, record: FailureRecord) -> None:
        """Record a failure as the cause of a restart."""
        self.restart_causes.append(record)
        del self.restart_causes[: -self._max_entries]

    def explain(self, record: FailureRecord, status: JobStatus) -> None:
        """Make `record` the root cause if it explains the current root cause.

        This applies if the current root cause is only a lost connection between tasks and `record`
        is a different kind of failure.
        """
        root = self.root
        if status not in (JobStatus.FAILING, JobStatus.RESTARTING) or root is None:
            return
        if _is_secondary(root.failure) and not _is_secondary(record.failure):
            self.root = record
            if status is JobStatus.RESTARTING:
                self.restart_causes[-1] = record
            if record not in self.history:
                self.add(record, status)

    def correct(
        self, resource_id: str, reason: pb.Failure, lost_ms: int, *, ends_slots: bool
    ) -> None:
        """Replace the failures that the loss of a TaskManager at `lost_ms` caused with `reason`.

        Args:
            resource_id: The TaskManager.
            reason: The failure that names the actual cause of the loss.
            lost_ms: The time at which the JobManager noticed the loss.
            ends_slots: Whether the cause also killed the slots, which may have been noticed first.
        """

        def corrected(record: FailureRecord) -> FailureRecord:
            failure, age_ms = record.failure, lost_ms - record.at_ms
            if failure.error_class == reason.error_class:
                is_caused = age_ms == 0 and failure.message.startswith(
                    f"TaskManager {resource_id} "
                )
            else:
                is_slot = failure.error_class == "SlotLost" and record.resource_id == resource_id
                is_symptom = is_slot or failure.peer == resource_id
                is_caused = ends_slots and is_symptom and 0 <= age_ms <= SAME_EXIT_MS
            if not is_caused:
                return record
            copy = pb.Failure()
            copy.CopyFrom(reason)
            if record is self.root and self._resume_hint:
                copy.hint += f"; {self._resume_hint}"
            if failure.peer:  # the task that reported the failure ran elsewhere
                return FailureRecord(copy, record.at_ms, "", resource_id, reason.location)
            return replace(record, failure=copy)

        self.history = list(map(corrected, self.history))
        self.restart_causes = list(map(corrected, self.restart_causes))
        self.root = self.root and corrected(self.root)

    def interrupted(self, subtask: ExecutionVertex, where: pb.Failure) -> None:
        """Show in the root cause where a task was stuck when a checkpoint failed.

        The stack trace in `where` is added only if `subtask` had not acknowledged that checkpoint.
        """
        root = self.root
        if subtask.current.attempt.id in self.late and root and not root.failure.traceback:
            # Drop the last line, which names the exception that interrupted the task.
            frames, _, _ = where.traceback.rstrip().rpartition("\n")
            root.failure.traceback = f"{frames}\n"
            task_name, _, _ = subtask.task_name.rpartition("#")
            root.failure.detail = f"{task_name} was busy {where.detail}"

    def advise_resuming(self, hint: str) -> None:
        """Append a hint to the root cause, unless lost input would fail a resumed job again."""
        if self.root is not None and self.root.failure.error_class != InputLostError.__name__:
            failure, self._resume_hint = self.root.failure, hint
            failure.hint = "; ".join(filter(None, (failure.hint, hint)))


def record_of(reason: pb.Failure, at_ms: int, subtask: ExecutionVertex | None) -> FailureRecord:
    """Create an exception history entry for a failure and the affected subtask, if any."""
    if subtask is None:
        return FailureRecord(reason, at_ms, reason.task, host=reason.location)
    current = subtask.current
    return FailureRecord(
        reason,
        at_ms,
        reason.task or subtask.task_name,
        current.resource_id,
        current.host or reason.location,  # an attempt has no host until it is deployed
        current.attempt,
    )


def checkpoint_failure(outcome: FailJob, executions: ExecutionGraph) -> pb.Failure:
    """Return the failure for a checkpoint, with the hosts that declined or delayed it."""
    reason = pb.Failure(error_class="CheckpointError", message=outcome.reason)
    if outcome.cause is not None:
        reason.location, reason.hint = outcome.cause.location, outcome.cause.hint
        reason.message = outcome.reason.removesuffix(f"\nHint: {reason.hint}")
        return reason
    late = filter(None, map(executions.current, outcome.late))
    hosts = sorted({subtask.current.host for subtask in late})
    if len(hosts) == 1:
        reason.location = hosts[0]
    elif hosts:
        more = f" and {len(hosts) - _HOSTS_MAX} more hosts" if len(hosts) > _HOSTS_MAX else ""
        reason.message += f" on {', '.join(hosts[:_HOSTS_MAX])}{more}"
    return reason


def raised_at(reason: pb.Failure) -> str:
    """Return the innermost user frame, such as "job.py, line 12", or "" if there is none."""
    frames = re.findall(r'^  File "(?:.*/)?(.+)", line (\d+)', reason.traceback, re.M)
    return f"{frames[-1][0]}, line {frames[-1][1]}" if frames else ""


def _is_secondary(reason: pb.Failure) -> bool:
    """Return whether a task only lost its connection to another task, outside of user code."""
    return reason.error_class == DataConnectionError.__name__ and not reason.traceback
