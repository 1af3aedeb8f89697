"""The lifecycle states of a job."""

from __future__ import annotations

from enum import Enum

__all__ = ["JobStatus"]


class JobStatus(Enum):
    """The lifecycle state of a job.

    The names follow Flink's spelling, including `CANCELLING` and `CANCELED`.
    """

    INITIALIZING = "INITIALIZING"  # the job was accepted but has not started yet
    CREATED = "CREATED"  # no task is deployed yet
    RUNNING = "RUNNING"
    FAILING = "FAILING"  # the job has failed and will not restart; its tasks are being canceled
    FAILED = "FAILED"
    CANCELLING = "CANCELLING"
    CANCELED = "CANCELED"
    FINISHED = "FINISHED"
    RESTARTING = "RESTARTING"
    SUSPENDED = "SUSPENDED"  # the job has stopped on this JobManager, and another may resume it
    RECONCILING = "RECONCILING"

    def is_globally_terminal_state(self) -> bool:
        """Return whether the job has ended permanently (FAILED, CANCELED or FINISHED)."""
        return self in (JobStatus.FAILED, JobStatus.CANCELED, JobStatus.FINISHED)

    def is_terminal_state(self) -> bool:
        """Return whether the job has ended on this JobManager, which includes SUSPENDED."""
        return self is JobStatus.SUSPENDED or self.is_globally_terminal_state()
