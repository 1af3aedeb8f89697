"""How jobs were when they ended: their views, as bytes.

A hundred jobs are remembered for an hour. Each of their subtasks would take some kilobytes as long
as it is an object, with its attempts, counters, and part in each checkpoint.
"""

from __future__ import annotations

import pickle
import zlib

from msgspec.structs import replace

from flowyarn_engine.checkpoint.history import CheckpointHistory
from flowyarn_engine.jobmanager.monitoring.views import JobSummary, JobView


class CompletedJobs:
    """Gives the views of jobs that are over."""

    def __init__(self) -> None:
        self._jobs: dict[str, tuple[JobSummary, bytes]] = {}

    def add(self, summary: JobSummary, view: JobView) -> None:
        """Keep a job's last views; nothing of them changes any more but the time."""
        packed = zlib.compress(pickle.dumps(view, pickle.HIGHEST_PROTOCOL), 1)
        self._jobs[view.id] = (_without_tasks(summary), packed)

    def forget(self, job_id: str) -> None:
        """Nobody is told of a job any more."""
        self._jobs.pop(job_id, None)

    def summary(self, job_id: str, now_ms: int) -> JobSummary | None:
        """A job in a line; None if it is not among these."""
        kept = self._jobs.get(job_id)
        return None if kept is None else replace(kept[0], now_ms=now_ms)

    def view(self, job_id: str, now_ms: int) -> JobView | None:
        """All about a job; None if it is not among these."""
        kept = self._jobs.get(job_id)
        if kept is None:
            return None
        view: JobView = pickle.loads(zlib.decompress(kept[1]))
        return replace(view, now_ms=now_ms)


def _without_tasks(summary: JobSummary) -> JobSummary:
    """The same, of whose checkpoints only the last one is told."""
    if summary.checkpoints is None:
        return summary
    history = CheckpointHistory()
    last = summary.checkpoints.history.last_completed
    if last is not None:
        history.last_completed = replace(last, job=replace(last.job, tasks={}), parts={})
    return replace(summary, checkpoints=replace(summary.checkpoints, history=history))
