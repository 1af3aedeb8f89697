"""What follows from a job's end: that is kept, archived and shown, and its checkpoints may go."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.jobmanager.monitoring.archivist import Archivist
from flowyarn_engine.jobmanager.monitoring.completed_jobs import CompletedJobs
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_storages import JobStorages


class JobTermination:
    """Sees jobs to their end, and shows them afterwards; on the JobManager's loop.

    A job that outlives JobManagers has ended for good when that is kept beside it. Until then the
    next JobManager would go on with it.

    Args:
        plane: has the jobs' masters.
        storages: the jobs' checkpoints.
        kept: the jobs that outlive this JobManager; None: none does.
        archivist: writes down what is told of jobs that have ended; None: nobody does.
        changed: wakes those who wait for news of a job.
        now_ms: the time.

    Attributes:
        successor_continues: suspended jobs wait for the next JobManager of this cluster.
    """

    def __init__(
        self,
        plane: ControlPlane,
        storages: JobStorages,
        kept: JobPersistence | None,
        archivist: Archivist | None,
        changed: Callable[[str], None],
        now_ms: Callable[[], int],
    ) -> None:
        self.successor_continues = False
        self._plane = plane
        self._storages = storages
        self._kept = kept
        self._archivist = archivist
        self._changed = changed
        self._now_ms = now_ms
        self._shown = CompletedJobs()

    # ------------------------------------------------------------------ questions

    def is_settled(self, job_id: str) -> bool:
        """Whether a job has ended here, and that is kept where jobs are."""
        ending = self._kept is not None and self._kept.is_ending(job_id)
        return self._status(job_id).is_terminal_state() and not ending

    def outlives_us(self, job_id: str) -> bool:
        """Whether a later JobManager will go on with a job, or has to take note of its end."""
        waits = self.successor_continues and self._status(job_id) is JobStatus.SUSPENDED
        return self._kept is not None and (waits or not self.is_settled(job_id))

    def is_over(self, job_id: str) -> bool:
        """Whether a job has ended, and no later JobManager would go on with it."""
        return self._status(job_id).is_terminal_state() and not self.outlives_us(job_id)

    def _status(self, job_id: str) -> JobStatus:
        return self._plane.dispatcher.master(job_id).status

    def details(self, master: JobMaster) -> views.JobView:
        """All about a job; as it was in the end, if it has ended."""
        now_ms = self._now_ms()
        ended = self._shown.view(master.job_id, now_ms)
        return ended or views.job_view(self._plane, master, now_ms)

    def summary(self, master: JobMaster) -> views.JobSummary:
        """A job in a line; as it was in the end, if it has ended."""
        now_ms = self._now_ms()
        return self._shown.summary(master.job_id, now_ms) or views.job_summary(master, now_ms)

    # ------------------------------------------------------------------ what happens

    def ended(self, job_id: str) -> None:
        """A job's master has said its last word."""
        master = self._plane.dispatcher.job(job_id)
        if master is None:
            return
        if self._kept is None:
            self._lay_down(master)
            return
        if self.successor_continues and master.status is JobStatus.SUSPENDED:
            return
        retained, then = self._storages.retains(job_id), partial(self._end_kept, job_id)
        if self._archivist is None:
            self._kept.ended(master, retained, then)
        else:
            view = views.job_view(self._plane, master, self._now_ms())
            self._kept.ended(master, retained, then, partial(self._archivist.archive, view))

    def _end_kept(self, job_id: str) -> None:
        """No other JobManager would go on with a job: its checkpoints may go."""
        self._storages.job_settled(job_id)
        if master := self._plane.dispatcher.job(job_id):
            self._lay_down(master)
        self._changed(job_id)

    def _lay_down(self, master: JobMaster) -> None:
        """Nothing happens to a job any more: keep what people see of it, and no more."""
        now_ms = self._now_ms()
        view = views.job_view(self._plane, master, now_ms)
        self._shown.add(views.job_summary(master, now_ms), view)
        if self._archivist is not None:
            self._archivist.publish(view)
        master.rest()

    def forget(self, job_id: str) -> None:
        """Nobody will ask for a job any more that has ended."""
        self._shown.forget(job_id)
        self._storages.forget(job_id)
        if self._kept is not None:
            self._kept.forget(job_id)
