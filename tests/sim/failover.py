"""A simulated cluster whose JobManager crashes and whose successor recovers the jobs.

The successor sees only the data persisted before the crash. A job's terminal state is persisted
some time after its JobMaster decides it, and only then are its checkpoints removed.
"""

from __future__ import annotations

from copy import copy
from typing import Final

from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.job_checkpoints import close_storage
from flowyarn_engine.jobmanager.jobmaster.job_master import LOST_RESULTS, JobMaster
from flowyarn_engine.jobmanager.jobmaster.storage_messages import CloseStorage
from flowyarn_engine.jobmanager.storage.job_persistence import end_of
from flowyarn_engine.rpc.commands import failure
from flowyarn_engine.rpc.timers import Timers
from tests.sim.placement_properties import PlacementProperties
from tests.sim.simulation import HEAL_MS, World

#: The maximum time until a TaskManager detects the JobManager's crash, in milliseconds.
NOTICED_MS: Final = 3_000
#: The maximum time until a job's terminal state is persisted, in milliseconds.
KEPT_MS: Final = 200


class FailoverWorld(World):
    """A `World` with JobManager failover and standalone TaskManagers."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.framework = None
        self.deaths = 0
        #: The persisted terminal states, and the storage closures that wait for persistence.
        self.ends: dict[str, jm.JobEnd] = {}
        self.closing: dict[str, CloseStorage] = {}
        self.plane = self.new_plane("leader-0")
        for _ in range(self.rng.randrange(1, 4)):
            self.later(self.rng.randrange(HEAL_MS), self.job_manager_dies)

    def execute(self, command: cp.Command) -> None:
        """Execute a command, but close a storage only after the job's end is persisted."""
        if isinstance(command, jm.UseStorage) and isinstance(command.action, CloseStorage):
            self.see(command)
            self.closing[command.job_id] = command.action
            return
        super().execute(command)
        if isinstance(command, jm.JobEnded):
            master = self.plane.dispatcher.job(command.job_id)
            self.later(self.rng.randrange(KEPT_MS), self.persist_job_end, master, self.deaths)

    def persist_job_end(self, master: JobMaster, deaths: int) -> None:
        """Persist a job's terminal state, so that no later JobManager resumes the job."""
        if deaths == self.deaths:
            job_id = master.job_id
            closing = self.closing.pop(job_id, None)
            self.ends[job_id] = end_of(master, closing is not None and closing.keep)
            if closing is not None:
                self.storages[job_id].use(closing)

    def job_manager_dies(self) -> None:
        """Replace the JobManager, losing its memory, coordinators and queued storage actions."""
        self.deaths += 1
        masters = list(self.plane.dispatcher.jobs())
        self._timers.close()
        self._timers = Timers(lambda key: self.post(cp.TimerFired(key, self.now)), self.call_later)
        for coordinators in self.coordinators.values():
            coordinators.state = "stopped"
        for job_id, storage in self.storages.items():
            self.storages[job_id] = copy(storage)
            storage.alive = False
        self.plane = self.new_plane(f"leader-{self.deaths}")
        for connection in self.connections.values():
            connection.open_above = False
            self.later(self.rng.randrange(NOTICED_MS), connection.notice_below)
        self.placement_properties = PlacementProperties(self)  # placements are not persisted
        self.checkpoint_properties.failed_savepoints.clear()  # their removal may have been queued
        self.properties.ready.clear()
        self.properties.restarts.clear()
        self.checkpoint_properties.pending_requests.clear()
        self.post(cp.Begin(self.now))
        for master in sorted(masters, key=lambda job: self.properties.ended.get(job.job_id, 1e9)):
            self.recover(master)

    def recover(self, master: JobMaster) -> None:
        """Recover a job in the new JobManager from its persisted data."""
        job_id = master.job_id
        end = self.ends.get(job_id)
        if end is None:
            self.forget(job_id, master._operator_events.collects)
        elif job_id in self.storages:
            closing = close_storage(master.graph, end.status, end.retained)
            self.storages[job_id].use(closing)
        recovered = jm.Recovered(master.restarts + 1, end, has_run=master.has_run)
        self.post(cp.SubmitJob(master.graph, self.now, recovered))

    def forget(self, job_id: str, collects: bool) -> None:
        """Reset the checkers for a recovered job, and repeat a pending cancellation request."""
        self.closing.pop(job_id, None)
        self.properties.ended.pop(job_id, None)
        self.properties.exposed_jobs.discard(job_id)
        if collects:
            self.properties.exposed_jobs.add(job_id)  # The job must not restart.
            self.cause(job_id, failure("JobManagerLost", LOST_RESULTS))
        record = self.checkpoint_properties.records.get(job_id)
        if record is not None:
            record.run, record.opened, record.pending, record.closed = 0, False, None, False
            record.newest_id = max(
                self.storages[job_id].directories, default=0
            )  # IDs without a directory may be reused.
            self.checkpoint_properties.stopped.discard(job_id)
        if self.cancel_asked.pop(job_id, None) is not None:
            self.later(self.rng.randrange(1_000), self.ask_cancel, self.jobs[job_id])
