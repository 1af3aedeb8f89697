"""`scripts/chaos --network` detects inexact output and stalls that exceed their limit."""

from __future__ import annotations

import time
from contextlib import closing

import pytest
from endless_output import KEYS, Output
from hosts import Network
from processes import await_condition

from tests.chaos.network_faults import TASK_MANAGERS, Injected, Link
from tests.chaos.network_stalls import Probe, StallJudge


def lines(numbers: range, emitted_s: float = 1) -> list[str]:
    return [f"0 {number} {number // KEYS + 1} {emitted_s * 1000:.0f}" for number in numbers]


def output_of(*records: str) -> Output:
    batches = iter([records])
    return Output(lambda: next(batches, ()), sources=1)


@pytest.mark.parametrize(
    ("records", "problem"),
    [
        (lines(range(40)) + lines(range(3, 4)), "1 of 40 records duplicated"),
        (lines(range(3)) + lines(range(4, 40)), "1 of 39 records lost"),
        ([*lines(range(39)), "0 39 1 1000"], "1 of 40 records have a wrong count"),
    ],
)
def test_oracle_reports_inexact_output(records: list[str], problem: str) -> None:
    [reported] = output_of(*records).problems_after_end()
    assert reported.startswith(problem)


def test_output_has_not_resumed_until_every_key_has_a_new_record() -> None:
    now = time.monotonic()
    with closing(output_of(*lines(range(KEYS)), *lines(range(KEYS, 2 * KEYS - 1), now + 1))) as out:
        await_condition(lambda: out.has_reached(0.5))
        assert out.wait(now, timeout_s=0.5) is None


def test_only_a_stalled_client_on_the_broken_route_excuses_a_stall(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(Probe, "start", lambda self: None)
    with Network(["tm1", "tm2", "kafka"]) as network:
        tm1, tm2, kafka = network.hosts.values()
        judge = StallJudge(10, 1, [Probe("Kafka", host, [kafka], "") for host in (tm1, tm2)])
        for host, first_success in ((tm1, 130), (tm2, 101)):
            times = [f"{moment}\n" for moment in range(first_success, 200, 2)]
            (host.directory / "probe-Kafka.times").write_text("".join(times))

        def is_too_long(link: Link, stall_s: float) -> bool:
            fault = Injected("partition", link, "", 20, lambda: None)
            return judge.judge(fault, 100, 100 + stall_s).is_too_long

        assert [is_too_long(Link(TASK_MANAGERS, tm1, [tm2]), s) for s in (15, 17)] == [False, True]
        assert [is_too_long(Link("Kafka", tm2, [kafka]), s) for s in (20, 22)] == [False, True]
        assert [is_too_long(Link("Kafka", tm1, [kafka]), s) for s in (50, 52)] == [False, True]
