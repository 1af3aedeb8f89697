"""Tests of failover regions: the subtasks that must restart with a failed subtask."""

from __future__ import annotations

import pytest

from flowyarn_engine.jobmanager.jobmaster.execution_graph import ExecutionGraph
from flowyarn_engine.jobmanager.jobmaster.failover_regions import region_of
from tests.unit.engine.jobmanager.graphs import graph


@pytest.mark.parametrize(
    ("job", "failed", "region"),
    [
        ("source*3 -FORWARD-> map*3", "map/1", "source/1 map/1"),
        ("source*4 -RESCALE-> map*2@other", "map/1", "source/2 source/3 map/1"),
        ("source*4 -RESCALE-> map*2", "map/1", None),  # source/1 shares its slot, and feeds map/0
        ("source*3 -FORWARD-> map*3@other", "map/2", "source/2 map/2"),
        ("source*2 -HASH-> map*2", "map/0", None),
        ("source*3 -FORWARD-> map*3 -REBALANCE-> sink*3", "source/0", None),
        ("source*1 -RESCALE-> map*3", "map/0", None),
    ],
)
def test_failover_region_contains_the_connected_subtasks(
    job: str, failed: str, region: str | None
) -> None:
    executions = ExecutionGraph(graph(job), "e1", 0)
    names = {
        f"{subtask.vertex.name}/{subtask.subtask_index}": subtask
        for subtask in executions.subtasks()
    }
    restarted = region_of(executions, [names[failed]])
    if region is None:
        assert restarted is None
    else:
        assert restarted is not None
        assert {name for name, attempt_id in names.items() if attempt_id in restarted} == set(
            region.split()
        )
