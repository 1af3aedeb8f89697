"""Tests of the state that tasks are restored with, and of rejected restores."""

from __future__ import annotations

import pytest

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.checkpoint.restore import Restore
from tests.unit.engine.jobmanager.graphs import graph, vertex_id


def checkpoint(
    *names: str, parallelism: int = 2, max_parallelism: int = 128
) -> pb.CheckpointMetadata:
    """Return checkpoint metadata with one keyed state per operator."""
    parallelism = 2
    content = pb.CheckpointMetadata(checkpoint_id=7)
    for name in names:
        operator = content.operators.add(
            id=vertex_id(name),
            name=name,
            kind="MapSpec",
            parallelism=parallelism,
            max_parallelism=max_parallelism,
        )
        for index in range(parallelism):
            first = index * max_parallelism // parallelism
            last = (index + 1) * max_parallelism // parallelism - 1
            subtask = operator.subtasks.add(watermark=100 + index)
            subtask.sections.add(
                name="count",
                distribution=pb.KEYED,
                first_key_group=first,
                last_key_group=last,
                file=f"{name}-{index}",
            )
    return content


def test_each_subtask_restores_its_own_state() -> None:
    job = graph("source*2 -HASH-> sum*2")
    restore = Restore(checkpoint("sum"), "/chk-7", job)
    source, total = job.vertices
    assert restore.for_subtask(source, 0) is None
    begins = restore.for_subtask(total, 1)
    assert begins is not None
    assert (begins.checkpoint_id, begins.directory, begins.watermark) == (7, "/chk-7", 101)
    assert [share.section.file for share in begins.operators[0].shares] == ["sum-1"]


def test_subtask_receives_the_state_of_several_old_subtasks_after_scaling_down() -> None:
    job = graph("source*1 -HASH-> sum*1")
    begins = Restore(checkpoint("sum"), "/chk-7", job).for_subtask(job.vertices[1], 0)
    assert begins is not None and begins.watermark == 100, "expected the minimum watermark"
    assert [share.section.file for share in begins.operators[0].shares] == ["sum-0", "sum-1"]


def test_non_restored_state_is_named_in_error_unless_allowed() -> None:
    job = graph("source*1 -HASH-> total*1")
    with pytest.raises(StateError, match="not in the program: sum(?m:$)") as error:
        Restore(checkpoint("sum"), "/chk-7", job)
    assert error.value.detail == "operators in the program but not in the checkpoint: source, total"
    job.allow_non_restored_state = True
    assert Restore(checkpoint("sum"), "/chk-7", job).for_subtask(job.vertices[1], 0) is None


def test_state_is_not_restored_to_an_operator_of_a_different_type() -> None:
    job = graph("source*1 -HASH-> sum*1")
    job.vertices[1].operators[0].kind = "ReduceSpec"
    with pytest.raises(StateError, match="not in the program: sum(?m:$)"):
        Restore(checkpoint("sum"), "/chk-7", job)
    job.allow_non_restored_state = True
    assert Restore(checkpoint("sum"), "/chk-7", job).operators == {}


def test_state_without_a_recorded_operator_type_is_restored_to_any_operator_type() -> None:
    job, content = graph("source*1 -HASH-> sum*1"), checkpoint("sum")
    content.operators[0].kind = ""
    assert Restore(content, "/chk-7", job).for_subtask(job.vertices[1], 0) is not None


def test_unset_max_parallelism_is_read_from_checkpoint() -> None:
    job = graph("source*1 -HASH-> sum*4")
    Restore(checkpoint("sum", max_parallelism=8), "/chk-7", job)
    assert job.vertices[1].max_parallelism == 8
    with pytest.raises(StateError, match="parallelism can be 8 at most, not 9"):
        Restore(checkpoint("sum", max_parallelism=8), "/chk-7", graph("source*1 -HASH-> sum*9"))


def test_changed_max_parallelism_is_rejected() -> None:
    job = graph("source*1 -HASH-> sum*1")
    job.vertices[1].max_parallelism_set = True
    with pytest.raises(StateError, match="sum had 256 key groups in the checkpoint, and has 128"):
        Restore(checkpoint("sum", max_parallelism=256), "/chk-7", job)


def test_scaled_down_task_is_restored_as_finished_only_if_all_old_subtasks_finished() -> None:
    job = graph("sum*1")
    content = checkpoint("sum")
    content.operators[0].subtasks[0].ended = True
    begins = Restore(content, "/chk-7", job).for_subtask(job.vertices[0], 0)
    assert begins is not None and not begins.ended
    content.operators[0].subtasks[1].ended = True
    begins = Restore(content, "/chk-7", job).for_subtask(job.vertices[0], 0)
    assert begins is not None and begins.ended


def test_rescaled_task_is_not_restored_as_finished_if_an_upstream_task_is_unfinished() -> None:
    content = checkpoint("source", "map")
    for index in (0, 1):
        content.operators[1].subtasks[index].ended = True
    content.operators[0].subtasks[0].ended = True
    same = graph("source*2 -FORWARD-> map*2")
    begins = Restore(content, "/chk-7", same).for_subtask(same.vertices[1], 0)
    assert begins is not None and begins.ended
    other = graph("source*3 -FORWARD-> map*3")
    begins = Restore(content, "/chk-7", other).for_subtask(other.vertices[1], 0)
    assert begins is not None and not begins.ended
