from __future__ import annotations

import random

from steps import steps

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.taskmanager.task.watermark_valve import (
    MultiInputValve,
    Progress,
    WatermarkValve,
)


def test_watermark_is_minimum_of_all_channels() -> None:
    valve = WatermarkValve(2)
    assert valve.watermark(0, 10) is None
    assert valve.current == NO_TIMESTAMP
    assert valve.watermark(1, 5) == 5
    assert valve.watermark(1, 7) == 7
    assert valve.watermark(1, 20) == 10
    assert valve.current == 10


def test_non_increasing_watermark_is_ignored() -> None:
    valve = WatermarkValve(1)
    assert valve.watermark(0, 10) == 10
    assert valve.watermark(0, 9) is None
    assert valve.watermark(0, 10) is None


def test_idle_channel_does_not_hold_back_watermark() -> None:
    valve = WatermarkValve(2)
    valve.watermark(0, 10)
    assert valve.status(1, True) == Progress(watermark=10)
    assert valve.watermark(0, 12) == 12


def test_valve_is_idle_only_while_all_channels_are_idle() -> None:
    valve = WatermarkValve(2)
    valve.watermark(0, 10)
    valve.watermark(1, 3)
    assert valve.status(1, True) == Progress(watermark=10)
    assert valve.status(0, True) == Progress(idle=True)
    assert valve.status(0, False) == Progress(idle=False)


def test_no_watermark_is_emitted_when_the_last_channel_to_become_idle_is_lagging() -> None:
    valve = WatermarkValve(3)
    for channel, time in enumerate((50, 45, 40)):
        valve.watermark(channel, time)
    valve.status(0, True)
    assert valve.status(2, True) == Progress(watermark=45)
    valve.status(2, False)
    assert valve.status(1, True) == Progress()
    assert valve.status(2, True) == Progress(idle=True)


def test_reactivated_channel_is_ignored_until_it_catches_up() -> None:
    valve = WatermarkValve(2)
    valve.status(1, True)
    assert valve.watermark(0, 10) == 10
    assert valve.status(1, False) == Progress()
    assert valve.watermark(1, 4) is None  # lagging, so it does not hold back channel 0
    assert valve.watermark(0, 11) == 11
    assert valve.watermark(1, 11) is None  # caught up
    assert valve.watermark(0, 20) is None  # channel 1 now holds back the watermark
    assert valve.watermark(1, 15) == 15


def test_idle_input_of_a_two_input_task_holds_back_the_watermark_once_active_again() -> None:
    valve = MultiInputValve((0, 1, 0))
    valve.watermark(0, 10)
    valve.watermark(2, 12)
    assert valve.status(1, True) == Progress(watermark=10)
    assert valve.status(1, False) == Progress()
    assert valve.watermark(1, 4) is None
    assert valve.watermark(0, 20) is None  # input 0 is at 12; records on input 1 are not late
    assert valve.watermark(1, 11) == 11
    assert valve.watermark(1, 50) == 12
    assert valve.end(2) == Progress(watermark=20)
    assert valve.end(0) == Progress(watermark=50)
    assert valve.end(1) == Progress()


def test_two_input_valve_is_idle_when_both_inputs_are_idle() -> None:
    valve = MultiInputValve((0, 1))
    valve.watermark(0, 10)
    assert valve.status(0, True) == Progress()
    assert valve.status(1, True) == Progress(watermark=10, idle=True)
    assert valve.status(0, False) == Progress(idle=False)
    assert valve.watermark(0, MAX_WATERMARK) == MAX_WATERMARK
    assert valve.end(0) == Progress(idle=True)
    assert valve.end(1) == Progress()


def test_ended_channel_does_not_hold_back_watermark() -> None:
    valve = WatermarkValve(2)
    valve.watermark(0, 10)
    assert valve.end(1) == Progress(watermark=10)
    assert valve.watermark(0, MAX_WATERMARK) == MAX_WATERMARK
    assert valve.end(0) == Progress()


def test_max_watermark_of_an_idle_channel_is_emitted_when_the_channel_ends() -> None:
    valve = WatermarkValve(1)
    assert valve.status(0, True) == Progress(idle=True)
    assert valve.watermark(0, 5) is None
    assert valve.watermark(0, MAX_WATERMARK) is None
    assert valve.end(0) == Progress(watermark=MAX_WATERMARK)


def test_max_watermark_is_not_emitted_if_the_channels_end_without_sending_it() -> None:
    valve = WatermarkValve(2)
    valve.watermark(0, 10)
    valve.watermark(1, 8)
    assert valve.end(1) == Progress(watermark=10)
    assert valve.end(0) == Progress()


def test_watermark_is_monotonic_under_random_events() -> None:
    for seed in range(200):
        rng = random.Random(seed)
        valve = WatermarkValve(3)
        last = NO_TIMESTAMP
        for _ in range(60):
            channel, choice = rng.randrange(3), rng.randrange(10)
            if choice < 7:
                watermark = valve.watermark(channel, rng.randrange(100))
            elif choice < 9:
                watermark = valve.status(channel, rng.random() < 0.5).watermark
            else:
                watermark = valve.end(channel).watermark
            if watermark is not None:
                assert watermark > last
                last = watermark
            assert valve.current == last


def test_cost_per_channel_is_independent_of_channel_count() -> None:
    def a_round(channels: int) -> int:
        valve = WatermarkValve(channels)
        return steps(lambda: [valve.watermark(channel, 10) for channel in range(channels)])

    assert a_round(200) < 11 * a_round(20)
