from __future__ import annotations

import pytest

from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph, ExecutionVertex
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.rpc import control_pb2 as pb
from tests.unit.engine.jobmanager.graphs import graph, vertex_id

RUNNING, FINISHED, FAILED = (
    ExecutionState.RUNNING,
    ExecutionState.FINISHED,
    ExecutionState.FAILED,
)


def deployed(text: str = "source*2 -HASH-> sink*2") -> ExecutionGraph:
    executions = ExecutionGraph(graph(text), "e1", 0, prior_attempts_max=2)
    for subtask in executions.subtasks():
        subtask.current.enter(ExecutionState.SCHEDULED, 1)
        executions.place(subtask, f"slot{subtask.subtask_index}", "tm", "host", 2)
    return executions


def first(executions: ExecutionGraph) -> ExecutionVertex:
    return next(executions.subtasks())


def test_attempt_ids_are_unique_across_leaders() -> None:
    ids = {
        subtask.current.attempt.id
        for epoch in ("e1", "e2")
        for subtask in ExecutionGraph(graph("source*3"), epoch, 0).subtasks()
    }
    assert len(ids) == 6
    assert all(len(attempt_id) == 32 for attempt_id in ids)


def test_reports_from_prior_attempts_are_ignored() -> None:
    executions = deployed()
    subtask = first(executions)
    old = subtask.current.attempt.id
    assert executions.report(old, FAILED, pb.Failure(message="bad"), 3) is not None
    executions.reset([subtask], subtask.current.attempt.attempt_number + 1, 4)
    assert subtask.current.attempt.attempt_number == 1
    assert executions.report(old, RUNNING, None, 5) is None
    assert subtask.prior[0].failure == pb.Failure(message="bad")


def test_stale_state_report_is_ignored() -> None:
    executions = deployed()
    attempt = first(executions).current.attempt.id
    assert executions.report(attempt, FINISHED, None, 3) is not None
    assert executions.report(attempt, RUNNING, None, 4) is None
    assert first(executions).current.state is FINISHED


@pytest.mark.parametrize("state", [FINISHED, FAILED, ExecutionState.CANCELED])
def test_canceling_task_ends_as_canceled_for_any_terminal_report(state: ExecutionState) -> None:
    executions = deployed()
    subtask = first(executions)
    assert executions.cancel([subtask], 3) == [subtask]
    assert executions.cancel([subtask], 4) == []
    report = executions.report(subtask.current.attempt.id, state, None, 5)
    assert report is not None
    assert report.state is ExecutionState.CANCELED


def test_lost_slot_fails_only_its_unfinished_subtasks() -> None:
    executions = deployed()
    executions.report(first(executions).current.attempt.id, FINISHED, None, 3)
    failed = executions.handle_slot_loss("slot0", pb.Failure(message="killed"), 4)
    assert [(s.vertex.name, s.subtask_index) for s in failed] == [("sink", 0)]


def test_prior_attempt_history_is_bounded() -> None:
    executions = deployed("source")
    subtask = first(executions)
    for _ in range(5):
        executions.cancel([subtask], 3)
        if not subtask.current.state.terminal:
            executions.report(subtask.current.attempt.id, FINISHED, None, 3)
        executions.reset([subtask], subtask.current.attempt.attempt_number + 1, 4)
    assert [prior.attempt.attempt_number for prior in subtask.prior] == [3, 4]


def test_new_attempt_tracks_whether_any_earlier_attempt_reached_the_running_state() -> None:
    executions = deployed("source")
    subtask = first(executions)
    executions.report(subtask.current.attempt.id, FAILED, None, 3)
    executions.reset([subtask], subtask.current.attempt.attempt_number + 1, 4)
    assert not subtask.current.attempt.has_run, "the task failed while opening"
    subtask.current.enter(ExecutionState.SCHEDULED, 5)
    subtask.current.enter(ExecutionState.DEPLOYING, 5)
    executions.cancel([subtask], 5)
    for state in (RUNNING, ExecutionState.CANCELED):  # RUNNING races with the cancellation.
        executions.report(subtask.current.attempt.id, state, None, 6)
    for number in (2, 3):
        executions.reset([subtask], number, 7)
        assert subtask.current.attempt.has_run
        executions.cancel([subtask], 8)


def test_vertex_state_aggregates_subtask_states() -> None:
    executions = deployed()
    vertex = executions.vertices[vertex_id("source")]
    assert vertex.state() is ExecutionState.DEPLOYING
    executions.report(vertex.subtasks[0].current.attempt.id, RUNNING, None, 3)
    assert vertex.state() is RUNNING
    executions.report(vertex.subtasks[0].current.attempt.id, FINISHED, None, 3)
    executions.report(vertex.subtasks[1].current.attempt.id, FINISHED, None, 3)
    assert vertex.state() is FINISHED


def test_metrics_of_unknown_attempts_are_ignored() -> None:
    executions = deployed("source")
    current = first(executions).current
    metrics = pb.TaskMetrics(attempt_id=current.attempt.id, io=pb.IoMetrics(records_in=5))
    executions.record_metrics(metrics)
    executions.record_metrics(pb.TaskMetrics(attempt_id="dead", io=pb.IoMetrics(records_in=9)))
    assert current.metrics.records_in == 5
