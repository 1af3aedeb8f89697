"""A cluster whose JobManager dies, and whose next one goes on with the jobs.

What was kept of them is what `kept_jobs` has written by then: the end of a job comes a while after
its master has decided it, and only then its checkpoints are removed.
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
from tests.sim.simulation import HEAL_MS, World

#: How long a TaskManager may take to notice (ms).
NOTICED_MS: Final = 3_000
#: How long it may take until a job's end is kept (ms).
KEPT_MS: Final = 200


class FailoverWorld(World):
    """See World; TaskManagers come by themselves."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.framework = None
        self.deaths = 0
        #: How jobs have ended, as far as that is kept; and what becomes of checkpoints then.
        self.ends: dict[str, jm.JobEnd] = {}
        self.closing: dict[str, CloseStorage] = {}
        self.plane = self.new_plane("leader-0")
        for _ in range(self.rng.randrange(1, 4)):
            self.later(self.rng.randrange(HEAL_MS), self.job_manager_dies)

    def carry_out(self, command: cp.Command) -> None:
        """Checkpoints of a job go when it is kept that it has ended."""
        if isinstance(command, jm.UseStorage) and isinstance(command.action, CloseStorage):
            self.see(command)
            self.closing[command.job_id] = command.action
            return
        super().carry_out(command)
        if isinstance(command, jm.JobEnded):
            master = self.plane.dispatcher.job(command.job_id)
            self.later(self.rng.randrange(KEPT_MS), self.end_is_kept, master, self.deaths)

    def end_is_kept(self, master: JobMaster, deaths: int) -> None:
        """No later JobManager goes on with a job."""
        if deaths == self.deaths:
            job_id = master.job_id
            closing = self.closing.pop(job_id, None)
            self.ends[job_id] = end_of(master, closing is not None and closing.keep)
            if closing is not None:
                self.storages[job_id].use(closing)

    def job_manager_dies(self) -> None:
        """With it all that it knew, its coordinators, and what its storages were to do."""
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
        self.properties.ready.clear()
        self.properties.restarts.clear()
        self.checkpoint_properties.asked.clear()
        self.post(cp.Begin(self.now))
        for master in sorted(masters, key=lambda one: self.properties.ended.get(one.job_id, 1e9)):
            self.recover(master)

    def recover(self, master: JobMaster) -> None:
        """The next JobManager reads what was kept of a job."""
        job_id = master.job_id
        end = self.ends.get(job_id)
        if end is None:
            self.forget(job_id, master._operator_events.collects)
        elif job_id in self.storages:
            closing = close_storage(master.graph, end.status, end.retained)
            self.storages[job_id].use(closing)
        recovered = jm.Recovered(master.restarts + 1, end)
        self.post(cp.SubmitJob(master.graph, self.now, recovered))

    def forget(self, job_id: str, collects: bool) -> None:
        """Properties begin anew, as the job does; who wanted its end wants it again."""
        self.closing.pop(job_id, None)
        self.properties.ended.pop(job_id, None)
        self.properties.shown.discard(job_id)
        if collects:
            self.properties.shown.add(job_id)  # it may not restart
            self.cause(job_id, failure("JobManagerLost", LOST_RESULTS))
        record = self.checkpoint_properties.records.get(job_id)
        if record is not None:
            record.run, record.opened, record.pending, record.closed = 0, False, None, False
            record.newest_id = max(
                self.storages[job_id].directories, default=0
            )  # others never were
            self.checkpoint_properties.stopped.discard(job_id)
        if self.cancel_asked.pop(job_id, None) is not None:
            self.later(self.rng.randrange(1_000), self.ask_cancel, self.jobs[job_id])
