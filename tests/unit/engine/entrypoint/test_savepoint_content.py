"""Tests of the check that a program has the classes used in its savepoint's state."""

from __future__ import annotations

import io
import pickle
from fractions import Fraction
from pathlib import Path

import pytest

from flowyarn.errors import StateError
from flowyarn_engine.checkpoint import metadata, sections
from flowyarn_engine.checkpoint.metadata_pb2 import CheckpointMetadata
from flowyarn_engine.entrypoint.savepoint_content import check_classes
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.state.snapshot import items_piece, read_index, write_snapshot
from tests.unit.engine.jobmanager.graphs import graph


def begins_with(directory: Path, state: bytes) -> JobGraph:
    """Return a job that starts from a savepoint whose operator state is the pickle `state`."""
    job = graph("source")
    [operator] = job.vertices[0].operators
    piece = items_piece("visits", [0])._replace(data=state)
    file = io.BytesIO()
    for _ in write_snapshot(file, {operator.id: [piece]}):
        pass
    content = CheckpointMetadata(checkpoint_id=1, savepoint=True)
    part = content.operators.add(id=operator.id, kind=operator.kind, name="Visits").subtasks.add()
    for section in read_index(file):
        part.sections.append(sections.to_message(section))
        part.sections[-1].offset, part.sections[-1].file = section.offset, "a.state"
    (directory / "a.state").write_bytes(file.getvalue())
    (directory / "_metadata").write_bytes(metadata.write(content))
    job.savepoint_path = str(directory)
    return job


def test_savepoint_is_accepted_if_its_pickled_classes_are_available(tmp_path: Path) -> None:
    job = begins_with(tmp_path, pickle.dumps(Fraction(1, 2)))
    check_classes(job)
    job = begins_with(tmp_path, b"\x80\x04\x8c\x08__main__\x8c\x05Visit\x93.")
    job.environment.classes["__main__:Visit"] = "a blob"
    check_classes(job)


@pytest.mark.parametrize("module", ["__main__", "fractions", "no_such_module"])
def test_savepoint_is_rejected_if_a_pickled_class_is_missing(module: str, tmp_path: Path) -> None:
    name = module.encode()
    pickled = b"\x80\x04\x8c%c%b\x8c\x05Visit\x93." % (len(name), name)
    job = begins_with(tmp_path, pickled)
    with pytest.raises(StateError, match=f"does not have the class {module}.Visit") as caught:
        check_classes(job)
    assert caught.value.detail == f"required by state 'visits' of Visits in {tmp_path}"


def test_savepoint_is_accepted_if_its_pickled_classes_cannot_be_checked_locally(
    tmp_path: Path,
) -> None:
    job = begins_with(tmp_path, b"\x80\x04\x8c\x0eno_such_module\x8c\x05Visit\x93.")
    job.environment.requirements = "requirements.txt"
    check_classes(job)
    job.savepoint_path = str(tmp_path / "on another machine")
    check_classes(job)
