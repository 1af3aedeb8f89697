from __future__ import annotations

import sys
from typing import Any

from flowyarn.common.job_status import JobStatus
from flowyarn_engine.checkpoint.history import Restored
from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import NoRestart
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.rest import job_responses
from flowyarn_engine.rpc import control_pb2 as pb
from tests.unit.engine.checkpoint.watched import WatchedJob
from tests.unit.engine.jobmanager.graphs import graph
from tests.unit.engine.jobmanager.jobmaster.test_job_master import JobDriver

JOB = "1" * 32


def running() -> cp.ControlPlane:
    """Return a control plane with one task, deployed at 30 ms and running since 40 ms."""
    plane = cp.ControlPlane(cp.Settings(), "e1", lambda graph: NoRestart())
    plane.handle(cp.SubmitJob(graph("source*1", JOB), 10))

    def deliver(at_ms: int, message: pb.ToJobManager) -> list[cp.Command]:
        message.epoch = "e1"
        return plane.handle(cp.Received(1, message, at_ms))

    info = pb.TaskManagerInfo(resource_id="tm0", host="host0", slots=1)
    sent = deliver(20, pb.ToJobManager(register=pb.Register(info=info)))
    allocate = next(
        command.message.allocate_slot
        for command in sent
        if isinstance(command, cp.Send) and command.message.HasField("allocate_slot")
    )
    offer = pb.SlotOffer(
        allocation_id=allocate.allocation_id, address=pb.DataAddress(host="127.0.0.1")
    )
    *_, deploy = deliver(30, pb.ToJobManager(slot_allocated=pb.SlotAllocated(offer=offer)))
    assert isinstance(deploy, cp.Send)
    attempt = deploy.message.deploy_tasks.tasks[0].attempt
    state = pb.TaskState(attempt=attempt, state=pb.RUNNING)
    deliver(40, pb.ToJobManager(task_state=pb.TaskStateUpdate(job_id=JOB, state=state)))
    io = pb.IoMetrics(records_out=7, input_watermark=-(2**63))
    metrics = pb.TaskMetrics(attempt_id=attempt.id, io=io, values={"source.lag": 1.5})
    beat = pb.TaskManagerHeartbeat(resident_bytes=99, tasks=[metrics])
    deliver(50, pb.ToJobManager(heartbeat=beat))
    return plane


def test_job_view_has_timestamps_and_metrics() -> None:
    plane = running()
    master = plane.dispatcher.job(JOB)
    assert master is not None
    view = views.job_view(plane, master, now_ms=100)
    assert view.status is JobStatus.RUNNING
    assert (view.start_ms, view.end_ms, view.duration_ms) == (10, -1, 90)
    assert view.timestamps[JobStatus.RUNNING] == 10
    assert view.timestamps[JobStatus.FAILED] == 0
    assert view.last_modification_ms == 40
    current = view.vertices[0].subtasks[0].current
    assert current.start_ms == 30
    assert current.host == "host0"
    assert current.status_durations == {
        ExecutionState.CREATED: 0,
        ExecutionState.SCHEDULED: 20,
        ExecutionState.DEPLOYING: 10,
        ExecutionState.RUNNING: 60,
    }
    assert current.io.records_out == 7
    assert current.metrics == {"source.lag": 1.5}
    assert current.input_watermark is None
    assert not current.complete
    [vertex] = job_responses.job_details(view)["vertices"]
    assert vertex["metrics"]["write-records"] == 7
    assert vertex["metrics"]["write-records-complete"], "Flink's web UI requires this flag"


def _calls_to_list_a_job(parallelism: int) -> int:
    plane = cp.ControlPlane(cp.Settings(), "e1", lambda graph: NoRestart())
    plane.handle(cp.SubmitJob(graph(f"source*{parallelism}", JOB), 10))
    master = plane.dispatcher.job(JOB)
    assert master is not None
    calls = 0

    def count(frame: Any, event: str, argument: Any) -> None:
        nonlocal calls
        calls += event == "call"

    sys.setprofile(count)
    try:
        summary = views.job_summary(master, now_ms=100)
    finally:
        sys.setprofile(None)
    assert summary.counts[ExecutionState.SCHEDULED] == parallelism
    return calls


def test_job_summary_cost_is_independent_of_parallelism() -> None:
    """Each web UI request summarizes every job, on the event loop that handles heartbeats."""
    assert _calls_to_list_a_job(100) == _calls_to_list_a_job(1)


def test_task_manager_view_reports_total_and_free_slots() -> None:
    [view] = views.task_manager_views(running())
    assert (view.slots, view.free_slots, view.jobs) == (1, 0, (JOB,))
    assert view.resident_bytes == 99
    assert view.last_heartbeat_ms == 50


def test_failed_job_view_has_the_root_cause() -> None:
    plane = running()
    plane.handle(cp.ConnectionEnded(1, "broken", 60))
    master = plane.dispatcher.job(JOB)
    assert master is not None
    view = views.job_view(plane, master, now_ms=100)
    assert view.status is JobStatus.FAILED
    assert (view.end_ms, view.duration_ms) == (60, 50)
    assert view.root_failure is not None
    assert view.root_failure.task == "source (1/1)#0"
    assert view.root_failure.failure.error_class == "TaskManagerLost"
    assert views.cluster_view(plane).jobs_failed == 1


def test_job_summary_includes_the_latest_checkpoint() -> None:
    plane, watched = running(), WatchedJob()
    watched.checkpoint(1, at_ms=1000)
    master: Any = plane.dispatcher.job(JOB)
    master.checkpoints = watched.checkpoints()
    summary = views.job_summary(master, now_ms=2000)
    assert summary.checkpoints is not None
    assert summary.checkpoints.schedule.interval_ms == 1000
    assert job_responses.job_summary(summary)["checkpoint"] == {"id": 1, "timestamp": 1300}
    record = summary.checkpoints.history.checkpoints[0]
    assert summary.checkpoints.path(record) == "/checkpoints/job/chk-1"


def test_restart_view_has_the_restored_checkpoint() -> None:
    """The checkpoint is shown only after redeployment, because it can change until then."""
    job, restores = JobDriver(), []
    for line in ("job source*1 restarts 3", "start", "slot 1 tm0"):
        job.run(line)

    def restored_ids() -> list[int | None]:
        assert job.master is not None
        return [restart.checkpoint_id for restart in views.last_restarts(job.master, restores)]

    for attempt, restored in enumerate((None, 7, 8)):
        job.run(f"source/0#{attempt} FAILED ValueError: bad")
        assert restored_ids()[-1] is None
        job.run("due")
        if restored:
            restores.append(Restored(restored, job.now, "/chk", False))
        assert restored_ids()[-1] is None
        job.run("slot 1 tm0")
    assert restored_ids() == [0, 7, 8]
