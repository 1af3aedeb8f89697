"""Lookup of a job's latest savepoint or checkpoint."""

from __future__ import annotations

from typing import Any, Final

from flowyarn.common.job_status import JobStatus

#: The checkpoint interval that the REST API reports when checkpointing is disabled.
NO_INTERVAL_MS: Final = 2**63 - 1


def latest_snapshot_path(status: JobStatus, latest: dict[str, Any]) -> str | None:
    """Return the path of a job's latest retained savepoint or checkpoint, or None.

    For a FINISHED job, only a savepoint taken by stop-with-savepoint is returned. A job that ran to
    completion has nothing to resume from, even if it took savepoints.

    Args:
        status: The job's status.
        latest: The job's latest checkpoints, as reported by the REST API.
    """
    retained = [
        snapshot
        for snapshot in (latest["savepoint"], latest["completed"])
        if snapshot and not snapshot["discarded"] and snapshot["external_path"]
    ]
    if status is JobStatus.FINISHED:
        retained = [
            snapshot for snapshot in retained if snapshot["checkpoint_type"] == "SYNC_SAVEPOINT"
        ]
    newest = max(retained, key=lambda snapshot: int(snapshot["trigger_timestamp"]), default=None)
    return newest and str(newest["external_path"])
