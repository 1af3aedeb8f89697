"""Task metrics: built-in metrics under Flink's names, and user-defined metrics."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.metrics.registry import OperatorMetricGroup, Rates, sanitize_metric_name
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb

if TYPE_CHECKING:
    from flowyarn_engine.taskmanager.task.task import Task


class TaskMetricsReporter:
    """Collects the metrics of one task, on the task's thread."""

    def __init__(self, info: TaskInfo, clock_s: Callable[[], float] = time.monotonic) -> None:
        self._info = info
        self._groups: dict[str, OperatorMetricGroup] = {}
        self._rates = Rates(clock_s=clock_s)
        self._work_rates = Rates(clock_s=clock_s)

    def operator_group(self, operator_name: str) -> OperatorMetricGroup:
        """Return the operator's metric group, creating it if necessary."""
        return self._groups.setdefault(operator_name, OperatorMetricGroup())

    def io(self, task: Task | None) -> pb.IoMetrics:
        """Return the I/O totals since the task started."""
        if task is None:
            return pb.IoMetrics(input_watermark=NO_TIMESTAMP)
        records = list(task.chain.records().values())
        inputs, (sent, idle) = task.input_watermarks, task.chain.output_watermark()
        return pb.IoMetrics(
            # For a source task, records_in is the number of records read. For a task without
            # outputs, records_out is the number of records that its sink received. Otherwise, a job
            # that consists of a single chain would show no records at all.
            records_in=records[0][1] if task.gate is None else records[0][0],
            records_out=(
                sum(_count(p, "records_out") for p in task.partitions)
                if task.partitions
                else records[-1][0]
            ),
            bytes_in=_count(task.gate, "bytes_in"),
            bytes_out=sum(_count(p, "bytes_out") for p in task.partitions),
            busy_ms=int(task.times.busy * 1000),
            idle_ms=int(task.times.idle * 1000),
            back_pressured_ms=int(task.times.back_pressured * 1000),
            input_watermark=task.watermark,
            input_watermarks=inputs if len(inputs) > 1 else (),
            output_watermark=None if sent == NO_TIMESTAMP else sent,
            output_idle=idle,
            awaits_event_time=task.chain.awaits_event_time(),
        )

    def collect(self, task: Task | None, now_ms: int) -> pb.TaskMetrics:
        """Return the task's cumulative counters, their rates, and the operator metrics.

        The rates cover the last minute.

        Args:
            now_ms: The processing time against which the watermark lag is measured.
        """
        io = self.io(task)
        report = pb.TaskMetrics(attempt_id=self._info.attempt_id, io=io)
        values = report.values
        counts = _operator_counts(task) if task is not None else {}
        values.update(counts)
        if task is not None:
            for name, watermark in task.chain.watermarks_by_name().items():
                if watermark != NO_TIMESTAMP:
                    values[f"{sanitize_metric_name(name)}.currentOutputWatermark"] = watermark
        counts |= {
            "numRecordsIn": io.records_in,
            "numRecordsOut": io.records_out,
            "numBytesIn": io.bytes_in,
            "numBytesOut": io.bytes_out,
            "busyTimeMs": io.busy_ms,
            "idleTimeMs": io.idle_ms,
            "backPressuredTimeMs": io.back_pressured_ms,
        }
        rates = self._rates.compute(counts)
        values.update({f"{name}PerSecond": rate for name, rate in rates.items()})
        if task is not None:
            values.update(self._busy_parts(task, rates["busyTimeMs"]))
            values.update(_queue(task, rates))
            values.update(_lag(io, now_ms))
        for operator_name, group in self._groups.items():
            for name, value in group.values(sanitize_metric_name(operator_name)):
                values[name] = value
        return report

    def _busy_parts(self, task: Task, busy_ms: float) -> dict[str, float]:
        """Split `busy_ms` into metrics for computing, waiting and engine time.

        The split is proportional to the time spent on each during the last minute.
        """
        work = task.work
        spent = {"Computing": work.computing, "Waiting": work.waiting, "Engine": work.engine}
        rates = self._work_rates.compute(spent)
        total = sum(rates.values())
        return {
            f"busy{part}TimeMsPerSecond": busy_ms * rate / total if total else 0.0
            for part, rate in rates.items()
        }


def _queue(task: Task, rates: Mapping[str, float]) -> dict[str, float]:
    """Return the input queue length and the time to process it at the recent rate."""
    if task.gate is None:
        return {}
    records, input_rate = task.queued_records, rates["numRecordsIn"]
    return {
        "inputQueueRecords": records,
        "estimatedTimeToConsumeBuffersMs": records * rates["busyTimeMs"] / input_rate
        if input_rate
        else 0.0,
    }


def _lag(io: pb.IoMetrics, now_ms: int) -> dict[str, float]:
    """Return the `watermarkLag` metric, or nothing if the task has no finite watermark."""
    watermark = io.input_watermark
    if watermark == NO_TIMESTAMP and io.HasField("output_watermark"):
        watermark = io.output_watermark  # the task is a source or generates watermarks
    if watermark in (NO_TIMESTAMP, MAX_WATERMARK):
        return {}
    return {"watermarkLag": now_ms - watermark}


def _operator_counts(task: Task) -> dict[str, float]:
    """Return the record counts of each operator. The chain updates them once per batch."""
    counts: dict[str, float] = {}
    is_source = task.gate is None
    for name, (records_in, records_out) in task.chain.records_by_name().items():
        scope = sanitize_metric_name(name)
        counts[f"{scope}.numRecordsIn"] = records_out if is_source else records_in
        counts[f"{scope}.numRecordsOut"] = records_out
        is_source = False  # only the first operator of a chain can be a source
    return counts


def _count(counted: object, name: str) -> int:
    """Return the counter `name` of an input gate or result partition, or 0 if it has none.

    The result is also 0 if `counted` is None, as the gate of a source task is.
    """
    return int(getattr(counted, name, 0))
