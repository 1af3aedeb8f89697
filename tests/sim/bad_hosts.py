"""Simulations with bad hosts and broken data connections.

`BadHostWorld` adds them to the random faults and jobs of `World`, whose invariants must still hold.
`RelocationWorld` has one job and no other fault, so it can check whether the job must move.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import structs

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import ExclusionEnded, HostExcluded
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.rpc import control_pb2 as pb
from tests.sim.checkpoint_properties import CheckpointProperties
from tests.sim.framework import HOSTS, Framework
from tests.sim.host_faults import KINDS, HostFault
from tests.sim.properties import require
from tests.sim.simulation import END_MS, EPOCH, EXCLUSIONS, HEAL_MS, World
from tests.sim.storage import Storage
from tests.sim.workload import FIXED_DELAY_MS, Job, random_checkpoints

#: The job of a `RelocationWorld` must have moved by MOVED_MS. It is canceled at CANCEL_MS, or at
#: GIVE_UP_MS if it cannot escape its fault.
MOVED_MS: Final = 60_000
CANCEL_MS: Final = 80_000
GIVE_UP_MS: Final = 25_000


class BadHostWorld(World):
    """A `World` whose TaskManagers share a few hosts, with a bad host and connection resets."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        kind = self.rng.choice(KINDS)
        self.host_fault = HostFault(self, kind, HOSTS[: 1 + (kind == "partition")], HEAL_MS)
        #: The hosts that each job excludes, according to the control plane's commands.
        self.excluded: dict[str, set[str]] = {}
        if self.framework is not None:
            self.framework.has_affinity = self.rng.random() < 0.3
            self.framework.favorite = self.rng.choice(("", HOSTS[0]))

    def start_standalone(self, slots: int, host: str = "") -> None:
        super().start_standalone(slots, host or self.rng.choice(HOSTS))

    def misfortune(self) -> None:
        """Inject a random fault, and sometimes reset a data connection as well."""
        super().misfortune()
        tasks = [task for task in self.tasks.values() if task.alive]
        pairs = [(task, peer) for task in tasks for peer in self.producers_of(task)]
        if self.faulty() and pairs and self.rng.random() < 0.5:
            self.break_data_connection(*self.rng.sample(self.rng.choice(pairs), 2))

    def see(self, command: cp.Command) -> None:
        super().see(command)
        match command:
            case HostExcluded(job_id, exclusion):
                hosts = self.excluded.setdefault(job_id, set())
                hosts.add(exclusion.host)
                require(len(hosts) <= EXCLUSIONS.hosts_max, f"too many exclusions: {hosts}")
            case ExclusionEnded(job_id, host):
                self.excluded[job_id].remove(host)


class RelocationWorld(BadHostWorld):
    """One unbounded job on hosts of equal size, with a fault that never ends."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        rng, fault = self.rng, self.host_fault
        fault.until_ms = END_MS
        self.hosts = (*HOSTS, "node3")[: rng.randrange(1, 5)]
        self.slots = rng.randrange(1, 3)
        self.framework = self._framework() if rng.random() < 0.5 else None
        #: The number of hosts that the job fills on a standalone cluster.
        self.width = rng.randrange(1, min(2, len(self.hosts)) + 1)
        others = len(self.hosts) - 1
        self.can_escape = fault.kind != "record" and others >= (1 if self.framework else self.width)
        self.job = self._job()
        self.jobs = {self.job.id: self.job}
        self.storages = {self.job.id: Storage(self, self.job)} if self.job.checkpoints else {}
        self.checkpoint_properties = CheckpointProperties(self)
        self.plane = self.new_plane(EPOCH)
        #: The start times of the job's restarts.
        self.restarts_ms: list[int] = []
        if self.can_escape:
            self.at(CANCEL_MS - 1, self._check_moved)
        else:
            self.at(GIVE_UP_MS - 1, self._check_still_trying)
        if self.framework is None:
            for host in self.hosts:
                self.start_standalone(self.slots, host)
        elif not self.framework.has_affinity:
            self.at(0, lambda: self.post(working.NodesCounted(len(self.hosts))))

    def _framework(self) -> Framework:
        framework = Framework(self)
        framework.calm, framework.hosts = True, self.hosts
        framework.has_affinity = self.rng.random() < 0.3
        framework.favorite = self.rng.choice(("", HOSTS[0], HOSTS[0]))
        framework.settings = structs.replace(
            framework.settings, slots=self.slots, minimum=0, slots_max=None, idle_timeout_ms=15_000
        )
        return framework

    def _job(self) -> Job:
        job, kind = next(iter(self.jobs.values())), self.host_fault.kind
        graph = graph_pb.JobGraph(format_version=1, job_id=job.id, name="relocated")
        for index, operator_kind in enumerate(("SourceSpec", "MapSpec")):
            operator = graph_pb.OperatorDescriptor(
                id=f"{index:032x}", kind=operator_kind, parent=-1
            )
            graph.vertices.add(
                id=f"{index + 101:032x}",
                name=f"vertex{index}",
                operators=[operator],
                parallelism=self.slots * self.width,
                max_parallelism=128,
                slot_sharing_group="default",
                is_source=index == 0,
            )
        source, target = (vertex.id for vertex in graph.vertices)
        graph.edges.add(source=source, target=target, partitioner=graph_pb.HASH)
        checkpoints = None
        if kind == "checkpoints":
            checkpoints = random_checkpoints(self.rng, graph)
            schedule = type(checkpoints.schedule)(interval_ms=6_000, timeout_ms=10_000)
            checkpoints = structs.replace(checkpoints, schedule=schedule, savepoint="")
        return replace(
            job,
            graph=graph,
            endless=True,
            failure_rate=0.0,
            submit_ms=1_001,
            cancel_ms=CANCEL_MS if self.can_escape else GIVE_UP_MS,
            strategy_name="fixed",
            restarts_max=3 if self.rng.random() < 0.5 else 1_000,
            checkpoints=checkpoints,
            desired_state=[],
        )

    def faulty(self) -> bool:
        return False

    def come_by_itself(self) -> None:
        """Start no further TaskManagers."""

    def peer_delay_ms(self) -> int:
        # The JobManager cannot tell a broken connection from its consequences on other connections
        # if their reports overtake it. With all other faults, it must find the root cause.
        return super().peer_delay_ms() + (250 if self.host_fault.kind == "partition" else 0)

    # ---------------------------------------------------------------------------------- properties

    def see(self, command: cp.Command) -> None:
        super().see(command)
        fault = self.host_fault
        match command:
            case HostExcluded(_, exclusion):
                host = exclusion.host
                require(fault.affects(fault.kind, host), f"the healthy host {host} was excluded")
                is_pair = fault.kind == "partition"
                require(is_pair or not exclusion.peer, "a working connection was blamed")
                is_counted = self.framework is None or not self.framework.has_affinity
                require(
                    len(self.excluded[self.job.id]) < len(self.hosts) or not is_counted,
                    "all hosts are excluded",
                )
            case jm.StatusChanged(status=JobStatus.RESTARTING):
                self.restarts_ms.append(self.now)
            case jm.StatusChanged(status=JobStatus.RUNNING) if fault.kind not in ("slots", "crash"):
                waits = self.restarts_ms and self.plane.resources.pending_slots(self.job.id)
                require(not waits, "the job gave up slots without having replacements")
            case working.RequestWorker(is_spare=True):
                assert self.framework is not None
                is_futile = len(self.hosts) == 1 and not self.framework.has_affinity
                require(not is_futile, "a spare was requested although there is only one node")

    def post(self, event: cp.Event) -> None:
        super().post(event)
        if self._handling:
            return  # the event is only queued
        master = self.plane.dispatcher.job(self.job.id)
        if master and master.status is JobStatus.RESTARTING and master.executions.all_terminal():
            is_last = len(self.restarts_ms) == self.job.restarts_max
            is_late = self.now > self.restarts_ms[-1] + FIXED_DELAY_MS
            has_hope = self.framework is not None and (
                len(self.hosts) > 1 or self.framework.has_affinity
            )
            require(not is_late or (is_last and has_hope), "the restart was delayed")

    def _check_still_trying(self) -> None:
        status = self.properties.statuses[self.job.id][-1]
        if self.job.restarts_max != 3:
            require(not status.is_terminal_state(), f"the job is {status.name}")
        elif status is JobStatus.RESTARTING and len(self.hosts) == 1:
            require(self.now - self.restarts_ms[-1] < 10_000, "the job waits in vain")

    def _check_moved(self) -> None:
        last_ms = max(self.restarts_ms, default=0)
        running = [task for task in self.tasks.values() if task.state == pb.RUNNING]
        require(len(running) == 2 * self.slots * self.width, "the job is not running")
        require(last_ms < MOVED_MS, "the job still fails although it could have moved")
        is_due = self.now > last_ms + EXCLUSIONS.timeout_ms + 10_000
        require(not (is_due and self.excluded.get(self.job.id)), "an exclusion did not expire")
        if self.framework is not None and last_ms < 10_000:
            idle = [m.name for m in self.managers if m.alive and not m.slots]
            require(not idle, f"TaskManagers remain although the job has settled: {idle}")
