from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from flowyarn_engine.entrypoint import job_manager


def test_address_file_is_written_and_removed_on_exit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("FLOW_PID_DIR", str(tmp_path))
    other = tmp_path / "flowyarn-1-standalone.json"
    other.touch()
    with job_manager._address_file("http://here:1", "here:2"):
        path = tmp_path / f"flowyarn-{os.getpid()}-standalone.json"
        assert path.stat().st_mode & 0o777 == 0o600
        content = json.loads(path.read_text())
        assert content == {"rest": "http://here:1", "rpc": "here:2", "pid": os.getpid()}
    assert list(tmp_path.iterdir()) == [other]
