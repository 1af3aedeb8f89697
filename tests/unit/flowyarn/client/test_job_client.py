import json
import pickle
import struct
import threading

import pytest
from deadline import DEADLINE_S, HOUR_S

from flowyarn.client import job_client
from flowyarn.client.job_client import RestJobClient, failed_job
from flowyarn.client.rest_client import RestClient
from flowyarn.common.job_client import Restart
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import (
    ClusterUnreachableError,
    FlowyarnError,
    JobCancelledError,
    JobFailedError,
    JobNotFoundError,
)

JOB = "0123456789abcdef" * 2
PATH = f"/v1/jobs/{JOB}"


@pytest.fixture
def job(cluster):
    rest = RestClient(cluster.address, socket_path=cluster.socket_path)
    return RestJobClient(rest, JOB, sleep=lambda seconds: None)


def completed(**result):
    return 200, {"status": {"id": "COMPLETED"}, "job-execution-result": {"id": JOB, **result}}


def test_job_client_sends_rest_requests_to_get_the_status_and_to_cancel(cluster, job):
    cluster.answers["GET", f"{PATH}/status"] = 200, {"status": "RUNNING"}
    cluster.answers["PATCH", f"{PATH}?mode=cancel"] = 202, {}
    assert job.get_job_status().result() is JobStatus.RUNNING
    assert job.cancel().result() is None
    assert [request[0] for request in cluster.requests] == ["GET", "PATCH"]


def test_execution_result_is_polled_until_completed(cluster, job):
    running = 200, {"status": {"id": "IN_PROGRESS"}}
    done = completed(**{"application-status": "SUCCEEDED", "net-runtime": 42})
    cluster.answers["GET", f"{PATH}/execution-result"] = [running, running, done]
    result = job.get_job_execution_result().result()
    assert (str(result.get_job_id()), result.get_net_runtime()) == (JOB, 42)
    assert len(cluster.requests) == 3


def start_heartbeats(job, interval_s):
    earlier_threads = set(threading.enumerate())
    job.start_heartbeats(interval_s)
    return [
        thread
        for thread in set(threading.enumerate()) - earlier_threads
        if thread.name == "flowyarn-client-heartbeat"
    ]


@pytest.mark.parametrize("method", ["get_job_execution_result", "cancel"])
def test_heartbeat_thread_exits_when_the_client_sees_the_job_end(cluster, job, method):
    cluster.answers["PATCH", f"{PATH}/clientHeartbeat"] = 202, {}
    cluster.answers["GET", f"{PATH}/status"] = 200, {"status": "RUNNING"}
    cluster.answers["PATCH", f"{PATH}?mode=cancel"] = 202, {}
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "SUCCEEDED"}
    )
    [thread] = start_heartbeats(job, HOUR_S)
    getattr(job, method)().result()
    thread.join(DEADLINE_S)
    assert not thread.is_alive()


def test_heartbeats_outlast_a_short_outage_and_stop_after_a_long_one(monkeypatch):
    interval_s = 1 / 1024
    monkeypatch.setattr(job_client, "TAKEOVER_LIMIT_S", 3 * interval_s)
    is_reachable = [False, False, False, True, False, False, False, False, True]

    class IntermittentRestClient:
        def patch(self, path):
            if not is_reachable.pop(0):
                raise ClusterUnreachableError("connection refused")

        def get(self, path):
            return {"status": "RUNNING"}

    for thread in start_heartbeats(RestJobClient(IntermittentRestClient(), JOB), interval_s):
        thread.join(DEADLINE_S)
    assert is_reachable == [True]


def test_job_failure_includes_user_traceback(cluster, job):
    cause = {
        "class": "ValueError",
        "stack-trace": "ValueError: bad\n  somewhere",
        "message": "bad",
        "traceback": "Traceback (most recent call last):\n  at job.py\nValueError: bad\n",
        "task": "Map (1/2)#0",
        "detail": "in operator Map",
        "hint": "mend it",
    }
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "FAILED", "failure-cause": cause}
    )
    with pytest.raises(JobFailedError) as caught:
        job.get_job_execution_result().result()
    error = caught.value
    assert error.message == f"job {JOB} failed in Map (1/2)#0: ValueError: bad"
    assert error.cause_traceback == cause["traceback"].rstrip()
    assert error.detail.startswith("in operator Map\nTraceback")
    assert (error.task, error.hint) == ("Map (1/2)#0", "mend it")


def test_failure_without_message_shows_exception_class():
    cause = {"class": "AssertionError", "message": "", "stack-trace": "Traceback ..."}
    assert failed_job(JOB, cause).message == f"job {JOB} failed: AssertionError"
    assert failed_job(JOB, {}).message == f"job {JOB} failed: unknown cause"


def test_failure_cause_in_flink_format_is_parsed(cluster, job):
    cause = {"class": "java.lang.X", "stack-trace": "java.lang.X: no\n\tat y"}
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "FAILED", "failure-cause": cause}
    )
    with pytest.raises(JobFailedError, match="java.lang.X: no"):
        job.get_job_execution_result().result()


def test_canceled_job_raises_job_cancelled_error(cluster, job):
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "CANCELED"}
    )
    with pytest.raises(JobCancelledError, match=JOB):
        job.get_job_execution_result().result()


def test_unknown_job_raises_job_not_found_error(job):
    with pytest.raises(JobNotFoundError, match=JOB):
        job.get_job_status().result()


def test_unreachable_job_manager_is_retried_until_timeout():
    slept = []
    rest = RestClient("127.0.0.1:1")
    job = RestJobClient(rest, JOB, sleep=slept.append)
    with pytest.raises(ClusterUnreachableError, match=f"while waiting for job {JOB}") as caught:
        job.get_job_execution_result().result()
    assert "127.0.0.1:1 cannot be reached" in caught.value.detail
    assert 5.0 <= sum(slept) < 6.0


def chunk(*records):
    data = pickle.dumps(list(records))
    return struct.pack(">I", len(data)) + data


def test_collect_yields_records_in_order_until_job_ends(cluster, job):
    path = f"{PATH}/coordinators/{'ab' * 16}"
    cluster.answers["POST", path] = [
        (200, b"", {"X-Flow-Position": "0", "X-Flow-Finished": "false"}),
        (200, chunk(1, 2) + chunk(3), {"X-Flow-Position": "2", "X-Flow-Finished": "false"}),
        (200, chunk(4), {"X-Flow-Position": "3", "X-Flow-Finished": "true"}),
    ]
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "SUCCEEDED", "net-runtime": 1}
    )
    assert list(job.collect("ab" * 16)) == [1, 2, 3, 4]
    bodies = [body for method, _, _, body in cluster.requests if method == "POST"]
    assert bodies == [b'{"position": 0}', b'{"position": 0}', b'{"position": 2}']


def test_collect_raises_job_failure_after_yielding_received_records(cluster, job):
    path = f"{PATH}/coordinators/{'ab' * 16}"
    finished = {"X-Flow-Position": "1", "X-Flow-Finished": "true"}
    cluster.answers["POST", path] = 200, chunk(1), finished
    cluster.answers["GET", f"{PATH}/execution-result"] = completed(
        **{"application-status": "FAILED", "failure-cause": {"class": "E", "message": "m"}}
    )
    records = job.collect("ab" * 16)
    assert next(records) == 1
    with pytest.raises(JobFailedError, match="E: m"):
        next(records)


def test_job_progress_is_parsed_from_the_flink_job_details_response(cluster, job):
    cluster.answers["GET", PATH] = (
        200,
        {
            "state": "RUNNING",
            "duration": 1500,
            "vertices": [
                {
                    "id": "v",
                    "name": "Map",
                    "parallelism": 2,
                    "status": "RUNNING",
                    "metrics": {"read-records": 5, "write-records": 7},
                }
            ],
        },
    )
    progress = job.progress()
    (vertex,) = progress.vertices
    assert (progress.status, progress.duration_ms) == (JobStatus.RUNNING, 1500)
    assert (vertex.name, vertex.records_in, vertex.records_out) == ("Map", 5, 7)


def test_restart_details_are_polled_until_the_restored_checkpoint_is_known(cluster, job):
    details = {"state": "RESTARTING", "duration": 1500, "vertices": [], "restarts": 1}
    cluster.answers["GET", PATH] = 200, details

    def restarted(checkpoint):
        last = [{"cause": "ValueError: bad", "timestamp": 7, "checkpoint": checkpoint}]
        return 200, {"restarts": {"count": 1, "last": last}}

    cluster.answers["GET", f"{PATH}/exceptions"] = [restarted(None), restarted(17)]
    for checkpoint in (None, 17, 17):
        progress = job.progress()
        assert progress.restarts == 1
        assert progress.last_restarts == (Restart("ValueError: bad", 7, checkpoint),)
    assert [path for _, path, *_ in cluster.requests].count(f"{PATH}/exceptions") == 2


def test_get_accumulators_returns_user_accumulator_values_by_name(cluster, job):
    body = {"user-task-accumulators": [{"name": "n", "type": "Long", "value": "3"}]}
    cluster.answers["GET", f"{PATH}/accumulators"] = 200, body
    assert job.get_accumulators().result() == {"n": "3"}


def test_savepoints_are_triggered_and_awaited(cluster, job, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    accepted = 202, {"request-id": "t"}
    cluster.answers["POST", f"{PATH}/savepoints"] = cluster.answers["POST", f"{PATH}/stop"] = (
        accepted
    )
    running = 200, {"status": {"id": "IN_PROGRESS"}, "operation": None}
    done = 200, {"status": {"id": "COMPLETED"}, "operation": {"location": "/s/savepoint-1"}}
    cluster.answers["GET", f"{PATH}/savepoints/t"] = [running, done]
    assert job.trigger_savepoint("s").result() == "/s/savepoint-1"
    assert job.stop_with_savepoint(True).result() == "/s/savepoint-1"
    bodies = [json.loads(body) for method, *_, body in cluster.requests if method == "POST"]
    assert bodies == [{"target-directory": f"{tmp_path}/s"}, {"drain": True}]


def test_failed_savepoint_reports_cause(cluster, job):
    cluster.answers["POST", f"{PATH}/savepoints"] = 202, {"request-id": "t"}
    cause = {"class": "ClusterError", "stack-trace": "x", "message": "no", "detail": "disk full"}
    answer = {"status": {"id": "COMPLETED"}, "operation": {"failure-cause": cause}}
    cluster.answers["GET", f"{PATH}/savepoints/t"] = 200, answer
    with pytest.raises(FlowyarnError, match="^no\ndisk full$"):
        job.trigger_savepoint().result()
