"""A barrier does not wait for the records that would fit into memory."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition

from flowyarn.cli.main import flow
from flowyarn.common import Types, WatermarkStrategy
from flowyarn.datastream.connectors.number_seq import NumberSequenceSource

pytestmark = [pytest.mark.integration, pytest.mark.alone]

PRODUCERS = 4
#: What a checkpoint may take behind a slow sink, beside the longest call of a user's function (s).
LIMIT_S = 2.0


@pytest.mark.parametrize(("rest_s", "rows_of_one"), [(0.001, 1), (0.05, 1), (0.002, 50)])
def test_a_checkpoint_passes_a_slow_sink(
    start_cluster: Callable[..., Any],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    rest_s: float,
    rows_of_one: int,
) -> None:
    """Four producers that never rest, and one sink that takes them all."""
    cluster = start_cluster(task_managers=1, slots=PRODUCERS)
    taken = tmp_path / "taken"

    def slowly(value: int) -> int:
        time.sleep(rest_s)
        if value % 10 == 0:
            taken.touch()
        return value

    env = cluster.environment(PRODUCERS)
    env.enable_checkpointing(3_600_000)
    env.configure({"taskmanager.network.memory.buffer-debloat.enabled": "true"})
    source = NumberSequenceSource(0, 1 << 60)
    numbers = env.from_source(source, WatermarkStrategy.no_watermarks(), "Numbers")
    many = numbers.flat_map(lambda value: [value] * rows_of_one, output_type=Types.LONG())
    slow = many.rebalance().map(slowly, output_type=Types.LONG()).set_parallelism(1)
    slow.filter(lambda value: False).print()
    client = env.execute_async("pressure")

    def all_run() -> bool:
        assert flow(["list", "-m", f"localhost:{cluster.rest_port}", "--json"]) == 0
        [job] = json.loads(capsys.readouterr().out)
        return bool(job["tasks"]["running"] == job["tasks"]["total"])

    await_condition(lambda: taken.exists() and all_run())
    for _ in range(3):
        began = time.monotonic()
        client.trigger_savepoint(str(tmp_path / "savepoints")).result(DEADLINE_S)
        assert time.monotonic() - began < LIMIT_S + rest_s * rows_of_one
    client.cancel().result(DEADLINE_S)
