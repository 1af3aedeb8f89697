"""Tests of the JobManager's asyncio layer, using in-process links and a fake TaskManager."""

from __future__ import annotations

import asyncio
import gc
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
from deadline import DEADLINE_S

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError, JobNotFoundError, StateError
from flowyarn.system.clock import SystemClock
from flowyarn_engine.coordination.host import CoordinatorHost, OnEnd, OnMessage
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager import profiles
from flowyarn_engine.jobmanager.job_manager import ActiveJobs, JobManager
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.link import BlobSource, connect_in_process
from tests.unit.engine.jobmanager.graphs import graph, vertex_id

JOB = "1" * 32


class TaskManager:
    """A fake TaskManager that allocates every slot and runs tasks until the test ends them."""

    def __init__(
        self, job_manager: JobManager, slots: int = 2, name: str = "tm0", pid: int = 1
    ) -> None:
        self.link = connect_in_process(
            job_manager.connections.accept, epoch=job_manager.epoch, blobs=job_manager.blob
        )
        self.name = name
        self.job_id = JOB
        self.tasks: dict[str, pb.TaskDeployment] = {}
        self.freed: list[str] = []
        self.events: list[pb.OperatorEvent] = []
        self.shut_down = ""
        self.refused = ""
        info = pb.TaskManagerInfo(resource_id=name, host=f"host-{name}", slots=slots, pid=pid)
        self.link.send(pb.ToJobManager(register=pb.Register(info=info)))
        self.serving = asyncio.ensure_future(self.serve())

    async def serve(self) -> None:
        async for message in self.link:
            match message.WhichOneof("message"):
                case "allocate_slot":
                    allocation_id = message.allocate_slot.allocation_id
                    address = pb.DataAddress(slot_id=allocation_id, host="127.0.0.1")
                    offer = pb.SlotOffer(allocation_id=allocation_id, address=address, pid=7)
                    allocated = pb.SlotAllocated(offer=offer)
                    self.link.send(pb.ToJobManager(slot_allocated=allocated))
                case "deploy_tasks":
                    for task in message.deploy_tasks.tasks:
                        self.tasks[task.attempt.id] = task
                        self.report(task, pb.RUNNING)
                case "cancel_tasks":
                    for attempt_id in message.cancel_tasks.attempt_ids:
                        self.report(self.tasks[attempt_id], pb.CANCELED)
                case "free_slot":
                    self.freed.append(message.free_slot.allocation_id)
                    lost = pb.SlotLost(allocation_id=self.freed[-1], expected=True)
                    self.link.send(pb.ToJobManager(slot_lost=lost))
                case "for_slot" if message.for_slot.message.HasField("profile"):
                    self.answer_profile(message.for_slot)
                case "for_slot":
                    self.events.append(message.for_slot.message.operator_event)
                case "log_request":
                    request = message.log_request
                    chunk = pb.LogChunk(request_id=request.request_id, data=b"text", total=4)
                    self.link.send(pb.ToJobManager(log_chunk=chunk))
                case "refused":
                    self.refused = message.refused.reason
                case "shutdown":
                    self.shut_down = message.shutdown.reason

    def answer_profile(self, request: pb.ForSlot) -> None:
        profiled = pb.Profiled(request_id=request.message.profile.request_id)
        profiled.stacks.add(thread=request.allocation_id)
        answer = pb.ForJob(job_id=self.job_id, message=pb.FromSlot(profiled=profiled))
        self.link.send(pb.ToJobManager(for_job=answer))

    def report(
        self, task: pb.TaskDeployment, state: pb.ExecutionState, reason: pb.Failure | None = None
    ) -> None:
        metrics = pb.IoMetrics(records_in=10, records_out=5)
        task_state = pb.TaskState(
            attempt=task.attempt, state=state, failure=reason, metrics=metrics
        )
        update = pb.TaskStateUpdate(job_id=self.job_id, state=task_state)
        self.link.send(pb.ToJobManager(task_state=update))

    def task(self, name: str, index: int = 0) -> pb.TaskDeployment:
        return next(
            task
            for task in self.tasks.values()
            if task.vertex.name == name and task.attempt.subtask_index == index
        )

    def chunk(self, name: str, payload: bytes) -> None:
        event = pb.OperatorEvent(job_id=self.job_id, operator_id=vertex_id(name), payload=payload)
        self.link.send(
            pb.ToJobManager(
                for_job=pb.ForJob(job_id=self.job_id, message=pb.FromSlot(operator_event=event))
            )
        )


class Host:
    """A fake coordinator host that records the messages it receives."""

    pid = 42

    def __init__(self, start: pb.StartSlot, say: OnMessage, end: OnEnd):
        self.start = start
        self.say = say
        self.end = end
        self.messages: list[str] = []

    def send(self, message: pb.ToSlot) -> None:
        self.messages.append(message.WhichOneof("message") or "")

    def stop(self, drain: bool) -> None:
        self.messages.append("drain" if drain else "stop")


async def settle() -> None:
    """Run the event loop until pending messages and their follow-ups are processed."""
    for _ in range(20):
        await asyncio.sleep(0)


def with_job_manager(
    test: Callable[[JobManager, list[Host]], Awaitable[None]], **configuration: str
) -> None:
    async def run() -> None:
        hosts: list[Host] = []

        def factory(
            start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
        ) -> CoordinatorHost:
            hosts.append(Host(start, on_message, on_end))
            return hosts[-1]

        values = {key.replace("_", "."): value for key, value in configuration.items()}
        job_manager = JobManager(
            Configuration(values), SystemClock(), epoch="e1", coordinators=factory
        )
        job_manager.start()
        try:
            await test(job_manager, hosts)
        finally:
            await job_manager.close(grace_s=0.1)
            await settle()

    asyncio.run(run())


async def submit(job_manager: JobManager, text: str) -> None:
    await job_manager.submit(graph(text, JOB), {})
    await settle()


def test_job_runs_to_completion() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*2 -HASH-> sink*2")
        view = job_manager.job_details(JOB)
        assert view.status is JobStatus.RUNNING
        assert view.counts[ExecutionState.RUNNING] == 4
        assert view.vertices[0].subtasks[1].current.host == "host-tm0"
        assert job_manager.overview().slots_available == 0
        assert job_manager.task_managers()[0].slot_pids == (7, 7)
        for task in manager.tasks.values():
            manager.report(task, pb.FINISHED)
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.status is JobStatus.FINISHED
        assert ended.end_ms >= ended.start_ms
        assert ended.vertices[0].io.records_in == 20
        assert ended.vertices[0].complete
        await settle()
        assert len(manager.freed) == 2
        assert job_manager.overview().slots_available == 2
        assert job_manager.overview().jobs_finished == 1

    with_job_manager(test)


def test_admission_sees_the_coordinator_processes_of_unfinished_jobs() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        callbacks = []

        @asynccontextmanager
        async def admit(_: object, active_jobs: ActiveJobs) -> AsyncIterator[None]:
            callbacks.append(active_jobs)
            yield
            assert [graph.job_id for graph, _ in active_jobs()] == [JOB]

        job_manager._admit = admit
        manager, job = TaskManager(job_manager), graph("source*1 -HASH-> sink*1", JOB)
        job.vertices[0].operators[0].has_coordinator = True
        await job_manager.submit(job, {})
        await settle()
        assert callbacks[0]() == [(job, Host.pid)]
        manager.report(manager.task("sink"), pb.FAILED, pb.Failure(message="bad"))
        await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert callbacks[0]() == []

    with_job_manager(test)


def test_task_failure_includes_the_user_traceback() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*1 -HASH-> sink*1")
        reason = pb.Failure(error_class="ValueError", message="bad", traceback="line 3")
        manager.report(manager.task("sink"), pb.FAILED, reason)
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.status is JobStatus.FAILED
        assert ended.root_failure is not None
        assert ended.root_failure.failure.traceback == "line 3"
        assert ended.root_failure.task == "sink (1/1)#0"
        assert ended.root_failure.task_manager_id == "tm0"

    with_job_manager(test)


def test_job_can_be_canceled() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager)
        await submit(job_manager, "source*1 -HASH-> sink*1")
        await job_manager.cancel(JOB)
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.status is JobStatus.CANCELED
        await job_manager.cancel(JOB)

    with_job_manager(test)


def test_lost_task_manager_fails_its_jobs_and_is_named_in_the_error() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*1 -HASH-> sink*1")
        await manager.link.close()
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.root_failure is not None
        assert "TaskManager tm0 on host-tm0 was lost" in ended.root_failure.failure.message
        assert job_manager.task_managers() == []

    with_job_manager(test)


def test_job_without_enough_slots_fails_with_the_requested_and_free_slot_counts() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager, slots=1)
        await submit(job_manager, "source*3")
        waiting = job_manager.job_details(JOB).waiting
        assert (
            "asked for 3 slots, 1 free" in waiting and "flow cluster taskmanager start" in waiting
        )
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.root_failure is not None
        assert "asked for 3 slots, 1 free" in ended.root_failure.failure.message

    with_job_manager(test, slot_request_timeout="500 ms")


def test_job_can_override_the_slot_request_timeout() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        job = graph("source*3")
        job.configuration["slot.request.timeout"] = "20 ms"
        await job_manager.submit(job, {})
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.root_failure is not None
        assert "waited 0.02 s" in ended.root_failure.failure.detail

    with_job_manager(test)


def test_results_are_buffered_until_the_client_acknowledges_them() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*1 -HASH-> collect*1")
        operator = vertex_id("collect")
        assert await job_manager.results.collect(JOB, operator, 0) == ([], 0, False)
        waiting = asyncio.ensure_future(job_manager.results.collect(JOB, operator, 0, wait_s=5))
        await settle()
        manager.chunk("collect", b"a")
        assert await waiting == ([b"a"], 1, False)
        manager.chunk("collect", b"b")
        await settle()
        assert await job_manager.results.collect(JOB, operator, 1) == ([b"b"], 2, False)
        await settle()
        assert [event.payload for event in manager.events] == [b"ack"]
        for task in manager.tasks.values():
            manager.report(task, pb.FINISHED)
        await job_manager.wait_ended(JOB)
        assert await job_manager.results.collect(JOB, operator, 2) == ([], 2, True)

    with_job_manager(test)


def test_job_finishes_only_after_its_operator_coordinators_have_ended() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*1! -HASH-> sink*1")
        [host] = hosts
        assert host.start.job.job_id == JOB
        assert host.messages == ["start_coordinators", "subtask_ready"]
        event = pb.OperatorEvent(
            job_id=JOB, operator_id=vertex_id("source"), payload=b"to the task"
        )
        host.say(pb.FromSlot(operator_event=event))
        await settle()
        assert [event.payload for event in manager.events] == [b"to the task"]
        for task in manager.tasks.values():
            manager.report(task, pb.FINISHED)
        await settle()
        assert host.messages[-1] == "drain"
        assert job_manager.job_status(JOB) is JobStatus.RUNNING
        host.end(None)
        assert job_manager.job_status(JOB) is JobStatus.FINISHED

    with_job_manager(test)


def test_coordinator_failure_fails_the_job() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager)
        await submit(job_manager, "source*1!")
        reason = pb.Failure(error_class="KeyError", message="no topic", traceback="line 1")
        failed = pb.CoordinatorFailed(operator_id=vertex_id("source"), reason=reason)
        hosts[0].say(pb.FromSlot(coordinator_failed=failed))
        ended = await asyncio.wait_for(job_manager.wait_ended(JOB), DEADLINE_S)
        assert ended.root_failure is not None
        reason.location = socket.gethostname()
        assert ended.root_failure.failure == reason
        assert hosts[0].messages[-1] == "stop"
        hosts[0].end(None)  # Has no effect: the job has ended.

    with_job_manager(test)


def test_invalid_or_duplicate_submission_is_rejected() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        with pytest.raises(ClusterError, match="no operators"):
            await job_manager.submit(graph_pb.JobGraph(format_version=1, job_id=JOB), {})
        missing = graph("source", JOB)
        missing.blobs.append("0" * 64)
        with pytest.raises(ClusterError, match="did not arrive"):
            await job_manager.submit(missing, {})
        await job_manager.submit(graph("source", JOB), {})
        with pytest.raises(ClusterError, match="already been submitted"):
            await job_manager.submit(graph("source", JOB), {})

    with_job_manager(test)


def test_unknown_job_raises_job_not_found() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        with pytest.raises(JobNotFoundError):
            await job_manager.cancel(JOB)
        with pytest.raises(JobNotFoundError):
            job_manager.job_details(JOB)
        with pytest.raises(JobNotFoundError):
            await job_manager.wait_ended(JOB)

    with_job_manager(test)


def test_profiling_samples_the_slots_of_a_job(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager, slots=3)
        await submit(job_manager, "source*1 -HASH-> sink*2@other")
        answers = await job_manager.profiles.take(JOB, 1000)
        assert len({answer.stacks[0].thread for answer in answers}) == 3, "every slot responded"
        assert len(await job_manager.profiles.take(JOB, 1000, vertex_id("source"))) == 1
        with pytest.raises(StateError, match="job .* has no running tasks"):
            await job_manager.profiles.take(JOB, 1000, "another")
        monkeypatch.setattr(profiles, "LATE_S", 0.0)
        monkeypatch.setattr(manager, "answer_profile", lambda request: None)
        with pytest.raises(ClusterError, match="no slot .* responded"):
            await job_manager.profiles.take(JOB, 1)

    with_job_manager(test)


def test_task_manager_logs_can_be_fetched() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager)
        await settle()
        chunk = await job_manager.connections.log("tm0", "taskmanager.log")
        assert chunk.data == b"text"
        with pytest.raises(ClusterError, match="no TaskManager tm9"):
            await job_manager.connections.log("tm9")

    with_job_manager(test)


def test_task_manager_exceeding_the_slot_limit_is_rejected() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager, slots=2)
        too_many = TaskManager(job_manager, slots=2, name="tm1")
        await asyncio.wait_for(too_many.serving, DEADLINE_S)
        assert "limited to 3 slots" in too_many.refused
        assert [view.id for view in job_manager.task_managers()] == ["tm0"]

    with_job_manager(test, **{"slotmanager_number-of-slots_max": "3"})


def test_task_manager_with_duplicate_id_is_rejected_unless_it_reconnects() -> None:
    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        TaskManager(job_manager, pid=1)
        twin = TaskManager(job_manager, pid=2)
        await asyncio.wait_for(twin.serving, DEADLINE_S)
        assert "is already registered (process 1 on host-tm0)" in twin.refused
        reconnected = TaskManager(job_manager, pid=1)  # The first process reconnects.
        await settle()
        assert reconnected.refused == ""
        assert len(job_manager.task_managers()) == 1

    with_job_manager(test)


def test_close_suspends_jobs_and_shuts_down_task_managers() -> None:
    async def run() -> None:
        job_manager = JobManager(Configuration(), SystemClock(), epoch="e1")
        job_manager.start()
        manager = TaskManager(job_manager)
        await submit(job_manager, "source*1")
        await job_manager.close("enough")
        await asyncio.wait_for(manager.serving, DEADLINE_S)
        assert manager.shut_down == "enough"
        assert job_manager.job_status(JOB) is JobStatus.SUSPENDED

    asyncio.run(run())


@pytest.mark.slow
def test_evicted_jobs_do_not_leak_objects() -> None:
    """A session cluster runs thousands of jobs."""

    async def test(job_manager: JobManager, hosts: list[Host]) -> None:
        manager = TaskManager(job_manager)
        waiting: list[asyncio.Future[None]] = []

        async def run_jobs(numbers: range) -> int:
            for number in numbers:
                manager.job_id = job_id = f"{number:032x}"
                await job_manager.submit(graph("source! -HASH-> collect", job_id), {})
                await settle()
                manager.chunk("collect", b"some")
                await settle()
                # A client polls for more results, times out and does not return.
                await job_manager.results.collect(job_id, vertex_id("collect"), 0)
                await job_manager.results.collect(job_id, vertex_id("collect"), 1, 0.0001)
                for task in manager.tasks.values():
                    manager.report(task, pb.FINISHED)
                await settle()
                hosts.pop().end(None)
                await job_manager.wait_ended(job_id)
                waiting.append(asyncio.ensure_future(job_manager.wait_changed(job_id)))
                while len(waiting) > 2:  # This waiter's job has been evicted.
                    await waiting.pop(0)
                for collection in (manager.tasks, manager.freed, manager.events):
                    collection.clear()  # type: ignore[attr-defined]
            gc.collect()
            modules = (str(type(instance).__module__) for instance in gc.get_objects())
            return sum(module.startswith(("flowyarn", "asyncio.locks")) for module in modules)

        before = await run_jobs(range(10))
        after = await run_jobs(range(10, 30))
        assert after - before < 10

    with_job_manager(test, **{"jobstore_max-capacity": "2"})
