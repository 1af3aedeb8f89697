"""Tests of the views of a completed job after its task objects are released."""

from __future__ import annotations

import pickle

from fake_cluster import FakeCluster, line_of

from flowyarn_engine.jobmanager.control import control_plane as cp
from flowyarn_engine.jobmanager.monitoring import views
from flowyarn_engine.jobmanager.monitoring.completed_jobs import CompletedJobs
from flowyarn_engine.rest import job_responses


def test_compact_storage_of_a_completed_job_preserves_its_rest_responses() -> None:
    cluster, ended = FakeCluster(5, 4), CompletedJobs()
    master = cluster.submit(line_of(3, 20))
    cluster.settle()
    cluster.take_checkpoint(master)
    cluster.cancel(master)
    summary = views.job_summary(master, 7)
    view = views.job_view(cluster.plane, master, 7)
    ended.add(summary, view)
    master.release_executions()
    job_view, line = ended.view(master.job_id, 7), ended.summary(master.job_id, 7)
    assert job_view is not None and line is not None
    for shape in (job_responses.job_details, job_responses.execution_result):
        assert shape(job_view) == shape(view)
    for vertex, before in zip(job_view.vertices, view.vertices, strict=True):
        assert job_responses.vertex_details(vertex, 7) == job_responses.vertex_details(before, 7)
    assert job_responses.job_summary(line) == job_responses.job_summary(summary)
    assert line.checkpoints is not None and line.checkpoints.history.last_completed is not None
    assert len(pickle.dumps(ended)) < 100 * 60  # 100 bytes for each of 60 subtasks
    assert list(master.executions.subtasks()) == []
    assert cluster.plane.handle(cp.CancelJob(master.job_id, 8)) == []
