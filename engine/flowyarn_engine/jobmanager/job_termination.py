"""Job termination: persists and archives a job's final state, and releases its checkpoints."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.jobmanager.control.control_plane import ControlPlane, JobSettled
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.jobmanager.monitoring.archivist import Archivist
from flowyarn_engine.jobmanager.monitoring.completed_jobs import CompletedJobs
from flowyarn_engine.jobmanager.storage.job_persistence import JobPersistence
from flowyarn_engine.jobmanager.storage.job_storages import JobStorages


class JobTermination:
    """Finalizes terminated jobs and provides their details afterward.

    Runs on the JobManager's event loop. A persisted job has terminated permanently only once its
    termination is persisted too. Until then, the next JobManager would resume the job.

    Args:
        plane: The control plane, which owns the JobMasters.
        storages: The checkpoint storage of each job.
        persistence: The store of jobs that outlive this JobManager, or None if jobs are not
            persisted.
        archivist: Archives terminated jobs, or None to disable archiving.
        post: Passes an event to the control plane.
        changed: Wakes the callers that wait for a change to a job.
        now_ms: Returns the current time.

    Attributes:
        successor_continues: Whether suspended jobs wait for the next JobManager of this cluster.
    """

    def __init__(
        self,
        plane: ControlPlane,
        storages: JobStorages,
        persistence: JobPersistence | None,
        archivist: Archivist | None,
        post: Callable[[JobSettled], None],
        changed: Callable[[str], None],
        now_ms: Callable[[], int],
    ) -> None:
        self.successor_continues = False
        self._plane = plane
        self._storages = storages
        self._persistence = persistence
        self._archivist = archivist
        self._post = post
        self._changed = changed
        self._now_ms = now_ms
        self._completed_jobs = CompletedJobs()

    # ------------------------------------------------------------------------------------- queries

    def is_settled(self, job_id: str) -> bool:
        """Return whether a job has terminated on this JobManager and that fact is recorded.

        If jobs are persisted, the result is false while the termination is being written to the job
        store.
        """
        ending = self._persistence is not None and self._persistence.is_ending(job_id)
        return self._status(job_id).is_terminal_state() and not ending

    def outlives_us(self, job_id: str) -> bool:
        """Return whether the next JobManager would take over a job if this JobManager exited now.

        The next JobManager would either resume the job or have to record its termination.
        """
        waits = self.successor_continues and self._status(job_id) is JobStatus.SUSPENDED
        return self._persistence is not None and (waits or not self.is_settled(job_id))

    def is_over(self, job_id: str) -> bool:
        """Return whether a job has terminated and no later JobManager would resume it."""
        return self._status(job_id).is_terminal_state() and not self.outlives_us(job_id)

    def _status(self, job_id: str) -> JobStatus:
        return self._plane.dispatcher.master(job_id).status

    def details(self, master: JobMaster) -> views.JobView:
        """Return the current details of a job, or its final details if it has terminated."""
        now_ms = self._now_ms()
        ended = self._completed_jobs.view(master.job_id, now_ms)
        return ended or views.job_view(self._plane, master, now_ms)

    def summary(self, master: JobMaster) -> views.JobSummary:
        """Return the current summary of a job, or its final summary if it has terminated."""
        now_ms = self._now_ms()
        return self._completed_jobs.summary(master.job_id, now_ms) or views.job_summary(
            master, now_ms, self._plane
        )

    # -------------------------------------------------------------------------------------- events

    def ended(self, job_id: str) -> None:
        """Handle the JobMaster's notification that its job has terminated."""
        master = self._plane.dispatcher.job(job_id)
        if master is None:
            return
        if self._persistence is None:
            self._finalize(master)
            return
        if self.successor_continues and master.status is JobStatus.SUSPENDED:
            return
        retained, on_persisted = (
            self._storages.retains(job_id),
            partial(self._on_termination_persisted, job_id),
        )
        if self._archivist is None:
            self._persistence.ended(master, retained, on_persisted)
        else:
            view = views.job_view(self._plane, master, self._now_ms())
            self._persistence.ended(
                master, retained, on_persisted, partial(self._archivist.archive, view)
            )

    def _on_termination_persisted(self, job_id: str) -> None:
        """Release a job's checkpoints and finalize it, now that no JobManager can resume it."""
        self._storages.job_settled(job_id)
        if master := self._plane.dispatcher.job(job_id):
            self._finalize(master)
        self._changed(job_id)

    def _finalize(self, master: JobMaster) -> None:
        """Store a terminated job's final summary and details, and free its execution state."""
        now_ms = self._now_ms()
        view = views.job_view(self._plane, master, now_ms)
        self._completed_jobs.add(views.job_summary(master, now_ms), view)
        if self._archivist is not None:
            self._archivist.publish(view)
        master.release_executions()
        self._post(JobSettled(master.job_id, now_ms))

    def discard(self, job_id: str) -> None:
        """Discard all data of a terminated job that has been evicted from the job list."""
        self._completed_jobs.discard(job_id)
        self._storages.discard(job_id)
        if self._persistence is not None:
            self._persistence.discard(job_id)
