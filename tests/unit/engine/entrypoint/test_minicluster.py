from __future__ import annotations

import pytest

from flowyarn_engine.entrypoint.minicluster import slots_needed
from flowyarn_engine.graph.job_graph_pb2 import JobGraph, JobVertex


@pytest.mark.parametrize(
    ("vertices", "slots"),
    [
        ([("default", 1), ("default", 1)], 1),
        ([("default", 2), ("default", 4), ("default", 1)], 4),
        ([("default", 2), ("heavy", 3)], 5),
        ([], 1),
    ],
)
def test_slot_sharing_group_needs_slots_for_highest_parallelism(
    vertices: list[tuple[str, int]], slots: int
) -> None:
    graph = JobGraph(
        vertices=[JobVertex(slot_sharing_group=group, parallelism=p) for group, p in vertices]
    )
    assert slots_needed(graph) == slots
