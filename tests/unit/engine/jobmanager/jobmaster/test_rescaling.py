"""Tests of selecting the vertices whose parallelism changes when a job is rescaled."""

from __future__ import annotations

import pytest

from flowyarn.errors import StateError
from flowyarn_engine.jobmanager.jobmaster.rescaling import parallelism_for, parallelism_of, rescaled
from tests.unit.engine.jobmanager.graphs import graph


def parallelisms(text: str, *vertex_names: str, parallelism: int = 3) -> list[int]:
    """Return each vertex's parallelism after rescaling. `vertex_names` set theirs explicitly."""
    job = graph(text)
    for vertex in job.vertices:
        vertex.parallelism_set = vertex.name in vertex_names
    return list(rescaled(job, parallelism).values())


def test_rescaling_preserves_explicit_parallelism() -> None:
    assert parallelisms("source*1 -HASH-> sum*2 -HASH-> sink*2") == [3, 3, 3]
    assert parallelisms("source*1 -HASH-> sum*2 -HASH-> sink*2", "sink") == [3, 3, 2]


def test_explicit_parallelism_propagates_along_forward_edges() -> None:
    line = "source*2 -FORWARD-> map*2 -FORWARD-> filter*2 -HASH-> sum*2"
    assert parallelisms(line, "source") == [2, 2, 2, 3]
    assert parallelisms(line, "filter") == [2, 2, 2, 3]
    assert parallelisms(line, "sum") == [3, 3, 3, 2]


@pytest.mark.parametrize(
    ("vertex_names", "parallelism", "message"),
    [
        (("source", "sum"), 3, "the program sets the parallelism of all its operators"),
        ((), 2, "the job already has parallelism 2"),
        ((), 129, "source has 128 key groups, which allow at most 128 subtasks"),
    ],
)
def test_invalid_rescaling_is_rejected(
    vertex_names: tuple[str, ...], parallelism: int, message: str
) -> None:
    with pytest.raises(StateError, match=message):
        parallelisms("source*2 -HASH-> sum*2", *vertex_names, parallelism=parallelism)


def test_parallelism_is_limited_by_slots_and_key_groups() -> None:
    job = graph("source*2 -HASH-> sum*2")
    assert parallelism_of(job) == 2
    assert [parallelism_for(job, slots) for slots in (0, 1, 7, 1000, None)] == [0, 1, 7, 128, 128]
    job.vertices[0].parallelism_set = True
    assert [parallelism_for(job, slots) for slots in (1, 2, 7)] == [0, 2, 7]
    job.vertices[1].slot_sharing_group = "other"
    assert [parallelism_for(job, slots) for slots in (2, 3, 7)] == [0, 1, 5]
    job.vertices[1].parallelism_set = True
    assert parallelism_of(job) == parallelism_for(job, 9) == parallelism_for(job, None) == 0
