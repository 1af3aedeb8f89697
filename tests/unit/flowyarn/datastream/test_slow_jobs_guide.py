"""Tests that the code examples in the slow jobs guide behave as documented."""

from __future__ import annotations

import random
import re
from pathlib import Path
from typing import Any

from flowyarn.common import Duration, Time, Types, WatermarkStrategy
from flowyarn.common.watermark_strategy import TimestampAssigner
from flowyarn.datastream import OutputTag, StreamExecutionEnvironment
from flowyarn.datastream.functions import KeyedProcessFunction, ProcessFunction
from flowyarn.datastream.state import StateTtlConfig, ValueStateDescriptor
from flowyarn.datastream.window import TumblingEventTimeWindows

GUIDE = Path(__file__).parents[4] / "docs" / "guides" / "slow-jobs.md"


class TimeOfClick(TimestampAssigner):
    def extract_timestamp(self, value: Any, record_timestamp: int) -> int:
        return int(value[1])


NAMES = [Duration, Time, Types, WatermarkStrategy, OutputTag, ProcessFunction]
NAMES += [TumblingEventTimeWindows, TimeOfClick]
NAMES += [KeyedProcessFunction, StateTtlConfig, ValueStateDescriptor]


def test_guide_examples_produce_documented_results() -> None:
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(1)
    clicks = [("/home", 1000 * second) for second in range(90)] + [("/cart", 95_000)]
    names = {"clicks": env.from_collection(clicks), "lines": env.from_collection(["7", "x", "8"])}
    names |= {"random": random, **{one.__name__: one for one in NAMES}}
    for lines in re.findall(r"```python\n(.*?)```", GUIDE.read_text(), re.S):
        exec(lines, names)
    results = {}
    for name in ("pages", "prices", "bad", "first"):
        with names[name].execute_and_collect() as found:
            results[name] = list(found)
    counts = sorted((page, count) for page, _, count in results["pages"])
    assert counts == [("/cart", 1), ("/home", 30), ("/home", 60)]
    assert results["prices"] == [7.0, 8.0]
    assert results["bad"] == ["x"]
    assert sorted(results["first"]) == [("/cart", 95_000), ("/home", 0)]
