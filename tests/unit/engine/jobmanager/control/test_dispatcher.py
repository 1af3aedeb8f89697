from __future__ import annotations

import json
from collections.abc import Callable

import pytest

from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import APPLIED
from flowyarn_engine.jobmanager.control.dispatcher import (
    Accept,
    DiscardJob,
    Dispatcher,
    Ended,
    Expire,
    RejectJob,
    Submit,
)
from flowyarn_engine.jobmanager.jobmaster.job_master import JobMaster
from flowyarn_engine.jobmanager.jobmaster.job_messages import Cancel
from flowyarn_engine.jobmanager.jobmaster.restart_strategy import NoRestart
from tests.unit.engine.jobmanager.graphs import graph


def ended(dispatcher: Dispatcher, job_id: str, at_ms: int) -> list[object]:
    master = JobMaster(graph("source", job_id), "e1", NoRestart(), 0)
    dispatcher.add(master)
    master.handle(Cancel(at_ms))
    return list(dispatcher.handle(Ended(job_id, at_ms)))


def test_duplicate_submission_is_rejected() -> None:
    dispatcher = Dispatcher(10, 1_000)
    job = graph("source")
    assert dispatcher.handle(Submit(job)) == [Accept(job)]
    dispatcher.add(JobMaster(job, "e1", NoRestart(), 0))
    [refusal] = dispatcher.handle(Submit(job))
    assert isinstance(refusal, RejectJob)
    assert "already been submitted" in refusal.reason.message


def spoil(change: Callable[[graph_pb.JobGraph], None]) -> graph_pb.JobGraph:
    job = graph("source*2 -HASH-> sink*2")
    change(job)
    return job


@pytest.mark.parametrize(
    ("job", "reason"),
    [
        (spoil(lambda job: setattr(job, "format_version", 9)), "format 9"),
        (spoil(lambda job: setattr(job, "job_id", "../etc")), "32 hex digits"),
        (spoil(lambda job: setattr(job, "name", "x" * 1001)), "1,001 characters"),
        (spoil(lambda job: job.ClearField("vertices")), "no operators"),
        (spoil(lambda job: setattr(job.vertices[1], "id", job.vertices[0].id)), "same id"),
        (spoil(lambda job: setattr(job.vertices[0], "parallelism", 0)), "parallelism 0"),
        (spoil(lambda job: setattr(job.vertices[0], "parallelism", 999)), "parallelism 999"),
        (spoil(lambda job: setattr(job.edges[0], "target", "nowhere")), "edge 0"),
    ],
    ids=["format", "id", "name", "empty", "twice", "zero", "wide", "edge"],
)
def test_invalid_job_graph_is_rejected(job: graph_pb.JobGraph, reason: str) -> None:
    [refusal] = Dispatcher(10, 1_000).handle(Submit(job))
    assert isinstance(refusal, RejectJob)
    assert reason in refusal.reason.message


def test_completed_jobs_are_evicted_beyond_capacity() -> None:
    dispatcher = Dispatcher(2, 1_000)
    assert ended(dispatcher, "1" * 32, 1) == []
    assert ended(dispatcher, "2" * 32, 2) == []
    assert ended(dispatcher, "3" * 32, 3) == [DiscardJob("1" * 32)]
    assert dispatcher.job("1" * 32) is None
    assert [master.job_id[0] for master in dispatcher.jobs()] == ["2", "3"]


def test_completed_jobs_expire() -> None:
    dispatcher = Dispatcher(10, 1_000)
    ended(dispatcher, "1" * 32, 5)
    assert dispatcher.handle(Expire(1_004)) == []
    assert dispatcher.handle(Expire(1_005)) == [DiscardJob("1" * 32)]


def applied(job_id: str, name: str) -> graph_pb.JobGraph:
    job = graph("source", job_id)
    job.configuration[APPLIED] = json.dumps({"directory": "shop", "name": name})
    return job


def test_latest_run_of_each_job_deployed_by_flow_apply_is_never_evicted() -> None:
    """Otherwise `flow apply` would rerun a finished job, or start a suspended job without its
    state.
    """
    dispatcher = Dispatcher(2, 1_000)
    for at_ms, name in enumerate("aba"):
        master = JobMaster(applied(str(at_ms) * 32, name), "e1", NoRestart(), at_ms)
        dispatcher.add(master)
        master.handle(Cancel(at_ms))
        assert dispatcher.handle(Ended(master.job_id, at_ms)) == []
    assert dispatcher.handle(Expire(99_999)) == [DiscardJob("0" * 32)]
    assert [master.job_id for master in dispatcher.jobs()] == ["1" * 32, "2" * 32]


def test_jobs_that_are_never_evicted_leave_room_for_other_jobs() -> None:
    """Otherwise a job would vanish when it ends, before its client has seen the result."""
    dispatcher = Dispatcher(1, 1_000)
    jobs = [applied("0" * 32, "a"), graph("source", "1" * 32), graph("source", "2" * 32)]
    evicted = []
    for at_ms, job in enumerate(jobs):
        master = JobMaster(job, "e1", NoRestart(), at_ms)
        dispatcher.add(master)
        master.handle(Cancel(at_ms))
        evicted.append(dispatcher.handle(Ended(master.job_id, at_ms)))
    assert evicted == [[], [], [DiscardJob("1" * 32)]]


def test_job_deployed_by_flow_apply_cannot_be_submitted_again_while_it_runs() -> None:
    """Concurrent `flow apply` calls, such as from CI and a terminal, must not start a job twice."""
    dispatcher = Dispatcher(2, 1_000)
    dispatcher.add(JobMaster(applied("1" * 32, "a"), "e1", NoRestart(), 0))
    [refusal] = dispatcher.handle(Submit(applied("2" * 32, "a")))
    assert isinstance(refusal, RejectJob)
    assert f"job {'1' * 32} is already running for this entry" in refusal.reason.message
    assert isinstance(dispatcher.handle(Submit(applied("3" * 32, "b")))[0], Accept)
