"""Where the state of a job is: its newest savepoint or checkpoint."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.job_status import JobStatus

#: The interval that REST reports for a job without checkpoints.
NO_INTERVAL_MS: Final = 2**63 - 1


def kept_state(status: JobStatus, latest: dict[str, Any]) -> str | None:
    """The newest savepoint or checkpoint of a job that is not deleted; None: nothing is left.

    A job that has come to its own end has none to go on from, whatever savepoints it took.

    Args:
        status: the job's.
        latest: what REST says of its last checkpoints.
    """
    there = [
        one
        for one in (latest["savepoint"], latest["completed"])
        if one and not one["discarded"] and one["external_path"]
    ]
    if status is JobStatus.FINISHED:
        there = [one for one in there if one["checkpoint_type"] == "SYNC_SAVEPOINT"]
    newest = max(there, key=lambda one: int(one["trigger_timestamp"]), default=None)
    return newest and str(newest["external_path"])
