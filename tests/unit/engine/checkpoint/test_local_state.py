"""The local copies of checkpoint files are a cache that is never trusted blindly."""

from __future__ import annotations

import os
import zlib
from collections.abc import Callable
from pathlib import Path

import pytest

from flowyarn.errors import ConfigurationError
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.metadata_pb2 import StateSection
from flowyarn_engine.checkpoint.restored_files import RestoredFiles
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore


@pytest.fixture
def local(tmp_path: Path) -> LocalState:
    """Return copies of the file `a.sst` for checkpoint 1 and of `b.state` for checkpoint 2."""
    (tmp_path / "local").mkdir()
    state = LocalState([str(tmp_path / "local")])
    (tmp_path / "table").write_bytes(b"rows")
    os.utime(tmp_path / "table", (0, 0))
    state.add(1, {"a.sst": str(tmp_path / "table")}, {str(tmp_path / "table"): zlib.crc32(b"rows")})
    (tmp_path / "table").unlink()
    with state.writing(2, "b.state") as write:
        write(b"two ")
        write(b"parts")
    return state


def contents(local: LocalState) -> dict[str, bytes]:
    paths = local.find(["a.sst", "b.state", "c.state"])
    return {name: Path(path).read_bytes() for name, path in paths.items()}


def test_copies_are_found_by_name(local: LocalState) -> None:
    assert contents(local) == {"a.sst": b"rows", "b.state": b"two parts"}


def test_fetch_accesses_storage_only_if_needed(local: LocalState, tmp_path: Path) -> None:
    restore = TaskRestore(checkpoint_id=2, directory="unknown://host/job/chk-2")
    files = RestoredFiles(restore, StateSection(shared=["1-a.sst", "1-b.sst"]), local)
    files.fetch({"a.sst": str(tmp_path / "a.sst")})
    assert (tmp_path / "a.sst").read_bytes() == b"rows"
    with pytest.raises(ConfigurationError, match="no file system for unknown://"):
        files.fetch({"b.sst": str(tmp_path / "b.sst")})


@pytest.mark.parametrize(
    "damage", [Path.unlink, lambda path: path.write_bytes(b"rowS"), lambda p: p.write_bytes(b"ro")]
)
def test_damaged_copy_is_discarded(
    local: LocalState, tmp_path: Path, damage: Callable[[Path], object]
) -> None:
    [path] = tmp_path.glob("local/chk-1/a.sst.????????")
    damage(path)
    assert contents(local) == {"b.state": b"two parts"}
    assert not path.exists()


def test_modified_copy_is_discarded_after_later_checkpoints(
    local: LocalState, tmp_path: Path
) -> None:
    working_file = tmp_path / "working"
    working_file.hardlink_to(*tmp_path.glob("local/chk-1/a.sst.????????"))
    working_file.write_bytes(b"rowS")
    for checkpoint_id in (3, 4):
        local.add(checkpoint_id, {"a.sst": str(working_file)})
        local.remove_before(checkpoint_id)
    assert contents(local) == {}


def test_intact_copy_with_outdated_stamp_is_verified_only_once(
    local: LocalState, tmp_path: Path
) -> None:
    [path] = tmp_path.glob("local/chk-1/a.sst.????????")
    os.utime(path, (1, 1))
    assert contents(local)["a.sst"] == b"rows"
    local.add(3, {"a.sst": str(path)})
    path.write_bytes(b"rowS")
    os.utime(path, (1, 1))
    assert contents(local)["a.sst"] == b"rowS", "the second restore must not read the file"


def test_silent_corruption_is_found_by_second_restore(local: LocalState, tmp_path: Path) -> None:
    [path] = tmp_path.glob("local/chk-1/a.sst.????????")
    local.add(2, {"a.sst": str(path)})
    path.write_bytes(b"rowS")
    os.utime(path, (0, 0))
    assert contents(local)["a.sst"] == b"rowS", "the first restore must not read the file"
    local.add(2, {"a.sst": str(path)})  # as the restored task does
    assert "a.sst" not in contents(local)


def test_reported_corruption_is_found_despite_later_checkpoints(
    local: LocalState, tmp_path: Path
) -> None:
    [path] = tmp_path.glob("local/chk-1/a.sst.????????")
    path.write_bytes(b"rowS")
    local.disable_stamps()
    local.add(3, {"a.sst": str(path)})
    local.remove_before(2)
    assert contents(local) == {"b.state": b"two parts"}


def test_discarded_copy_does_not_return_with_a_new_checksum(
    local: LocalState, tmp_path: Path
) -> None:
    """After a rescaling, one subtask can use a file that another subtask finds to be damaged."""
    working_file = tmp_path / "working"
    working_file.hardlink_to(local.find(["a.sst"])["a.sst"])
    working_file.write_bytes(b"rowS")
    assert not local.find(["a.sst"])
    local.add(1, {"a.sst": str(working_file)}, {})
    local.disable_stamps()
    assert "a.sst" not in contents(local)


def test_failed_write_leaves_no_copy(local: LocalState, tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="storage"), local.writing(3, "c.state") as write:
        write(b"part")
        raise ValueError("the storage failed")
    assert not list((tmp_path / "local" / "chk-3").iterdir())


def test_only_the_base_of_earlier_checkpoints_is_kept(local: LocalState) -> None:
    local.remove_before(3, base_id=1)
    assert contents(local) == {"a.sst": b"rows"}
    local.remove_before(3)
    assert contents(local) == {}


def test_missing_directory_is_not_an_error(tmp_path: Path) -> None:
    local = LocalState([str(tmp_path / "deleted")])
    local.add(1, {"a.sst": __file__}, {__file__: 0})
    with local.writing(1, "b.state") as write:
        write(b"part")
    local.remove_before(2)
    assert contents(local) == {}


@pytest.mark.parametrize(("checkpoints", "copies"), [("hdfs:///job", 1), ("{}/job", 0), ("", 0)])
def test_copies_are_made_only_of_checkpoints_elsewhere(
    tmp_path: Path, checkpoints: str, copies: int
) -> None:
    local = LocalState.of([str(tmp_path)], checkpoints.format(tmp_path))
    with local.writing(1, "b.state") as write:
        write(b"part")
    assert len(contents(local)) == copies
