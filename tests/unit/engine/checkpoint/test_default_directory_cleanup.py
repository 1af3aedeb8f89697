from __future__ import annotations

import os
from pathlib import Path

from flowyarn_engine.checkpoint.default_directory_cleanup import limit_retained_checkpoints


def test_oldest_retained_checkpoints_are_deleted_first_to_meet_the_size_limit(
    tmp_path: Path,
) -> None:
    for age, job in enumerate(("new", "old", "oldest", "lives")):
        file = tmp_path / job / "chk-1" / "_metadata"
        file.parent.mkdir(parents=True)
        file.write_bytes(b"x" * 100)
        os.utime(file, (1_000 - age, 1_000 - age))
    (tmp_path / "lives" / "leader-1").mkdir()
    limit_retained_checkpoints(tmp_path, 200, "new")
    assert {path.name for path in tmp_path.iterdir()} == {"lives", "new", "old"}
    limit_retained_checkpoints(tmp_path, 0, "new")
    assert {path.name for path in tmp_path.iterdir()} == {"lives", "new"}, (
        "the newest directory must be retained"
    )
