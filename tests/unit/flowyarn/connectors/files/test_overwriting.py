"""Tests for replacing existing files with INSERT OVERWRITE."""

from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.connectors.files.compaction import FileCommitter
from flowyarn.connectors.files.overwriting import _Committer, _Replaced
from flowyarn.errors import ClusterUnreachableError
from flowyarn.io import filesystems as fs
from flowyarn.io.part_file import Part, Pending


def test_retried_overwrite_commit_deletes_the_old_files_but_keeps_the_new_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unreachable(path: str) -> None:
        raise ClusterUnreachableError("away")

    (tmp_path / "part-1-0").touch()
    (tmp_path / ".part-2-0").touch()
    new = Pending.of(str(tmp_path / "part-2-0"), Part(str(tmp_path / ".part-2-0"), 0, closed=True))
    committables = [new, _Replaced(str(tmp_path)), _Replaced(str(tmp_path))]
    with monkeypatch.context() as patched:
        patched.setattr(fs, "remove", unreachable)
        left = _Committer(FileCommitter(None), "-2-").commit(committables)
    assert left == committables[1:2]
    assert sorted(path.name for path in tmp_path.iterdir()) == ["part-1-0", "part-2-0"]
    assert _Committer(FileCommitter(None), "-2-").commit(committables) == []
    assert [path.name for path in tmp_path.iterdir()] == ["part-2-0"]
