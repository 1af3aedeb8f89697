"""Tests of `JobStore`, which persists jobs across JobManager failovers, on a real disk."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import StateError
from flowyarn_engine.checkpoint.files import LocalFiles
from flowyarn_engine.checkpoint.store import NotLeaderError
from flowyarn_engine.jobmanager.jobmaster.job_messages import NO_PAST, JobEnd
from flowyarn_engine.jobmanager.storage.job_store import JobStore
from flowyarn_engine.rpc.commands import failure
from tests.unit.engine.jobmanager.graphs import graph

JOB = "1" * 32
BLOBS = {hashlib.sha256(data).hexdigest(): data for data in (b"one", b"two")}


def leader(directory: Path) -> JobStore:
    store = JobStore(LocalFiles(), str(directory))
    store.lead()
    return store


def test_next_leader_recovers_the_latest_job_graph_with_its_restart_count_and_blobs(
    tmp_path: Path,
) -> None:
    first = leader(tmp_path)
    job = graph("source*2 -HASH-> sum*2")
    first.keep(job, BLOBS)
    job.vertices[1].parallelism = 3
    first.restarted(job, 4)
    second = leader(tmp_path)
    assert second.job_ids() == [JOB]
    stored = second.read(JOB)
    assert (stored.graph, stored.restarts, stored.end) == (job, 4, None)
    assert second.read_blobs(JOB) == BLOBS
    assert [path.name for path in (tmp_path / "jobs" / JOB).glob("graph-*")] == ["graph-4"]


def test_job_store_reads_version_1_format(tmp_path: Path) -> None:
    store = leader(tmp_path)
    store.keep(graph("source"), BLOBS)
    data = graph("source").SerializeToString()
    sealed = b"flowyarn job 1\n" + hashlib.sha256(data).digest() + data
    (tmp_path / "jobs" / JOB / "graph-0").write_bytes(sealed)
    stored = store.read(JOB)
    assert (stored.graph, stored.past) == (graph("source"), NO_PAST)


def test_next_leader_knows_whether_a_job_has_run(tmp_path: Path) -> None:
    leader(tmp_path).keep(graph("source"), BLOBS)
    second = leader(tmp_path)
    second.restarted(graph("source"), 1)
    assert not second.read(JOB).has_run, "a takeover is not a run"
    second.deployed(JOB)
    second.deployed(JOB)
    assert leader(tmp_path).read(JOB).has_run


def test_job_stored_by_version_0_1_counts_as_having_run(tmp_path: Path) -> None:
    directory = tmp_path / "jobs" / JOB
    directory.mkdir(parents=True)
    data = graph("source").SerializeToString()
    (directory / "graph-0").write_bytes(b"flowyarn job 1\n" + hashlib.sha256(data).digest() + data)
    assert leader(tmp_path).read(JOB).has_run


def test_job_result_is_retained_until_job_is_removed(tmp_path: Path) -> None:
    store = leader(tmp_path)
    store.keep(graph("source"), BLOBS)
    end = JobEnd(JobStatus.FAILED, 5, 7, failure("ValueError", "bad", task="Map (1/2)"))
    store.ended(JOB, end)
    assert leader(tmp_path).read(JOB).end == end
    assert not (tmp_path / "jobs" / JOB / "blobs.zip").exists()
    leader(tmp_path).discard(JOB)
    assert leader(tmp_path).job_ids() == []


def test_deposed_leader_cannot_modify_store(tmp_path: Path) -> None:
    first = leader(tmp_path)
    first.keep(graph("source"), BLOBS)
    second = leader(tmp_path)
    assert (first.leads(), second.leads()) == (False, True)
    with pytest.raises(NotLeaderError, match="another JobManager has taken over"):
        first.keep(graph("source", "2" * 32), {})
    with pytest.raises(NotLeaderError):
        first.ended(JOB, JobEnd(JobStatus.FINISHED, 1, 2))
    with pytest.raises(NotLeaderError):
        first.discard(JOB)
    assert (second.job_ids(), second.read(JOB).end) == ([JOB], None)


@pytest.mark.parametrize(
    ("name", "content", "detail"),
    [
        ("graph-0", b"", "this version of flowyarn cannot read the job graph"),
        ("graph-0", None, "the job graph does not match its checksum"),
        ("end", b"{}", "cannot parse the job result: 'failure'"),
    ],
)
def test_corrupt_job_error_reports_path_and_reason(
    name: str, content: bytes | None, detail: str, tmp_path: Path
) -> None:
    store = leader(tmp_path)
    store.keep(graph("source"), BLOBS)
    path = tmp_path / "jobs" / JOB / name
    path.write_bytes(path.read_bytes()[:-1] if content is None else content)
    with pytest.raises(StateError) as caught:
        store.read(JOB)
    assert str(path.parent) in caught.value.message
    assert caught.value.detail == detail


def test_reading_directory_without_job_raises_state_error(tmp_path: Path) -> None:
    store = leader(tmp_path)
    (tmp_path / "jobs" / "something").mkdir()
    with pytest.raises(StateError, match="something cannot be read") as caught:
        store.read("something")
    assert caught.value.detail == "the directory contains no job graph"


def test_corrupt_blobs_raise_state_error(tmp_path: Path) -> None:
    store = leader(tmp_path)
    store.keep(graph("source"), BLOBS)
    path = tmp_path / "jobs" / JOB / "blobs.zip"
    path.write_bytes(path.read_bytes()[:-9])
    with pytest.raises(StateError, match="cannot be read"):
        store.read_blobs(JOB)
