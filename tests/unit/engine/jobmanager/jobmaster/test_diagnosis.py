"""Tests of the diagnosis rules, with metrics of unhealthy jobs and similar healthy jobs."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from flowyarn.records.batch import MAX_WATERMARK
from flowyarn_engine.jobmanager.jobmaster.diagnosis import (
    CheckpointStats,
    ErrorStats,
    Finding,
    Input,
    JobStats,
    SubtaskStats,
    VertexStats,
    diagnose,
)

MINUTE = 60_000
NOW = 100 * MINUTE


def ago(minutes: float) -> int:
    return int(NOW - minutes * MINUTE)


def vertex(name: str, *subtasks: SubtaskStats, reads: tuple[Input, ...] = ()) -> VertexStats:
    return VertexStats(name, name, reads, subtasks)


def findings(job: JobStats) -> list[Finding]:
    return list(diagnose(job))


def rules(job: JobStats) -> list[str]:
    return [finding.rule for finding in findings(job)]


# --------------------------------------------------------------------------------- event time


def source(watermark: int | None, moved: float, **more: Any) -> SubtaskStats:
    """Return stats of a source subtask whose watermark last advanced `moved` minutes ago."""
    return SubtaskStats(watermark=watermark, watermark_since_ms=ago(moved), **more)


#: A subtask with an open window. Its own watermark is irrelevant.
WINDOW = SubtaskStats(awaits_event_time=True)


def joined(north: SubtaskStats, south: SubtaskStats, last: SubtaskStats = WINDOW) -> JobStats:
    """Return stats of a window over a union of two sources, with a map after `south`."""
    window = vertex("window", last, reads=(Input("north", True), Input("map", True)))
    between = vertex("map", replace(south, records_since_ms=0), reads=(Input("south"),))
    vertices = (vertex("north", north), vertex("south", south), between, window)
    return JobStats(NOW, ago(60), vertices=vertices)


def test_stalled_event_time_warning_names_the_source_that_emits_no_records() -> None:
    [finding] = findings(joined(source(900, 0), source(500, 6, records_since_ms=ago(6))))
    assert finding.rule == "event-time"
    assert finding.sentence == (
        "Event time has stalled for 6 min: waiting for south, which emits no records"
    )
    assert "with_idleness" in finding.advice
    assert finding.since_ms == ago(6)


def test_stalled_event_time_warning_names_the_source_without_watermarks() -> None:
    [finding] = findings(joined(source(900, 0), source(None, 6, records_since_ms=ago(6))))
    assert finding.sentence.endswith("for 6 min: waiting for south, which emits no records")
    [finding] = findings(joined(source(900, 0), source(None, 6, records_since_ms=ago(0))))
    assert finding.sentence.endswith("south, which emits records but no watermarks")
    assert "assign a WatermarkStrategy" in finding.advice


def test_stalled_event_time_warning_names_a_downstream_watermark_assigner() -> None:
    job = joined(source(900, 0), source(None, 60))
    north, south, between, window = job.vertices
    stamped = replace(between, subtasks=(source(500, 6),))
    [finding] = findings(replace(job, vertices=(north, south, stamped, window)))
    assert "waiting for map, " in finding.sentence


def counted(*subtasks: SubtaskStats) -> JobStats:
    """Return stats of a job with one source and a downstream window."""
    window = vertex("count", WINDOW, reads=(Input("events", keyed=True),))
    return JobStats(NOW, ago(60), vertices=(vertex("events", *subtasks), window))


def test_stalled_event_time_warning_names_a_source_subtask_whose_watermark_is_stuck() -> None:
    still = source(500, 6, records_since_ms=ago(0))
    [finding] = findings(joined(source(900, 0), still))
    assert "south, whose records do not advance the watermark" in finding.sentence
    [finding] = findings(counted(source(900, 0), still, source(950, 0)))
    assert "waiting for events (2/3), whose records" in finding.sentence
    [finding] = findings(counted(still))
    assert "a split may be idle" in finding.sentence, "such as a topic partition"
    assert not rules(counted(replace(still, watermark_since_ms=ago(4)))), "files may be unordered"


def test_stalled_event_time_is_not_reported_across_a_one_to_one_edge() -> None:
    events = vertex("events", source(900, 0), source(500, 6))
    line = vertex("timers", WINDOW, reads=(Input("events", direct=True),))
    assert not rules(JobStats(NOW, ago(60), vertices=(events, line)))


def test_stalled_event_time_is_not_reported_without_windows_or_timers() -> None:
    assert not rules(joined(source(900, 0), source(500, 6), last=SubtaskStats()))


@pytest.mark.parametrize(
    ("north", "south"),
    [
        pytest.param(source(900, 0), source(500, 0.9), id="stalled for under a minute"),
        pytest.param(source(900, 7), source(500, 8), id="all sources stalled"),
        pytest.param(source(900, 0), source(500, 6, idle=True), id="source is marked idle"),
        pytest.param(source(900, 0), source(MAX_WATERMARK, 6), id="source has finished"),
        pytest.param(source(900, 0), source(950, 6), id="source is ahead"),
        pytest.param(source(900, 0), source(500, 6, pressed=0.9), id="source is backpressured"),
    ],
)
def test_stalled_event_time_is_not_reported_for_healthy_sources(
    north: SubtaskStats, south: SubtaskStats
) -> None:
    assert not rules(joined(north, south))


# ---------------------------------------------------------------------------------- bottleneck


def line(pressed: SubtaskStats, *slow: SubtaskStats, **edge: Any) -> JobStats:
    """Return stats of a pipeline with a source, a slow operator and an idle sink."""
    vertices = (
        vertex("clicks", pressed),
        vertex("score", *slow, reads=(Input("clicks", **edge),)),
        vertex("sink", SubtaskStats(busy=0.01), reads=(Input("score"),)),
    )
    return JobStats(NOW, ago(60), vertices=vertices)


WAITS = SubtaskStats(pressed=0.99, pressed_since_ms=ago(7))
SLOW = SubtaskStats(busy=0.98, records=50)


def test_bottleneck_is_the_first_vertex_without_backpressure() -> None:
    [finding] = findings(line(WAITS, SLOW))
    assert finding.rule == "bottleneck"
    assert (
        finding.sentence == "score has been causing backpressure for 7 min: subtask 0 is 98% busy"
    )
    assert "flow rescale" in finding.advice
    assert finding.since_ms == ago(7)


def test_data_skew_warning_names_the_busiest_subtask_and_its_share_of_the_records() -> None:
    rest = SubtaskStats(busy=0.01, records=1)
    [finding] = findings(line(WAITS, rest, SLOW, rest, keyed=True))
    assert finding.sentence.endswith(
        "subtask 1 is 98% busy and receives 96% of the records: a few keys dominate"
    )
    [finding] = findings(line(WAITS, rest, SLOW, rest))
    assert "rebalance" in finding.advice
    [finding] = findings(line(WAITS, SLOW, SLOW, SLOW, keyed=True))
    assert "of the records" not in finding.sentence


@pytest.mark.parametrize(
    "job",
    [
        pytest.param(
            line(replace(WAITS, pressed_since_ms=ago(4)), SLOW), id="backpressured for only 4 min"
        ),
        pytest.param(line(replace(WAITS, catches_up=True), SLOW), id="backlog is shrinking"),
        pytest.param(line(SubtaskStats(busy=0.9), SLOW), id="busy without backpressure"),
        pytest.param(line(WAITS, SubtaskStats(busy=0.4)), id="no operator is busy"),
    ],
)
def test_bottleneck_is_not_reported_without_lasting_backpressure_from_a_busy_operator(
    job: JobStats,
) -> None:
    assert not rules(job)


# --------------------------------------------------------------------- errors and checkpoints


def failed(*errors: tuple[str, str, float], restarts: int = 0) -> JobStats:
    """Return stats of a job that restarted for each `(error, record, minutes ago)`."""
    error_stats = tuple(
        ErrorStats(message, record, ago(minutes)) for message, record, minutes in errors
    )
    return JobStats(NOW, None, restarts or len(error_stats), error_stats)


PRICE = "ValueError (order_import.py, line 15)"


def test_repeated_error_warning_states_whether_the_same_record_failed_each_time() -> None:
    same = [(PRICE, "order=1000", minutes) for minutes in (3.0, 2.0, 1.0)]
    [finding] = findings(failed(*same))
    assert finding.sentence == (
        f"Restarted 3 times for the same error: {PRICE}, with the same record each time"
    )
    assert "1000" not in finding.sentence + finding.advice, "record contents are private"
    [finding] = findings(failed(("KeyError", "", 4), *same, restarts=20))
    assert finding.sentence.startswith("Restarted 20 times, 3 of the last 4 for the same error")
    [finding] = findings(failed(*same[:2], (PRICE, "order=7", 1)))
    assert "same record" not in finding.sentence


def test_repeated_error_warning_requires_three_recent_identical_errors() -> None:
    assert not rules(failed((PRICE, "", 2), (PRICE, "", 1)))
    assert not rules(failed((PRICE, "", 3), ("KeyError", "", 2), (PRICE, "", 1)))
    assert not rules(failed(*[(PRICE, "", minutes) for minutes in (13.0, 12.0, 11.0)]))


@pytest.mark.parametrize(
    ("runs", "figures", "end"),
    [
        (
            60,
            CheckpointStats(5000, ago(2), "Sink (1/1)"),
            "2 min: the pending checkpoint is waiting for Sink (1/1)",
        ),
        (60, CheckpointStats(5000, ago(2), failed=True), "2 min: the last one failed"),
        (3, CheckpointStats(5000), "3 min"),
        (60, CheckpointStats(5000, ago(1.2), "Sink (1/1)"), None),  # a normal delay under load
        (1.2, CheckpointStats(5000, ago(9)), None),  # just restarted
        (60, CheckpointStats(10 * MINUTE, ago(30), "Sink (1/1)"), None),  # a long interval
        (60, None, None),
    ],
)
def test_overdue_checkpoint_is_reported(
    runs: float, figures: CheckpointStats | None, end: str | None
) -> None:
    results = findings(JobStats(NOW, ago(runs), checkpoints=figures))
    expected = [f"No checkpoint has completed for {end}"] if end else []
    assert [finding.sentence for finding in results] == expected


# ------------------------------------------------------------------------ backlog and state growth


def reading(pending: float, least: float, since: float, records: float = 100) -> JobStats:
    """Return stats of a source whose backlog was smallest `since` minutes ago."""
    first = SubtaskStats(
        records=records, pending=pending, least_pending=least, least_pending_ms=ago(since)
    )
    other = SubtaskStats(records=records, pending=3, least_pending=3, least_pending_ms=NOW)
    return JobStats(NOW, ago(60), vertices=(vertex("orders", first, other),))


def test_growing_source_backlog_is_reported() -> None:
    [finding] = findings(reading(90_000, 30_000, since=20))
    assert finding.rule == "falls-behind" and finding.since_ms == ago(20)
    expected = (
        "orders has been falling behind for 20 min: "
        "90,000 records are pending, an increase of 60,000"
    )
    assert finding.sentence == expected


@pytest.mark.parametrize(
    "job",
    [
        reading(90_000, 90_000, since=0),  # catching up on a backlog
        reading(90_000, 30_000, since=10),  # a peak
        reading(900, 30, since=50),  # a backlog of a few seconds
        reading(90_000, 85_000, since=50),  # a roughly constant backlog
    ],
)
def test_source_that_keeps_up_is_not_reported(job: JobStats) -> None:
    assert rules(job) == []


def grown(*mebibytes: int) -> JobStats:
    return JobStats(NOW, ago(60), state_bytes=tuple(size_mib << 20 for size_mib in mebibytes))


def test_state_growing_for_a_day_is_reported() -> None:
    [finding] = findings(grown(*range(1000, 2800, 200)))
    assert finding.rule == "state-grows"
    assert finding.sentence == ("State has grown continuously for 1 d, from 1,000 to 2,600 MiB")


@pytest.mark.parametrize(
    "job",
    [
        grown(*range(1000, 2600, 200)),  # less than a day
        # growth paused as windows closed
        grown(1000, 1200, 1400, 1600, 1800, 2000, 2000, 2200, 2400),
        grown(*range(1000, 1090, 10)),  # negligible growth
        grown(*range(1, 10)),  # negligible size
    ],
)
def test_normal_state_growth_is_not_reported(job: JobStats) -> None:
    assert rules(job) == []


def test_metrics_are_ignored_until_the_job_runs() -> None:
    ill = joined(source(900, 0), source(500, 6))
    late = CheckpointStats(5000, ago(50))
    assert not rules(replace(ill, runs_since_ms=None, checkpoints=late))


def test_dead_letter_count_is_reported() -> None:
    assert diagnose(JobStats(NOW)) == ()
    (finding,) = diagnose(JobStats(NOW, dead_letter=1204))
    assert finding.sentence == "1,204 records were dead-lettered because a function failed"
