"""In-memory store for the final status of completed jobs, as served by the REST API.

By default, up to 100 jobs are retained for an hour (`jobstore.max-capacity` and
`jobstore.expiration-time`). Each job's `JobView` is pickled and compressed to save memory. As
Python objects, the attempts, counters and checkpoint statistics would take several kilobytes per
subtask.
"""

from __future__ import annotations

import pickle
import zlib

from msgspec.structs import replace

from flowyarn_engine.checkpoint.history import CheckpointHistory
from flowyarn_engine.jobmanager.monitoring.views import JobSummary, JobView


class CompletedJobs:
    """Stores the final `JobSummary` and `JobView` of each completed job."""

    def __init__(self) -> None:
        self._jobs: dict[str, tuple[JobSummary, bytes]] = {}

    def add(self, summary: JobSummary, view: JobView) -> None:
        """Store the final summary and details of a completed job.

        Later reads return them with only the `now_ms` field updated.
        """
        packed = zlib.compress(pickle.dumps(view, pickle.HIGHEST_PROTOCOL), 1)
        self._jobs[view.id] = (_without_tasks(summary), packed)

    def discard(self, job_id: str) -> None:
        """Remove a job from the store."""
        self._jobs.pop(job_id, None)

    def summary(self, job_id: str, now_ms: int) -> JobSummary | None:
        """Return a job's summary, or None if the job is not stored."""
        entry = self._jobs.get(job_id)
        return None if entry is None else replace(entry[0], now_ms=now_ms)

    def view(self, job_id: str, now_ms: int) -> JobView | None:
        """Return the full details of a completed job, or None if the job is not stored."""
        entry = self._jobs.get(job_id)
        if entry is None:
            return None
        view: JobView = pickle.loads(zlib.decompress(entry[1]))
        return replace(view, now_ms=now_ms)


def _without_tasks(summary: JobSummary) -> JobSummary:
    """Return a smaller copy of a job summary, with a trimmed checkpoint history.

    Only the last completed checkpoint is retained, without its per-task statistics.
    """
    if summary.checkpoints is None:
        return summary
    history = CheckpointHistory()
    last = summary.checkpoints.history.last_completed
    if last is not None:
        history.last_completed = replace(last, job=replace(last.job, tasks={}), parts={})
    return replace(summary, checkpoints=replace(summary.checkpoints, history=history))
