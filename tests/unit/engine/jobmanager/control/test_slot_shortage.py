"""Tests of jobs that lack slots, with the real control plane on virtual time."""

from __future__ import annotations

import pytest
from fake_cluster import CHECKPOINTS, FakeCluster, line_of

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.checkpoint.messages import Savepoint
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster import job_messages as jm
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import FixedDelay
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.jobmanager.resourcemanager import workers as working
from flowyarn_engine.jobmanager.resourcemanager.workers import WorkerSettings
from flowyarn_engine.rest import job_responses
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey

TIMEOUT_MS = 300_000
DELAY_MS = 60_000
HOUR_MS = 3_600_000


class RecordingPlane(cp.ControlPlane):
    """A control plane that records its commands and the due times of its timers."""

    def __init__(self, attempts: int, workers: WorkerSettings | None) -> None:
        settings = cp.Settings(slot_request_timeout_ms=TIMEOUT_MS, workers=workers)
        super().__init__(
            settings, "e", lambda _: FixedDelay(attempts, DELAY_MS), lambda _: CHECKPOINTS
        )
        self.commands: list[cp.Command] = []
        self.timers: dict[TimerKey, int] = {}

    def handle(self, event: cp.Event) -> list[cp.Command]:
        commands = super().handle(event)
        self.commands += commands
        for command in commands:
            if isinstance(command, StartTimer) and command.key[0] != "checkpoint":
                self.timers[command.key] = self._at_ms + command.delay_ms
            elif isinstance(command, StopTimer):
                self.timers.pop(command.key, None)
        return commands


class Cluster(FakeCluster):
    """A cluster whose TaskManagers join and leave, and whose timers fire on virtual time."""

    plane: RecordingPlane

    def __init__(
        self, *slots: int, attempts: int = 1000, workers: WorkerSettings | None = None
    ) -> None:
        super().__init__(0, 0)
        self.plane = RecordingPlane(attempts, workers)
        self._joined = 0
        for count in slots:
            self.join(count)

    @property
    def now_ms(self) -> int:
        return self._now_ms

    def post(self, event: cp.Event) -> None:
        self._post(event)
        self.settle()

    def join(self, slots: int, resource_id: str = "") -> None:
        self._joined += 1
        name = resource_id or f"tm{self._joined}"
        info = pb.TaskManagerInfo(resource_id=name, host=name, slots=slots)
        self._say(self._joined, pb.ToJobManager(register=pb.Register(info=info)))
        self.settle()

    def lose(self, number: int) -> None:
        self.post(cp.ConnectionEnded(number, "killed", self._now_ms))

    def run(self, parallelism: int, partitioner: str = "HASH", job_id: str = "1" * 32) -> JobMaster:
        master = self.submit(line_of(2, parallelism, partitioner, job_id))
        self.settle()
        return master

    def advance(self, duration_ms: int) -> None:
        end_ms, timers = self._now_ms + duration_ms, self.plane.timers
        while timers and min(timers.values()) <= end_ms:
            key = min(timers, key=timers.__getitem__)
            self._now_ms = timers.pop(key)
            self.post(cp.TimerFired(key, self._now_ms))
        self._now_ms = end_ms


def runs(master: JobMaster) -> bool:
    return master.status is JobStatus.RUNNING and master.executions.all_in(ExecutionState.RUNNING)


def timeouts(master: JobMaster) -> int:
    return sum(entry.failure.error_class == "NoResourceError" for entry in master.failures.history)


@pytest.mark.parametrize("partitioner", ["HASH", "FORWARD"])
@pytest.mark.parametrize("status", [JobStatus.RUNNING, JobStatus.RESTARTING])
def test_job_that_has_run_resumes_as_soon_as_slots_arrive(
    partitioner: str, status: JobStatus
) -> None:
    cluster = Cluster(1, 1)
    master = cluster.run(2, partitioner)
    cluster.lose(2)
    cluster.advance(HOUR_MS + (1 if status is JobStatus.RESTARTING else DELAY_MS + 1))
    assert (master.status, timeouts(master)) == (status, HOUR_MS // (TIMEOUT_MS + DELAY_MS))
    cluster.join(1)
    assert runs(master)
    restarts = master.restarts
    cluster.advance(HOUR_MS)
    assert runs(master) and master.restarts == restarts


def test_slot_timeout_does_not_restart_other_failover_regions() -> None:
    cluster = Cluster(1, 1)
    master = cluster.run(2, "FORWARD")
    cluster.lose(2)
    cluster.advance(HOUR_MS)
    unaffected = next(master.executions.subtasks()).current
    assert (unaffected.state, unaffected.attempt.attempt_number) == (ExecutionState.RUNNING, 0)


def test_slot_timeout_during_the_restart_delay_does_not_end_the_job() -> None:
    cluster = Cluster(1, 1)
    master = cluster.run(2)
    cluster.lose(2)
    cluster.advance(DELAY_MS + TIMEOUT_MS - 1)
    cluster.lose(1)
    cluster.advance(HOUR_MS)
    assert timeouts(master) > 1
    cluster.join(2)
    cluster.advance(DELAY_MS)
    assert runs(master)


def test_slot_timeouts_use_up_the_attempts_of_the_restart_strategy() -> None:
    cluster = Cluster(1, attempts=3)
    master = cluster.run(1)
    cluster.lose(1)
    cluster.advance(HOUR_MS)
    assert (master.status, master.restarts, timeouts(master)) == (JobStatus.FAILED, 3, 3)


def test_first_submission_fails_without_a_restart() -> None:
    cluster = Cluster(1)
    master = cluster.run(2)
    cluster.advance(TIMEOUT_MS)
    assert (master.status, master.restarts) == (JobStatus.FAILED, 0)
    assert cp.FirstDeployed(master.job_id) not in cluster.plane.commands


def test_batch_job_fails_after_a_slot_timeout() -> None:
    cluster, graph = Cluster(1), line_of(1, 1)
    graph.batch = True
    master = cluster.submit(graph)
    cluster.settle()
    cluster.lose(1)
    cluster.advance(HOUR_MS)
    assert (master.status, timeouts(master)) == (JobStatus.FAILED, 1)


def test_first_deployment_is_reported_once() -> None:
    cluster = Cluster(1)
    master = cluster.run(1)
    cluster.fail(master, next(master.executions.subtasks()).current.attempt)
    assert cluster.plane.commands.count(cp.FirstDeployed(master.job_id)) == 1


@pytest.mark.parametrize("has_run", [True, False])
def test_recovered_job_keeps_waiting_only_if_it_has_run(has_run: bool) -> None:
    cluster, graph = Cluster(), line_of(1, 1)
    cluster.post(cp.SubmitJob(graph, cluster.now_ms, jm.Recovered(1, has_run=has_run)))
    cluster.advance(HOUR_MS)
    cluster.join(1)
    assert runs(cluster.plane.dispatcher.master(graph.job_id)) == has_run


def test_jobs_that_hold_each_others_slots_do_not_wait_indefinitely() -> None:
    cluster = Cluster(2, 2, 2)
    masters = [cluster.run(3, job_id=digit * 32) for digit in "12"]
    cluster.lose(2)
    cluster.advance(DELAY_MS + TIMEOUT_MS)
    for command in list(cluster.plane.commands):
        if isinstance(command, cp.Send) and command.message.HasField("free_slot"):
            lost = pb.SlotLost(allocation_id=command.message.free_slot.allocation_id, expected=True)
            message = pb.ToJobManager(epoch="e", slot_lost=lost)
            cluster.post(cp.Received(command.connection, message, cluster.now_ms))
    assert sorted(map(runs, masters)) == [False, True]
    cluster.advance(HOUR_MS)
    cluster.join(2)
    assert all(map(runs, masters))


def test_rescaling_of_a_waiting_job_is_answered_after_a_slot_timeout() -> None:
    cluster = Cluster(1, 1, 1)
    master = cluster.run(3)
    cluster.lose(2)
    cluster.lose(3)
    cluster.advance(DELAY_MS)
    for parallelism, answer in ((2, "not enough slots"), (1, "")):
        request = Savepoint(str(parallelism), "", stop=True, parallelism=parallelism)
        cluster.post(cp.RequestSavepoint(master.job_id, request, cluster.now_ms))
        cluster.advance(TIMEOUT_MS + DELAY_MS)
        *_, last = (c for c in cluster.plane.commands if isinstance(c, jm.SavepointAnswered))
        assert last.response.savepoint is request
        assert last.response.failure.partition(":")[0] == answer
    assert runs(master)


def requested(cluster: Cluster) -> list[str]:
    return [c.worker_id for c in cluster.plane.commands if isinstance(c, working.RequestWorker)]


def released(cluster: Cluster) -> list[str]:
    return [c.worker_id for c in cluster.plane.commands if isinstance(c, working.ReleaseWorker)]


def test_preempted_job_keeps_its_container_request_and_reports_the_wait() -> None:
    cluster = Cluster(workers=WorkerSettings(slots=1))
    master = cluster.run(2)
    for worker_id in requested(cluster):
        cluster.join(1, worker_id)
    cluster.post(working.WorkerEnded("taskmanager-2", "preempted", cluster.now_ms))
    cluster.advance(DELAY_MS)
    since_ms = cluster.now_ms
    cluster.post(working.WorkersWait("queue etl is full"))
    cluster.post(working.WorkersLimited(1, "the queue has shrunk", cluster.now_ms))
    for duration_ms in (TIMEOUT_MS, HOUR_MS, DELAY_MS):
        cluster.advance(duration_ms)
        entry = job_responses.job_summary(views.job_summary(master, cluster.now_ms, cluster.plane))
        assert entry["waiting-since"] == since_ms
        assert entry["waiting"].startswith("asked for 1 slot, 0 free")
        assert entry["waiting"].endswith("queue etl is full")
    assert not any(isinstance(c, working.ReleaseWorker) for c in cluster.plane.commands)
    assert len(requested(cluster)) == 3
    cluster.join(1, "taskmanager-3")
    entry = job_responses.job_summary(views.job_summary(master, cluster.now_ms, cluster.plane))
    assert runs(master) and (entry["waiting"], entry["waiting-since"]) == ("", -1)


def test_only_a_new_job_that_exceeds_the_queue_fails_immediately() -> None:
    cluster = Cluster(workers=WorkerSettings(slots=2))
    fitting, oversized = cluster.run(4), cluster.run(5, job_id="2" * 32)
    cluster.post(working.WorkersLimited(2, "queue etl is small", cluster.now_ms))
    assert (fitting.status, oversized.status) == (JobStatus.RUNNING, JobStatus.FAILED)
    assert oversized.failures.root is not None
    assert "can never fit its queue: queue etl is small" in oversized.failures.root.failure.message


@pytest.mark.parametrize("has_job", [True, False])
def test_task_manager_that_replaces_its_connection_keeps_its_container(has_job: bool) -> None:
    settings = WorkerSettings(slots=1, idle_timeout_ms=2 * DELAY_MS)
    cluster = Cluster(workers=settings)
    master = cluster.run(1)
    (worker_id,) = requested(cluster)
    cluster.join(1, worker_id)
    if not has_job:
        cluster.post(cp.CancelJob(master.job_id, cluster.now_ms))

    cluster.join(1, worker_id)
    cluster.advance(DELAY_MS + 1)
    assert (requested(cluster), released(cluster)) == ([worker_id], [])
    assert (runs(master), master.restarts) == (has_job, int(has_job))

    cluster.advance(settings.idle_timeout_ms)
    assert released(cluster) == ([] if has_job else [worker_id])


def test_later_preemption_does_not_explain_a_replaced_connection() -> None:
    cluster = Cluster(workers=WorkerSettings(slots=1))
    master = cluster.run(1)
    (worker_id,) = requested(cluster)
    cluster.join(1, worker_id)
    cluster.join(1, worker_id)
    cluster.advance(DELAY_MS - 1)
    assert released(cluster) == [worker_id], "the TaskManager was idle during the restart delay"

    cluster.post(working.WorkerEnded(worker_id, "preempted", cluster.now_ms))
    (record,) = master.failures.history
    assert record.failure.message.endswith("it connected again")
