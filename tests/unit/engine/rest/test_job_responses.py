"""Tests for REST job responses: percentiles, failures, backpressure and rates."""

from __future__ import annotations

from typing import Any

import pytest

from flowyarn_engine.jobmanager.jobmaster.diagnosis import excluded_hosts
from flowyarn_engine.jobmanager.jobmaster.host_exclusions import Exclusion
from flowyarn_engine.jobmanager.jobmaster.states import ExecutionState
from flowyarn_engine.jobmanager.monitoring.views import (
    AttemptView,
    FailureView,
    IoView,
    SubtaskView,
    VertexView,
)
from flowyarn_engine.rest import job_responses, metrics
from flowyarn_engine.rpc import control_pb2 as pb


@pytest.mark.parametrize(
    ("values", "quartiles"),
    [
        ([7], (7, 7, 7, 7)),
        # Values returned by Flink 1.20.1 for two subtasks.
        ([12, 17], (12, 14, 17, 17)),
        ([40061, 38832], (38832, 39446, 40061, 40061)),
        ([1, 2, 3, 4, 5, 6, 7], (2, 4, 6, 7)),
    ],
)
def test_percentiles_in_subtask_summaries_match_flink(
    values: list[int], quartiles: tuple[int, ...]
) -> None:
    spread: dict[str, Any] = job_responses._spread(values)
    assert tuple(spread[name] for name in ("p25", "median", "p75", "p95")) == quartiles
    assert (spread["min"], spread["max"], spread["sum"]) == (min(values), max(values), sum(values))


def test_stack_trace_starts_with_failure_reason() -> None:
    """Dashboards and scripts show only the first line."""
    traceback = (
        'Traceback (most recent call last):\n  File "job.py"\nValueError: no price\nin line 7\n'
    )
    failure = pb.Failure(
        error_class="ValueError",
        message="no price\nin line 7",
        traceback=traceback,
        detail="in Map",
    )
    view = FailureView(failure, 0, "Map (1/2)#0", "manager", "host", 0, 0)
    entry = job_responses._history_entry(view)
    assert entry["stacktrace"] == f"ValueError: no price\n{traceback}in Map"


def test_failure_without_traceback_does_not_repeat_message() -> None:
    failure = pb.Failure(error_class="TaskManagerLost", message="it is gone", hint="look there")
    view = FailureView(failure, 0, "", "", "", -1, -1)
    lines = "TaskManagerLost: it is gone\nHint: look there"
    assert job_responses._history_entry(view)["stacktrace"] == lines


def test_failure_is_summarized_in_one_line() -> None:
    failure = pb.Failure(error_class="ValueError", message="no price\nin line 7")
    view = FailureView(failure, 0, "Map #1 (1/2)#3", "manager", "host", 0, 3)
    assert view.one_line_summary() == "ValueError: no price in Map #1 (1/2) on host"
    failure.traceback = '  File "/a/lib.py", line 3, in f\n  File "/a/job.py", line 12, in g\n'
    assert (
        view.one_line_summary() == "ValueError: no price in Map #1 (1/2) on host (job.py, line 12)"
    )
    nameless = FailureView(pb.Failure(error_class="KeyError"), 0, "", "", "", -1, -1)
    assert nameless.one_line_summary() == "KeyError"


def test_exception_that_excluded_a_host_is_removed_without_access_to_logs() -> None:
    exclusion = Exclusion("a", "", 2, "KeyError", "KeyError: 'a secret'", 0, 60_000, 0)
    [finding] = excluded_hosts([exclusion], 0)
    job = {
        "diagnosis": [{"rule": finding.rule, "sentence": finding.sentence}],
        "excluded-hosts": [{"host": "a", "reason": exclusion.reason}],
    }
    redacted = str(job_responses.without_logs(job))
    assert (str(job).count("a secret"), redacted.count("a secret")) == (2, 0)
    assert redacted.count("2 failures, the last on a") == 2


def attempt(index: int, state: ExecutionState, **metrics: float) -> SubtaskView:
    """Return a subtask with an hour of accumulated busy time and the specified current metrics."""
    io = IoView(busy_ms=3_600_000)
    over = state.terminal
    view = AttemptView(
        *("a", index, 0, state, "host", "manager", {}, {}, 0, -1, 3_600_000, io, True, over, None),
        metrics,
        None,
    )
    return SubtaskView(index, view, ())


def test_backpressure_response_uses_the_current_metrics_of_running_subtasks_only() -> None:
    waits = {"backPressuredTimeMsPerSecond": 900.0, "busyTimeMsPerSecond": 100.0}
    subtasks = (
        attempt(0, ExecutionState.FINISHED, **waits),
        attempt(1, ExecutionState.RUNNING, idleTimeMsPerSecond=0.0, **waits),
    )
    vertex = VertexView(
        *("v", "v", "default", 2, 128, ExecutionState.RUNNING, {}, 0, -1, 1, IoView()),
        complete=False,
        subtasks=subtasks,
        operators=(),
    )
    answer = job_responses.back_pressure(vertex, now_ms=7)
    assert answer["backpressureLevel"] == "high"
    (subtask,) = answer["subtasks"]
    assert (subtask["subtask"], subtask["ratio"], subtask["busyRatio"], subtask["idleRatio"]) == (
        1,
        0.9,
        0.1,
        0.0,
    )


def test_terminated_task_keeps_its_record_counts_but_reports_zero_per_second_rates() -> None:
    """Otherwise, sums of rates across subtasks or jobs would include the task indefinitely."""
    reported = {
        "Map.numRecordsIn": 9.0,
        "Map.numRecordsInPerSecond": 3.0,
        "numRecordsInPerSecond": 3.0,
    }
    running = metrics.attempt_metrics(attempt(0, ExecutionState.RUNNING, **reported).current)
    ended = metrics.attempt_metrics(attempt(0, ExecutionState.CANCELED, **reported).current)
    assert [running[name] for name in reported] == [9, 3, 3]
    assert [ended[name] for name in reported] == [9, 0, 0]
