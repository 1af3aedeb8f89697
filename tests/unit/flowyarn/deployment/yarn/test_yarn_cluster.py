import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.deployment.status_line import StatusLine
from flowyarn.deployment.yarn.cluster_specification import ClusterSpecification
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.start_up import StartUp
from flowyarn.deployment.yarn.yarn_cluster import YarnCluster
from flowyarn.deployment.yarn.yarn_job_client import YarnJobClient
from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    JobFailedError,
    NoResourceError,
    UsageError,
)
from flowyarn.hadoop.application_directory import JobManagerAddress, JobResult

ID = "application_1_0001"
JOB = "0" * 32
TOKEN = "0123456789abcdef"
RUNNING = {"id": ID, "state": "RUNNING", "user": "me", "queue": "root.default"}


@pytest.fixture
def cluster(yarn: Any, hadoop: HadoopConfiguration) -> YarnCluster:
    yarn.answers[f"/apps/{ID}"] = {"app": RUNNING}
    return YarnCluster({}, ID, hadoop=hadoop)


def at(rest: str, attempt: int = 1) -> JobManagerAddress:
    return JobManagerAddress(
        application_id=ID, attempt=attempt, epoch=str(attempt), mode="session", rest=rest, rpc="h:1"
    )


class JobManager:
    """A fake JobManager REST server that serves `answers`, keyed by the path below `/v1`."""

    def __init__(self) -> None:
        self.answers: dict[str, Any] = {}
        self.tokens: list[str | None] = []
        manager = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                manager.tokens.append(self.headers.get("Authorization"))
                answer = manager.answers.get(self.path.removeprefix("/v1"))
                data = json.dumps(answer).encode()
                self.send_response(200 if answer is not None else 404)
                self.send_header("Content-Length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            def log_message(self, *args: object) -> None:
                pass

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_address[1]}"
        self._thread = threading.Thread(target=self._server.serve_forever, args=(0.01,))
        self._thread.start()

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()


@pytest.fixture
def job_manager() -> Iterator[JobManager]:
    server = JobManager()
    yield server
    server.close()


def test_malformed_application_id_is_rejected(hadoop: HadoopConfiguration) -> None:
    with pytest.raises(UsageError, match="is not an application ID"):
        YarnCluster({}, "application_1", hadoop=hadoop)


def test_rest_client_uses_address_and_token_from_application_directory(
    cluster: YarnCluster, job_manager: JobManager
) -> None:
    cluster.directory.create()
    cluster.directory.write_credentials(TOKEN, b"")
    cluster.directory.write_address(at(job_manager.url))
    job_manager.answers["/overview"] = {"taskmanagers": 2}
    assert cluster.rest().get("/overview") == {"taskmanagers": 2}
    assert job_manager.tokens == [f"Bearer {TOKEN}"]


def test_cluster_lookup_errors_name_the_cause(cluster: YarnCluster, yarn: Any) -> None:
    with pytest.raises(ClusterError, match="JobManager of application_1_0001 is not up"):
        cluster.address()
    with pytest.raises(AuthenticationError, match="the token of"):
        cluster.rest_at(at("https://h:1"))
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, "user": "you"}}
    with pytest.raises(AuthenticationError, match="belongs to user you"):
        cluster.address()
    yarn.answers[f"/apps/{ID}"] = {
        "app": {**RUNNING, "state": "FINISHED", "finalStatus": "FAILED", "diagnostics": "boom"}
    }
    with pytest.raises(ClusterError, match=r"has ended \(FAILED\)\nboom"):
        try:
            cluster.address()
        except ClusterError as error:
            raise ClusterError(str(error)) from error
    del yarn.answers[f"/apps/{ID}"]
    with pytest.raises(ClusterError, match="YARN has no record of application_1_0001"):
        cluster.address()


def test_files_left_by_a_killed_application_can_be_removed(
    cluster: YarnCluster, tmp_path: Path
) -> None:
    cluster.directory.create()
    skein = tmp_path / "user/me/.skein" / ID
    skein.mkdir(parents=True)
    (skein / "secret").touch()
    cluster.remove_files()
    cluster.remove_files()
    assert not skein.exists() and cluster.directory.read_address() is None


# -------------------------------------------------------------------------------------- Job client


def client_of(cluster: YarnCluster, url: str) -> YarnJobClient:
    cluster.directory.create()
    cluster.directory.write_credentials(TOKEN, b"")
    return YarnJobClient(cluster, cluster.rest_at(at(url)), JOB, sleep=lambda s: None)


def test_job_client_reconnects_to_new_job_manager_attempt(
    cluster: YarnCluster, job_manager: JobManager
) -> None:
    client = client_of(cluster, "http://127.0.0.1:1")
    cluster.directory.write_address(at(job_manager.url, attempt=2))
    job_manager.answers[f"/jobs/{JOB}/execution-result"] = {
        "status": {"id": "COMPLETED"},
        "job-execution-result": {"application-status": "SUCCEEDED", "net-runtime": 7},
    }
    assert client.get_job_execution_result().result(DEADLINE_S).get_net_runtime() == 7
    assert client.options == f"-yid {ID}"


def ended(yarn: Any, status: str = "FAILED") -> None:
    yarn.answers[f"/apps/{ID}"] = {
        "app": {**RUNNING, "state": "FINISHED", "finalStatus": status, "diagnostics": "boom"}
    }


def test_job_result_is_available_after_application_ends(cluster: YarnCluster, yarn: Any) -> None:
    client = client_of(cluster, "http://127.0.0.1:1")
    ended(yarn)
    cause = {"class": "ValueError", "message": "bad", "stack-trace": "x"}
    cluster.directory.write_result(
        JobResult(
            job_id=JOB,
            application_id=ID,
            name="n",
            status="FAILED",
            result={"application-status": "FAILED", "failure-cause": cause},
        )
    )
    with pytest.raises(JobFailedError, match="ValueError: bad"):
        client.get_job_execution_result().result(DEADLINE_S)
    assert client.get_job_status().result(DEADLINE_S) is JobStatus.FAILED


def test_job_client_raises_if_application_ended_without_result(
    cluster: YarnCluster, yarn: Any
) -> None:
    client = client_of(cluster, "http://127.0.0.1:1")
    ended(yarn)
    with pytest.raises(ClusterError, match=r"has ended \(FAILED\)"):
        client.get_job_execution_result().result(DEADLINE_S)
    with pytest.raises(ClusterUnreachableError):
        client.get_job_status().result(DEADLINE_S)


def test_job_client_raises_if_application_is_unknown_to_yarn(
    cluster: YarnCluster, yarn: Any
) -> None:
    """Simulate a ResourceManager that restarted without recovering its state."""
    client = client_of(cluster, "http://127.0.0.1:1")
    del yarn.answers[f"/apps/{ID}"]
    with pytest.raises(ClusterError, match=f"^YARN has no record of {ID}"):
        client.get_job_execution_result().result(DEADLINE_S)


def test_job_client_raises_if_job_manager_stays_unreachable(cluster: YarnCluster) -> None:
    client = client_of(cluster, "http://127.0.0.1:1")
    with pytest.raises(ClusterUnreachableError, match="JobManager while waiting for job"):
        client.get_job_execution_result().result(DEADLINE_S)


# --------------------------------------------------------------------------------- Cluster startup

WANTED = ClusterSpecification(
    job_manager_mib=1024,
    job_manager_vcores=1,
    task_manager_mib=512,
    task_manager_vcores=1,
    slots=1,
    minimum_task_managers=2,
)


def start_up(cluster: YarnCluster, timeout: str) -> StartUp:
    configuration = Configuration({"yarn.deployment.timeout": timeout})
    return StartUp(cluster, configuration, WANTED, StatusLine())


def test_waiting_for_startup_returns_once_the_cluster_is_ready(
    cluster: YarnCluster, job_manager: JobManager
) -> None:
    cluster.directory.create()
    cluster.directory.write_credentials(TOKEN, b"")
    cluster.directory.write_address(at(job_manager.url))
    job_manager.answers["/overview"] = {"taskmanagers": 2}
    waits = start_up(cluster, "10s")
    assert waits.wait_for_job_manager() == at(job_manager.url)
    assert waits.wait_for_task_managers() == ""


def full(yarn: Any) -> None:
    leaf = {"queueName": "default", "resourcesUsed": {"memory": 1000}, "state": "RUNNING"}
    info = {"type": "capacityScheduler", "queues": {"queue": [leaf]}}
    yarn.answers["/scheduler"] = {"scheduler": {"schedulerInfo": info}}
    yarn.answers["/metrics"] = {"clusterMetrics": {"totalMB": 1100, "availableMB": 100}}


def test_startup_timeout_reports_free_queue_memory(
    cluster: YarnCluster, yarn: Any, capsys: pytest.CaptureFixture[str]
) -> None:
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, "state": "ACCEPTED"}}
    full(yarn)
    with pytest.raises(NoResourceError) as raised:
        start_up(cluster, "0s").wait_for_job_manager()
    assert "queue default is full: requested 1024 MiB, 100 MiB free" in raised.value.message
    assert "queue default has 100 MiB free, 1000 MiB used" in str(raised.value.detail)
    assert "queue default is full" in capsys.readouterr().err


@pytest.mark.parametrize(("enabled", "error"), [("true", "never fit"), ("false", "did not start")])
def test_job_manager_that_exceeds_its_queue_fails_without_waiting(
    cluster: YarnCluster, yarn: Any, enabled: str, error: str
) -> None:
    application = {**RUNNING, "state": "ACCEPTED", "startedTime": 10**6, "elapsedTime": 0}
    queue = {"queueName": "root.default", "maxResources": {"memory": 1000}}
    yarn.answers |= {
        f"/apps/{ID}": {"app": application},
        "/info": {"clusterInfo": {"startedOn": 0}},
        "/get-node-labels": {},
        "/metrics": {"clusterMetrics": {"totalMB": 8192, "availableMB": 8192, "activeNodes": 1}},
        "/scheduler": {
            "scheduler": {"schedulerInfo": {"type": "fairScheduler", "rootQueue": queue}}
        },
    }
    configuration = Configuration(
        {"yarn.deployment.timeout": "0s", "yarn.queue-check.enabled": enabled}
    )
    with pytest.raises(NoResourceError, match=error):
        StartUp(cluster, configuration, WANTED, StatusLine()).wait_for_job_manager()


def test_waiting_for_task_managers_reports_insufficient_queue_capacity(
    cluster: YarnCluster, yarn: Any, job_manager: JobManager
) -> None:
    cluster.directory.create()
    cluster.directory.write_credentials(TOKEN, b"")
    cluster.directory.write_address(at(job_manager.url))
    job_manager.answers["/overview"] = {"taskmanagers": 1}
    full(yarn)
    assert start_up(cluster, "0s").wait_for_task_managers() == (
        "1 of 2 TaskManagers have registered; queue default is full: requested 512 MiB, 100 MiB "
        "free"
    )
    yarn.answers[f"/apps/{ID}"] = {"app": {**RUNNING, "runningContainers": 2}}
    assert (
        start_up(cluster, "1h")
        .wait_for_task_managers()
        .endswith("; the cluster needs 2048 MiB, but queue default has 1100 MiB at most")
    )


@pytest.mark.parametrize(
    ("state", "words"),
    [("KILLED", "was killed during startup"), ("FAILED", "ended before its JobManager")],
)
def test_waiting_for_startup_raises_if_the_application_ends_early(
    cluster: YarnCluster, yarn: Any, state: str, words: str
) -> None:
    app = {**RUNNING, "state": state, "diagnostics": "it broke"}
    logs = "http://h/node/containerlogs/container_1_0001_01_000001/me"
    yarn.answers[f"/apps/{ID}"] = {"app": {**app, "amContainerLogs": logs}}
    with pytest.raises(ClusterError, match=words) as raised:
        start_up(cluster, "10s").wait_for_job_manager()
    assert raised.value.detail == "it broke"


def test_startup_failure_shows_the_output_in_the_diagnostics(
    cluster: YarnCluster, yarn: Any
) -> None:
    diagnostics = "the JobManager crashed\nlog> Traceback (most recent\nlog> MemoryError"
    yarn.answers[f"/apps/{ID}"] = {
        "app": {**RUNNING, "state": "FAILED", "diagnostics": diagnostics}
    }
    with pytest.raises(ClusterError) as raised:
        start_up(cluster, "10s").wait_for_job_manager()
    assert raised.value.detail == "the JobManager crashed\nMemoryError"
    assert raised.value.hint == "raise the JobManager's memory (-jm)"
