"""End-to-end test of pacing with several slot processes."""

from __future__ import annotations

import time
from typing import Any

import pytest

from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import SourceFunction

pytestmark = [pytest.mark.integration, pytest.mark.extended]

HOUR_MS = 3_600_000


class FirstRecordAndBacklog(SourceFunction):
    """Emits a record and then a backlog, and never ends."""

    def __init__(self, backlog: int) -> None:
        self._backlog = backlog

    def run(self, ctx: Any) -> None:
        for number in range(1 + self._backlog):
            ctx.collect(number)
        while True:
            time.sleep(0.05)

    def cancel(self) -> None:
        pass


@pytest.mark.parametrize(
    ("backlog", "checkpoints", "expected"),
    [(0, False, 1), (5000, True, 5001)],
    ids=["idle-job", "checkpoints"],
)
def test_records_pass_five_shuffles_without_waiting_for_the_buffer_timeout(
    backlog: int, checkpoints: bool, expected: int
) -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2).set_buffer_timeout(24 * HOUR_MS)
    if checkpoints:
        env.enable_checkpointing(100)
    stream = env.add_source(FirstRecordAndBacklog(backlog))
    for shuffle in range(5):
        stream = stream.key_by(lambda number, shuffle=shuffle: number + shuffle).map(lambda n: n)
    with stream.execute_and_collect() as results:
        assert sorted(next(results) for _ in range(expected)) == list(range(expected))
