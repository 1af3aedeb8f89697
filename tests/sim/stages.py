"""A simulation of batch jobs that run in stages, with shuffle files and a commit at the end.

A shuffle file is named after the attempt that wrote it, and a committable is its attempt's ID.
"""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from random import Random
from typing import Any

import msgspec

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.checkpoint_settings import (
    DefaultStorage,
    checkpoint_settings,
    committing_sinks,
)
from flowyarn_engine.jobmanager.jobmaster.stage_parallelism import AutoParallelism
from flowyarn_engine.jobmanager.jobmaster.stage_settings import StageSettings, plan_stages
from flowyarn_engine.jobmanager.jobmaster.storage_messages import CloseStorage
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerEnded
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.timers import Timers
from tests.sim.coordinators import Coordinators
from tests.sim.framework import Framework
from tests.sim.properties import require
from tests.sim.simulation import END_MS, EXCLUSIONS, HEAL_MS, SETTINGS, World
from tests.sim.storage import Storage
from tests.sim.task_manager import EPOCH
from tests.sim.workload import SINK_KIND, Job, random_graph

IDLE_TIMEOUT_MS = 2_000
#: Tasks run one after another, so the jobs need much longer than pipelined jobs.
STAGED_END_MS = 4 * END_MS
_STORAGE = DefaultStorage("/shared", shared=True)

#: A subtask, as its vertex ID and its index.
Subtask = tuple[str, int]


class _Unchecked:
    """Replaces the checkers of pipelined jobs, and ignores every call."""

    def __getattr__(self, name: str) -> _Unchecked:
        return self

    def __call__(self, *arguments: object) -> None:
        pass


def _job(rng: Random, number: int, *, is_calm: bool) -> Job:
    graph = random_graph(rng, f"{number + 1:032x}")
    graph.batch, graph.auto_parallelism = True, rng.random() < 0.5
    for vertex in graph.vertices:
        vertex.parallelism_set, vertex.input_bytes = rng.random() < 0.3, rng.randrange(50 << 20)
        operator = vertex.operators[0]
        operator.kind = "SourceSpec" if vertex.is_source else SINK_KIND
    for edge in graph.edges:
        if edge.partitioner == graph_pb.REBALANCE:
            edge.partitioner = rng.choice((edge.partitioner, graph_pb.BROADCAST, graph_pb.GLOBAL))
    plan_stages(Configuration(), graph, _STORAGE, is_embedded=False)
    submit_ms = rng.randrange(HEAL_MS // 2)
    is_canceled = not is_calm and rng.random() < 0.15
    return Job(
        id=graph.job_id,
        graph=graph,
        endless=False,
        failure_rate=0 if is_calm else rng.choice((0, 0, 0.2)),
        submit_ms=submit_ms,
        cancel_ms=submit_ms + rng.randrange(HEAL_MS) if is_canceled else None,
        strategy_name=rng.choice(("none", "none", "fixed", "exponential")),
        restarts_max=2,
        checkpoints=checkpoint_settings(Configuration(), graph, _STORAGE),
        desired_state=[],
    )


class _StagedCoordinators(Coordinators):
    """Coordinators that retain the results of each sink subtask until the final checkpoint."""

    world: StagedWorld

    def __init__(self, world: StagedWorld, job_id: str, start: pb.StartCoordinators) -> None:
        self._sinks = committing_sinks(world.jobs[job_id].graph)
        self._sent: dict[str, dict[int, bytes]] = {
            spec.operator_id: {} for spec in start.coordinators
        }
        super().__init__(world, job_id, start)

    def handle_message(self, message: pb.ToSlot) -> None:
        event, failed = message.operator_event, message.subtask_failed
        if event.operator_id in self._sinks:
            self._sent[event.operator_id][event.subtask_index] = event.payload
        elif failed.operator_id in self._sinks:
            self._sent[failed.operator_id].pop(failed.subtask_index, None)
        for operator in message.commit.operators:
            operator.committables.extend(self._sent[operator.operator_id].values())
        super().handle_message(message)

    def _started(self) -> None:
        self._say(pb.FromSlot(coordinators_ready=pb.CoordinatorsReady(outlive=True)))

    def _cut(self, checkpoint_id: int, operator_id: str) -> None:
        state = b" ".join(self._sent[operator_id].values())
        snapshot = pb.CoordinatorSnapshot(
            checkpoint_id=checkpoint_id, operator_id=operator_id, state=state
        )
        self._say(pb.FromSlot(coordinator_snapshot=snapshot))

    def _committed(self, operator_id: str, result: bytes) -> None:
        self.world.committed[self.job_id].add(result.decode())

    def _die(self) -> None:
        if not self.world.only_preempts:
            super()._die()


class StagedWorld(World):
    """A `World` whose jobs run in stages.

    Attributes:
        only_preempts: Whether preemption is the only fault, so that every job must finish.
        directories: The shuffle directories of jobs, with the files in each edge's directory.
        committed: The attempts whose results were committed, by job.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        rng = self.rng
        self.only_preempts = rng.random() < 0.3
        jobs = [_job(rng, n, is_calm=self.only_preempts) for n in range(rng.randrange(1, 4))]
        self.jobs = {job.id: job for job in jobs}
        self._configured = {
            job.id: job.strategy_name != "none" or rng.random() < 0.3 for job in jobs
        }
        self.storages = {job.id: Storage(self, job) for job in jobs if job.checkpoints}
        unchecked: Any = _Unchecked()
        self.properties = self.placement_properties = self.checkpoint_properties = unchecked
        if self.only_preempts:
            self.framework = Framework(self)
            self.framework.calm = True
        elif self.framework is None and rng.random() < 0.5:
            self.later(rng.randrange(HEAL_MS), self.job_manager_dies)
        self.directories: dict[str, dict[str, set[str]]] = {}
        self.committed: dict[str, set[str]] = {job.id: set() for job in jobs}
        #: The attempt whose result the consumers of each producer have read, by directory.
        self._read: dict[tuple[str, int], str] = {}
        #: The subtasks of each job's current run that the JobManager knows to have finished.
        self._finished: dict[str, set[Subtask]] = {job.id: set() for job in jobs}
        self._file_actions_ms = 0
        self.plane = self.new_plane(EPOCH)

    def new_plane(self, epoch: str) -> cp.ControlPlane:
        settings = msgspec.structs.replace(SETTINGS, slot_request_timeout_ms=STAGED_END_MS // 2)
        if self.framework is not None:
            workers = self.framework.settings
            settings = msgspec.structs.replace(
                settings, workers=workers, slots_max=workers.slots_max
            )
        parallelism = AutoParallelism(maximum=4, task_bytes=1_000)
        return cp.ControlPlane(
            settings,
            epoch,
            lambda graph: self.jobs[graph.job_id].strategy(self.rng),
            lambda graph: self.jobs[graph.job_id].checkpoints,
            lambda graph: EXCLUSIONS,
            lambda graph: StageSettings(
                parallelism, IDLE_TIMEOUT_MS, self._configured[graph.job_id]
            ),
        )

    # -------------------------------------------------------------------------------------- faults

    def faulty(self) -> bool:
        return not self.only_preempts and super().faulty()

    def misfortune(self) -> None:
        if not self.only_preempts:
            super().misfortune()
        elif self.now < HEAL_MS:
            assert self.framework is not None
            self.later(self.rng.randrange(1, 3_000), self.misfortune)
            running = [c for c in self.framework.containers.values() if c.manager and not c.over]
            if running:
                container = self.rng.choice(running)
                container.over = True
                assert container.manager is not None
                container.manager.crash_connected()
                self.later(self.rng.randrange(8_000), self.report_preemption, container.worker_id)

    def report_preemption(self, worker_id: str) -> None:
        """Report an exit status, which YARN does even after the container was released."""
        self.post(WorkerEnded(worker_id, "preempted by YARN's scheduler", self.now))

    def job_manager_dies(self) -> None:
        """Replace the JobManager, unless a job has ended, which the simulation does not persist."""
        masters = list(self.plane.dispatcher.jobs())
        if any(master.status.is_terminal_state() for master in masters):
            return
        self._timers.close()
        self._timers = Timers(lambda key: self.post(cp.TimerFired(key, self.now)), self.call_later)
        for coordinators in self.coordinators.values():
            coordinators.state = "stopped"
        for job_id, storage in self.storages.items():
            self.storages[job_id], storage.alive = copy(storage), False
        self.plane = self.new_plane("3-leader")
        for connection in self.connections.values():
            connection.open_above = False
            self.later(self.rng.randrange(3_000), connection.notice_below)
        self.post(cp.Begin(self.now))
        for master in masters:
            recovered = jm.Recovered(master.restarts + 1, is_failure=True)
            self.post(cp.SubmitJob(master.graph, self.now, recovered))

    def resupply(self) -> None:
        if self.framework is None:
            self.start_standalone(1)

    # ------------------------------------------------------------------------- commands and checks

    def execute(self, command: cp.Command) -> None:
        match command:
            case jm.StartCoordinators():
                started = _StagedCoordinators(self, command.job_id, command.message)
                self.coordinators[command.job_id] = started
            case jm.OpenShuffleDirectory() | jm.RemoveShuffleFiles():
                self._file_actions_ms = max(self._file_actions_ms, self.now) + self.rng.randrange(
                    300
                )
                plane = self.plane
                self.at(self._file_actions_ms, lambda: self._use_files(command, plane))
            case jm.StatusChanged(status=JobStatus.RUNNING):
                self._finished[command.job_id].clear()
            case jm.UseStorage(action=CloseStorage(unfinished=True)):
                self.committed.pop(command.job_id)  # the retained checkpoint has the rest
            case _:
                if isinstance(command, cp.Send) and command.message.HasField("deploy_tasks"):
                    self._check_deployment(command.message.deploy_tasks.tasks)
                super().execute(command)

    def _use_files(
        self, action: jm.OpenShuffleDirectory | jm.RemoveShuffleFiles, plane: cp.ControlPlane
    ) -> None:
        if plane is not self.plane:
            return
        parent = action.directory.rpartition("/")[0]
        self.directories.pop(action.directory, None)
        self.directories.get(parent, {}).pop(action.directory, None)
        if isinstance(action, jm.OpenShuffleDirectory):
            self.directories[action.directory] = {}
            self.post(cp.ShuffleOpened(action.job_id, action.run, None, self.now))

    def write_results(self, deployment: pb.TaskDeployment) -> list[pb.ShuffleResult]:
        results = []
        for output in deployment.shuffle_outputs:
            edges = self.directories.get(output.directory.rpartition("/")[0], {})
            edges.setdefault(output.directory, set()).add(deployment.attempt.id)
            size = self.rng.randrange(1_500)
            results.append(
                pb.ShuffleResult(edge=output.edge, file=deployment.attempt.id, spills=1, bytes=size)
            )
        return results

    def post(self, event: cp.Event) -> None:
        super().post(event)
        for master in self.plane.dispatcher.jobs():
            for stage in getattr(master, "stages", ()):
                if stage.is_finished and master.status is JobStatus.RUNNING:
                    subtasks = {
                        (v, i) for v in stage.stage.vertex_ids for i in range(stage.finished)
                    }
                    self._finished[master.job_id] |= subtasks

    def _check_deployment(self, deployments: Sequence[pb.TaskDeployment]) -> None:
        for deployment in deployments:
            attempt = deployment.attempt
            (job,) = [job for job in self.jobs.values() if self._is_current(job, attempt)]
            subtask = attempt.vertex_id, attempt.subtask_index
            require(
                subtask not in self._finished[job.id], f"{subtask} of a finished stage ran again"
            )
            edges = [e for e in job.graph.edges if e.blocking and e.target == attempt.vertex_id]
            for edge, source in zip(edges, deployment.shuffle_inputs, strict=True):
                self._check_input(job, edge, attempt.subtask_index, source)
            for output in deployment.shuffle_outputs:
                parent = output.directory.rpartition("/")[0]
                require(parent in self.directories, "a task started without a shuffle directory")

    def _is_current(self, job: Job, attempt: pb.ExecutionAttempt) -> bool:
        master = self.plane.dispatcher.job(job.id)
        return master is not None and master.executions.current(attempt.id) is not None

    def _check_input(
        self, job: Job, edge: graph_pb.JobEdge, consumer: int, source: pb.ShuffleInput
    ) -> None:
        files = self.directories[job.graph.shuffle_directory].get(source.directory, set())
        producers = [self.tasks[result.file] for result in source.results]
        for producer in producers:
            require(producer.state == pb.FINISHED, f"{producer.id} is read but has not finished")
            require(producer.id in files, f"the file of {producer.id} was deleted too early")
            chosen = self._read.setdefault((source.directory, producer.subtask[2]), producer.id)
            require(chosen == producer.id, "consumers read different attempts of a producer")
        (vertex,) = [vertex for vertex in job.graph.vertices if vertex.id == edge.source]
        expected = list(range(vertex.parallelism))
        if edge.partitioner == graph_pb.FORWARD:
            expected = [consumer]
        elif edge.partitioner == graph_pb.GLOBAL and consumer:
            expected = []
        indexes = [producer.subtask[2] for producer in producers]
        require(indexes == expected or edge.partitioner == graph_pb.RESCALE, f"read {indexes}")

    def run(self) -> None:
        """Run the simulation to its end, raising `Violation` if an invariant does not hold."""
        self.end_ms = STAGED_END_MS
        super().run()
        require(not self.directories, f"shuffle files remain in {list(self.directories)}")
        for master in self.plane.dispatcher.jobs():
            job_id, status = master.job_id, master.status
            require(status.is_terminal_state(), f"job {job_id} is still {status.name}")
            require(not self.plane.resources.slots_of(job_id), f"job {job_id} still has slots")
            require(not self.plane.resources.pending_slots(job_id), f"job {job_id} asks for slots")
            if self.only_preempts:
                root = master.failures.root
                require(status is JobStatus.FINISHED, f"preemption ended a job: {root}")
            if job_id in self.committed:
                self._check_commits(self.jobs[job_id], status)

    def _check_commits(self, job: Job, status: JobStatus) -> None:
        """Check that one finished attempt of each sink subtask was committed, or none at all."""
        attempts = [self.tasks[attempt_id] for attempt_id in self.committed[job.id]]
        require(all(task.state == pb.FINISHED for task in attempts), "committed a failed attempt")
        sinks = committing_sinks(job.graph)
        parallelism = {task.subtask[1]: task.deployment.vertex.parallelism for task in attempts}
        expected = sorted(
            (job.id, vertex.id, index)
            for vertex in job.graph.vertices
            if vertex.operators[0].id in sinks
            for index in range(parallelism.get(vertex.id, 1))
        )
        actual = sorted(task.subtask for task in attempts)
        is_withheld = not actual and status is not JobStatus.FINISHED
        require(actual == expected or is_withheld, f"{status.name} job committed {actual}")
