from __future__ import annotations

import os

from flowyarn.common.configuration import Configuration
from flowyarn_engine.entrypoint.task_manager import _info


def test_task_manager_offers_one_slot_per_core_by_default() -> None:
    assert _info(Configuration()).slots == len(os.sched_getaffinity(0))
    assert _info(Configuration({"taskmanager.numberOfTaskSlots": "3"})).slots == 3
