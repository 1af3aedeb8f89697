from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.errors import OutputError
from flowyarn_engine.checkpoint import metadata
from flowyarn_engine.checkpoint import metadata_pb2 as pb
from flowyarn_engine.checkpoint.files import files_of
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.checkpoint.store import CheckpointStore


def test_incremental_checkpoint_stores_only_new_files() -> None:
    stored = StoredFiles(0)
    assert stored.take(1, 0, ["a", "b"]) == (
        {"a": "1.0-a", "b": "1.0-b"},
        {"a": "1.0-a", "b": "1.0-b"},
    )
    assert stored.take(2, 1, ["b", "c"]) == ({"b": "1.0-b", "c": "2.0-c"}, {"c": "2.0-c"})
    assert stored.take(3, 2, ["b", "c"]).new == {}


def test_files_of_aborted_checkpoint_are_stored_again() -> None:
    stored = StoredFiles(0)
    stored.take(1, 0, ["a"])
    stored.take(2, 1, ["a", "b"])
    assert stored.take(3, 1, ["a", "b"]) == ({"a": "1.0-a", "b": "3.0-b"}, {"b": "3.0-b"})


def test_files_stored_separately_for_one_checkpoint_are_all_reused_by_the_next() -> None:
    stored = StoredFiles(0)
    stored.take(1, 0, ["a"])
    stored.take(1, 0, ["b"])
    assert stored.take(2, 1, ["a", "b"]).new == {}


def test_restored_task_reuses_files_of_base_checkpoint() -> None:
    stored = StoredFiles(0, 7, ["5.3-a-1", "7.0-b-1"])
    assert stored.take(8, 7, ["a-1", "b-1"]) == ({"a-1": "5.3-a-1", "b-1": "7.0-b-1"}, {})
    other = StoredFiles(0, 7, ["5.3-a-1"])
    assert other.take(8, 0, ["a-1"]).new == {"a-1": "8.0-a-1"}, "the restored file may be deleted"


def test_subtasks_store_same_file_under_distinct_names() -> None:
    stored = {StoredFiles(subtask).take(1, 0, ["a"]).files["a"] for subtask in range(3)}
    assert len(stored) == 3


def test_deposed_leader_does_not_delete_shared_files(tmp_path: Path) -> None:
    first, second = (CheckpointStore(files_of(str(tmp_path)), str(tmp_path), n) for n in (1, 2))
    first.submit()
    first.make_directory(1)
    first.publish(1, metadata.write(pb.CheckpointMetadata(checkpoint_id=1)))
    second.take_over()
    new = tmp_path / "shared" / "2.0-a"
    new.write_bytes(b"of a checkpoint that is being taken")
    with pytest.raises(OutputError):
        first.sweep(1)
    assert new.exists()
    second.sweep(1)
    assert not new.exists(), "an unreferenced file must be deleted"
