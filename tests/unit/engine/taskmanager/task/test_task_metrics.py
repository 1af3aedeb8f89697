"""Tests for task metrics: totals, rates and the metrics of each chained operator."""

from __future__ import annotations

import time
from collections.abc import Callable
from operator import itemgetter
from types import SimpleNamespace
from typing import Any

import pytest
from time_limits import TimeLimit

from flowyarn.common.time import NO_TIMESTAMP, Time
from flowyarn.datastream.operator_specs import FieldAggregate, MapSpec, WindowSpec
from flowyarn.datastream.window_assigner import TumblingEventTimeWindows
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.taskmanager.task.task_metrics import TaskMetricsReporter
from tests.unit.engine.taskmanager.tasks import FOR_EVER, Gate, make_task

INFO = TaskInfo("j", "j", "v", "v", 0, 1, 128, 0, "a")


class Counted:
    """A fake task with only the attributes that metrics need: a source chained to a sink."""

    def __init__(self) -> None:
        self.gate = None
        self.partitions: list[Any] = []
        self.watermark = 7
        self.input_watermarks = (7, 9)
        self.times = SimpleNamespace(busy=0.0, idle=0.0, back_pressured=0.0)
        self.work = SimpleNamespace(computing=0.0, waiting=0.0, engine=0.0)
        self.operators = {"Source: numbers": (0, 0), "Sink: out": (0, 0)}
        self.chain = SimpleNamespace(
            records=lambda: self.operators,
            records_by_name=lambda: self.operators,
            watermarks_by_name=lambda: {"Source: numbers": 5, "Sink: out": NO_TIMESTAMP},
            output_watermark=lambda: (5, True),
            awaits_event_time=lambda: True,
        )


def test_each_chained_operator_reports_record_counts_and_rates() -> None:
    now, task = 0.0, Counted()
    reporter = TaskMetricsReporter(INFO, clock_s=lambda: now)
    now = 10.0
    task.operators = {"Source: numbers": (0, 500), "Sink: out": (500, 20)}
    values = dict(reporter.collect(task, 0).values)  # type: ignore[arg-type]
    source, sink = "Source__numbers", "Sink__out"
    assert values[f"{source}.numRecordsIn"] == 500, "records that a source reads count as its input"
    assert values[f"{source}.numRecordsOut"] == 500
    assert (values[f"{sink}.numRecordsIn"], values[f"{sink}.numRecordsOut"]) == (500, 20)
    assert values[f"{sink}.numRecordsInPerSecond"] == values["numRecordsInPerSecond"] == 50
    assert values[f"{sink}.numRecordsOutPerSecond"] == 2


def test_input_and_output_watermarks_are_reported() -> None:
    report = TaskMetricsReporter(INFO).collect(Counted(), 10)  # type: ignore[arg-type]
    io = report.io
    assert (io.input_watermark, list(io.input_watermarks)) == (7, [7, 9])
    assert (io.output_watermark, io.output_idle, io.awaits_event_time) == (5, True, True)
    assert report.values["Source__numbers.currentOutputWatermark"] == 5
    assert "Sink__out.currentOutputWatermark" not in report.values, "the sink has no watermark yet"
    assert report.values["watermarkLag"] == 3


def test_rates_are_averaged_over_last_minute() -> None:
    now, task = 0.0, Counted()
    reporter = TaskMetricsReporter(INFO, clock_s=lambda: now)
    for second in range(1, 200):
        now = float(second)
        # Busy for 100 seconds, then backpressured.
        task.times.busy = min(now, 100.0)
        task.times.back_pressured = now - task.times.busy
        values = dict(reporter.collect(task, 0).values)  # type: ignore[arg-type]
        if second == 99:
            assert (values["busyTimeMsPerSecond"], values["backPressuredTimeMsPerSecond"]) == (
                1000,
                0,
            )
    assert (values["busyTimeMsPerSecond"], values["backPressuredTimeMsPerSecond"]) == (0, 1000)


def test_window_task_restored_as_finished_does_not_await_event_time() -> None:
    spec = WindowSpec(
        assigner=TumblingEventTimeWindows.of(Time.seconds(1)),
        aggregation=(FieldAggregate(kind="sum", field=1),),
    )
    task, _ = make_task(spec, Gate(0), keys=[itemgetter(0)], restore=TaskRestore(ended=True))
    assert not TaskMetricsReporter(task.info).io(task).awaits_event_time


def computes(value: int) -> int:
    until_s = time.thread_time() + 0.005
    while time.thread_time() < until_s:
        value += 1
    return value


def waits(value: int) -> int:
    time.sleep(0.005)
    return value


@pytest.mark.parametrize(("function", "part"), [(computes, "Computing"), (waits, "Waiting")])
def test_busy_time_is_split_into_computing_time_waiting_time_and_engine_overhead(
    function: Callable[[int], int], part: str, time_limit: TimeLimit
) -> None:
    gate = Gate(0)
    task, _ = make_task(MapSpec(function=function), gate)
    reporter = TaskMetricsReporter(task.info)
    gate.elements.append((0, RecordBatch(list(range(20)), None)))
    while task.queued_records:
        task.run_slice(FOR_EVER)
    values = reporter.collect(task, 0).values
    parts = [
        values[f"busy{activity}TimeMsPerSecond"] for activity in ("Computing", "Waiting", "Engine")
    ]
    assert sum(parts) == pytest.approx(values["busyTimeMsPerSecond"])
    part_ms = values[f"busy{part}TimeMsPerSecond"]
    assert part_ms > 0
    time_limit.record("other activities per busy second", 1 - part_ms / sum(parts), 0.4)


def test_input_backlog_is_reported_as_a_record_count_and_an_estimated_processing_time() -> None:
    gate = Gate(0)
    task, _ = make_task(MapSpec(function=waits), gate)
    reporter = TaskMetricsReporter(task.info)
    gate.elements.extend((0, RecordBatch(list(range(100)), None)) for _ in range(2))
    task.run_slice(0)
    report = reporter.collect(task, 0)
    assert report.values["inputQueueRecords"] == 200 - report.io.records_in == 199
    assert round(report.values["estimatedTimeToConsumeBuffersMs"]) >= 199 * 5
