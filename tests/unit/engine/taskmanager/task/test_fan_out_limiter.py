from __future__ import annotations

from flowyarn_engine.taskmanager.task.fan_out_limiter import FanOutLimiter
from tests.unit.engine.taskmanager.tasks import Partition, rows


def fed(outflow: FanOutLimiter, partition: Partition, requested: int, per_row: float) -> int:
    """Emit `per_row` records for each row that the limiter allows, and return the row count."""
    count = outflow.rows(requested)
    partition.emit(rows(*range(round(count * per_row))))
    outflow.measured(count)
    return count


def test_input_rows_are_limited_by_output_capacity() -> None:
    partition = Partition()
    outflow = FanOutLimiter([partition])
    assert fed(outflow, partition, 1000, 1) == 1000
    partition.takes = 12
    assert fed(outflow, partition, 1000, 1) == 12
    partition.takes = 5000
    assert fed(outflow, partition, 1000, 1) == 1000


def test_input_row_limit_is_lower_when_each_row_produces_more_output() -> None:
    partition = Partition()
    partition.takes = 100
    many, few = FanOutLimiter([partition]), FanOutLimiter([partition])
    fed(many, partition, 1, 1000)
    assert fed(many, partition, 1000, 1000) == 1, "the limit is at least one record"
    fed(few, partition, 1000, 0.01)
    assert fed(few, partition, 5000, 0.01) == 5000
    assert fed(few, partition, 50_000, 0.01) == 10_000


def test_output_with_the_least_capacity_determines_the_input_row_limit() -> None:
    first, other = Partition(), Partition()
    outflow = FanOutLimiter([first, other])
    outflow.rows(100)
    other.emit(rows(*range(100)))
    first.emit(rows(*range(100)))
    outflow.measured(100)
    first.takes, other.takes = 50, 7
    assert outflow.rows(100) == 7


def test_output_with_few_records_limits_input_rows_by_its_own_fan_out() -> None:
    busy, rare = Partition(), Partition()
    outflow = FanOutLimiter([busy, rare])
    outflow.rows(128)
    busy.emit(rows(*range(128)))
    rare.emit(rows(0))
    outflow.measured(128)
    busy.takes, rare.takes = 5000, 7
    assert outflow.rows(5000) == 7 * 128


def test_task_without_outputs_is_not_limited() -> None:
    outflow = FanOutLimiter([])
    outflow.measured(10)
    assert outflow.rows(1000) == 1000
