"""Tests that the JobManager's work grows linearly with job size, not quadratically."""

from __future__ import annotations

import pytest
from fake_cluster import FakeCluster, line_of
from steps import steps

from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState

SLOTS, TIMES = 20, 5


def costs(slots: int, partitioner: str) -> dict[str, int]:
    """Measure steps and bytes sent for a three-vertex job, from submission through restart."""
    cluster = FakeCluster(task_managers=slots // 4, slots=4)
    graph = line_of(3, slots, partitioner)
    cost = {"submission": steps(lambda: cluster.submit(graph))}
    master = cluster.plane.dispatcher.job(graph.job_id)
    assert master is not None
    cost["deployment"] = steps(cluster.settle)
    cost["tasks' messages"] = cluster.bytes_sent
    cost["checkpoint"] = steps(lambda: cluster.take_checkpoint(master))
    failing = next(master.executions.subtasks()).current.attempt
    cost["restart"] = steps(lambda: cluster.fail(master, failing))
    assert master.checkpoints is not None
    assert (master.checkpoints.history.completed, master.restarts) == (1, 1)
    assert master.executions.all_in(ExecutionState.RUNNING)
    return cost


@pytest.mark.parametrize("partitioner", ["HASH", "FORWARD"])
def test_job_manager_work_grows_linearly_with_job_parallelism(partitioner: str) -> None:
    small, large = costs(SLOTS, partitioner), costs(SLOTS * TIMES, partitioner)
    growth = {measure: large[measure] / small[measure] for measure in small}
    assert max(growth.values()) < 1.5 * TIMES, growth
