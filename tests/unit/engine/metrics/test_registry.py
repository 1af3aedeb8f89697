from __future__ import annotations

from flowyarn_engine.metrics.registry import OperatorMeter, OperatorMetricGroup


def test_metrics_are_reported_by_fully_qualified_name() -> None:
    group = OperatorMetricGroup()
    group.counter("lines").inc(3)
    group.counter("lines").dec()
    group.gauge("size", lambda: 7)
    group.add_group("kafka").counter("fetches").inc()
    group.add_group("partition", "3").counter("lag").inc(9)
    group.add_group("v 1.0").counter("a,b").inc()
    assert dict(group.values("Source__Map")) == {
        "Source__Map.lines": 2,
        "Source__Map.size": 7,
        "Source__Map.kafka.fetches": 1,
        "Source__Map.partition:3.lag": 9,
        "Source__Map.v_1_0.a_b": 1,
    }


def test_distribution_reports_count_sum_min_max_and_mean() -> None:
    group = OperatorMetricGroup()
    assert dict(OperatorMetricGroup().values()) == {}
    distribution = group.distribution("length")
    assert dict(group.values()) == {"length_count": 0, "length_sum": 0}
    for value in (4, 2, 9):
        distribution.update(value)
    assert dict(group.values()) == {
        "length_count": 3,
        "length_sum": 15,
        "length_min": 2,
        "length_max": 9,
        "length_mean": 5,
    }


def test_meter_reports_events_per_second_over_its_time_span() -> None:
    now = 0.0
    meter = OperatorMeter(60, clock_s=lambda: now)
    meter.mark_event(10)
    now = 10.0
    assert meter.get_rate() == 1.0
    for second in range(11, 200):
        now = float(second)
        meter.mark_event(5)
        meter.get_rate()
    assert meter.get_count() == 10 + 189 * 5
    assert 4.9 < meter.get_rate() < 5.1


def test_gauge_that_raises_is_omitted() -> None:
    group = OperatorMetricGroup()
    group.gauge("broken", lambda: 1 // 0)
    group.counter("fine").inc()
    assert dict(group.values()) == {"fine": 1}
