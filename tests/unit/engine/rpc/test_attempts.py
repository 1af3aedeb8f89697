"""Tests for ordering attempts by start, including across JobManager leader changes."""

from __future__ import annotations

from flowyarn_engine.rpc.attempts import RUN_DIGITS, is_later, run_prefix

JOB = "12ab34" + "0" * 26


def test_attempt_id_prefixes_increase_with_each_restart_and_leader_change() -> None:
    runs = [
        run_prefix(JOB, *run)
        for run in [("1-a0", 0), ("1-a0", 1), ("1-a0", 300), ("2-b0", 17), ("10-c0", 2)]
    ]
    assert runs == sorted(runs) and {len(run) for run in runs} == {RUN_DIGITS}
    for index, run in enumerate(runs):
        verdicts = [is_later(f"{other_run}ffff-0", run) for other_run in runs]
        assert verdicts == [other > index for other in range(len(runs))]


def test_attempt_of_another_job_is_not_considered_a_later_attempt() -> None:
    other = run_prefix("ffffff" + "0" * 26, "9-a0", 9)
    assert not is_later(other, run_prefix(JOB, "1-a0", 0))


def test_attempt_id_prefix_ignores_a_leader_epoch_without_a_sequence_number() -> None:
    """This applies without high availability, where jobs end with their JobManager."""
    assert (
        run_prefix(JOB, "1234567812345678", 1)
        == run_prefix(JOB, "e1", 1)
        == "12ab34" + "0000" + "000001"
    )
