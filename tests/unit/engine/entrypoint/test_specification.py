from __future__ import annotations

import json
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.errors import ClusterError
from flowyarn_engine.entrypoint.specification import Specification


def test_specification_is_read_from_application_json(tmp_path: Path) -> None:
    fields = {
        "mode": "per-job",
        "base-url": "hdfs://h/user/me/.flowyarn",
        "name": "wc",
        "attached": True,
        "minimum-task-managers": 2,
        "task-manager": {"memory-mib": 1024, "vcores": 2, "slots": 2},
    }
    (tmp_path / "application.json").write_text(json.dumps(fields))
    read = Specification.read(tmp_path)
    assert (read.mode, read.name, read.attached) == ("per-job", "wc", True)
    assert read.worker_memory_mib == 1024
    assert read.base_url == "hdfs://h/user/me/.flowyarn"


@pytest.mark.parametrize(("slots_min", "minimum"), [("0", 2), ("4", 2), ("5", 3)])
def test_minimum_worker_count_satisfies_both_the_task_manager_and_slot_minimums(
    slots_min: str, minimum: int
) -> None:
    configuration = Configuration(
        {"taskmanager.numberOfTaskSlots": "2", "slotmanager.number-of-slots.min": slots_min}
    )
    specification = Specification(mode="session", minimum_task_managers=2)
    assert specification.minimum_workers(configuration) == minimum


@pytest.mark.parametrize(
    "text", ["", "[]", "{}", '{"mode": "session", "base-url": "", "task-manager": 1}']
)
def test_malformed_specification_is_rejected(tmp_path: Path, text: str) -> None:
    (tmp_path / "application.json").write_text(text)
    with pytest.raises(ClusterError, match="cannot read the application specification"):
        Specification.read(tmp_path)
