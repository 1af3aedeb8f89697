"""Tests that a failed `flow apply` resumes the old version and loses no state."""

from __future__ import annotations

import io
import json
import signal
from types import SimpleNamespace
from typing import Any
from unittest import mock

import pytest

from flowyarn.client.job_client import RestJobClient
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import ClusterError
from flowyarn.tools.apply.discovery import discover_jobs, tag_job
from flowyarn.tools.apply.manifest import JobSpec
from flowyarn.tools.apply.upgrades import Upgrades
from flowyarn.tools.apply.versions import Version
from flowyarn.tools.launch import Submission
from flowyarn_engine.graph.job_file import write_job
from flowyarn_engine.graph.job_graph_pb2 import JobGraph

VERSION = Version("program", "options", "environment")
SPEC = JobSpec(name="job", program="job.py")


class Cluster:
    """A fake JobManager whose jobs never complete a checkpoint."""

    def __init__(self) -> None:
        self.submitted: list[JobGraph] = []
        self.states: dict[str, str] = {}
        self.checkpoints_begun = 0

    def check_version(self) -> None: ...

    def submit(self, graph: bytes, blobs: dict[str, bytes]) -> None:
        self.submitted.append(JobGraph.FromString(graph))

    def get(self, path: str) -> Any:
        if path == "/jobs/overview":
            return {
                "jobs": [
                    {
                        "jid": graph.job_id,
                        "state": self.states[graph.job_id],
                        "start-time": number,
                        "applied": json.loads(graph.configuration["$internal.applied"]),
                    }
                    for number, graph in enumerate(self.submitted)
                ]
            }
        if path.endswith("/config"):
            return {"interval": 1000}
        if path.endswith("/checkpoints"):
            return {
                "counts": {"completed": 0, "in_progress": 0},
                "latest": {"savepoint": None, "completed": None},
            }
        return {"status": {"id": "COMPLETED"}, "operation": {"location": "/savepoint-1"}}

    def post(self, path: str, body: Any = None) -> Any:
        if path.endswith("/job-file"):
            file = io.BytesIO()
            write_job(file, submission().graph, {})
            return SimpleNamespace(body=file.getvalue())
        self.checkpoints_begun += path.endswith("/checkpoints")
        return SimpleNamespace(json=lambda: {"request-id": "1"})


def submission() -> Submission:
    graph = JobGraph(name="job")
    tag_job(graph, "shop", SPEC, VERSION)
    return Submission(graph, {})


def upgrades_of(cluster: Any, sleep: Any = lambda seconds: None) -> Upgrades:
    return Upgrades(cluster, timeout_s=20, report=lambda line: None, sleep=sleep)


def runs(monkeypatch: pytest.MonkeyPatch) -> None:
    progress = SimpleNamespace(
        status=JobStatus.RUNNING,
        restarts=0,
        vertices=[SimpleNamespace(status="RUNNING")],
        waiting="",
    )
    monkeypatch.setattr(RestJobClient, "progress", lambda self: progress)


def test_starting_a_job_times_out_if_no_checkpoint_completes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    runs(monkeypatch)
    cluster = Cluster()
    monkeypatch.setattr(Upgrades, "_cancel", lambda self, job_id: None)
    with pytest.raises(ClusterError, match="did not become ready within 20 s"):
        upgrades_of(cluster).start("job", submission(), None)
    assert 1 < cluster.checkpoints_begun < 10


def test_upgrade_does_not_stop_job_on_cluster_of_another_version() -> None:
    cluster = mock.Mock()
    cluster.check_version.side_effect = ClusterError("another version")
    with pytest.raises(ClusterError, match="another version"):
        upgrades_of(cluster).upgrade("job", submission(), "0" * 32)
    assert cluster.mock_calls == [mock.call.check_version()]


def test_interrupted_upgrade_rolls_back_to_old_version(monkeypatch: pytest.MonkeyPatch) -> None:
    runs(monkeypatch)
    cluster = Cluster()
    monkeypatch.setattr(Upgrades, "_cancel", lambda self, job_id: None)

    def interrupted(seconds: float) -> None:
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        upgrades_of(cluster, interrupted).upgrade("job", submission(), "0" * 32)
    new, rollback = cluster.submitted
    assert new.savepoint_path == rollback.savepoint_path == "/savepoint-1"


def test_sigterm_while_an_upgrade_is_stopping_the_job_restarts_the_old_version() -> None:
    class Terminating(Cluster):
        def post(self, path: str, body: Any = None) -> Any:
            if path.endswith("/stop"):
                signal.raise_signal(signal.SIGTERM)
            return super().post(path, body)

    cluster, new = Terminating(), submission()
    new.graph.name = "new"
    with pytest.raises(KeyboardInterrupt):
        upgrades_of(cluster).upgrade("job", new, "0" * 32)
    [rollback] = cluster.submitted
    assert (rollback.name, rollback.savepoint_path) == ("job", "/savepoint-1")


def test_job_that_never_started_retains_its_initial_savepoint() -> None:
    """Killing `flow apply` or a cluster crash must not lose the state."""
    cluster = Cluster()
    upgrades_of(cluster)._submit(submission(), "/savepoint-1")
    cluster.states[cluster.submitted[0].job_id] = "CANCELED"
    [job] = discover_jobs(cluster, "shop")  # type: ignore[arg-type]
    assert job.state_path == "/savepoint-1"
