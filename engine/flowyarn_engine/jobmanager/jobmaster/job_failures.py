"""The failures of one job: which of them is the cause, and what is remembered for people.

A task that lost its peer says so, but the peer's own end explains more. So such a reason (see
SECONDARY) is the cause only until a better one comes.
"""

from __future__ import annotations

import re

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.job_messages import FailureRecord
from flowyarn_engine.rpc import control_pb2 as pb

#: The error classes with which tasks fail that have lost the connection to another task. If no user
#: code is involved, some other failure is the cause.
SECONDARY = frozenset({"ClusterError"})


class JobFailures:
    """What went wrong with a job.

    Args:
        kept_max: how many failures, and causes of restarts, are kept.

    Attributes:
        history: the last of them, the newest last.
        root: what the job fails with, or has restarted for.
        restart_causes: what the job was restarted for, the newest last.
        late: attempts that the checkpoint waited for which made the job fail.
    """

    def __init__(self, kept_max: int) -> None:
        self.history: list[FailureRecord] = []
        self.root: FailureRecord | None = None
        self.restart_causes: list[FailureRecord] = []
        self.late: frozenset[str] = frozenset()
        self._kept_max = kept_max

    def add(self, record: FailureRecord, status: JobStatus) -> None:
        """Something failed while the job was in `status`: the cause, unless it ends already."""
        self.history.append(record)
        del self.history[: -self._kept_max]
        if status not in (JobStatus.FAILING, JobStatus.CANCELLING):
            self.root = record

    def restarts_for(self, record: FailureRecord) -> None:
        """The job is restarted for a failure."""
        self.restart_causes.append(record)
        del self.restart_causes[: -self._kept_max]

    def explain(self, record: FailureRecord, status: JobStatus) -> None:
        """Take a failure for the cause if that so far is that a task lost its peer."""
        root = self.root
        if status not in (JobStatus.FAILING, JobStatus.RESTARTING) or root is None:
            return
        if _is_secondary(root.failure) and not _is_secondary(record.failure):
            self.root = record
            if status is JobStatus.RESTARTING:
                self.restart_causes[-1] = record
            if record not in self.history:
                self.add(record, status)

    def interrupted(self, subtask: ExecutionVertex, where: pb.Failure) -> None:
        """If a checkpoint waited for this task in vain, tell what it was busy with."""
        root = self.root
        if subtask.current.attempt.id in self.late and root and not root.failure.traceback:
            # Drops the last line, which names the exception that interrupted the task.
            frames, _, _ = where.traceback.rstrip().rpartition("\n")
            root.failure.traceback = f"{frames}\n"
            task_name, _, _ = subtask.task_name.rpartition("#")
            root.failure.detail = f"{task_name} was busy {where.detail}"

    def advise(self, hint: str) -> None:
        """Say what helps, too, where there is a cause."""
        if self.root is not None:
            failure = self.root.failure
            failure.hint = "; ".join(filter(None, (failure.hint, hint)))


def record_of(reason: pb.Failure, at_ms: int, subtask: ExecutionVertex | None) -> FailureRecord:
    """An entry of the history: a failure, and the task that it struck."""
    if subtask is None:
        return FailureRecord(reason, at_ms, reason.task, host=reason.location)
    current = subtask.current
    return FailureRecord(
        reason,
        at_ms,
        reason.task or subtask.task_name,
        current.resource_id,
        current.host,
        current.attempt,
    )


def raised_at(reason: pb.Failure) -> str:
    """The user's innermost line: "job.py, line 12"; empty where there is none."""
    frames = re.findall(r'^  File "(?:.*/)?(.+)", line (\d+)', reason.traceback, re.M)
    return f"{frames[-1][0]}, line {frames[-1][1]}" if frames else ""


def _is_secondary(reason: pb.Failure) -> bool:
    return reason.error_class in SECONDARY and not reason.traceback
