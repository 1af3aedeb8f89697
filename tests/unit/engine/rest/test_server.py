"""Tests for REST responses, errors and security, using a real JobManager without TaskManagers."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Awaitable, Callable
from typing import Any

import httpx
import pytest
from starlette.datastructures import UploadFile

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest.server import create_app, routes

JOB = "0123456789abcdef" * 2
VERTEX = "fedcba9876543210" * 2
TOKEN = "a-token"
PROVED = {"Authorization": f"Bearer {TOKEN}"}


def job_graph() -> graph_pb.JobGraph:
    vertex = graph_pb.JobVertex(id=VERTEX, name="Source: x", parallelism=2, max_parallelism=128)
    vertex.operators.append(graph_pb.OperatorDescriptor(id=VERTEX, name="Source: x", parent=-1))
    return graph_pb.JobGraph(format_version=1, job_id=JOB, name="a job", vertices=[vertex])


Check = Callable[[httpx.AsyncClient], Awaitable[None]]


def serve(
    check: Check,
    *,
    job: bool = True,
    address: str = "127.0.0.1",
    slot_request_timeout: str = "5 min",
) -> None:
    """Run `check` against a server, which has one submitted job if `job` is true."""

    async def run() -> None:
        configuration = Configuration()
        configuration.set_string("rest.bind-address", address)
        configuration.set_string("security.rest.token", TOKEN)
        configuration.set_string("slot.request.timeout", slot_request_timeout)
        manager = JobManager(configuration, SystemClock(), epoch="e1")
        manager.start()
        if job:
            await manager.submit(job_graph(), {})
        app = create_app(manager, configuration, token=TOKEN)
        transport = httpx.ASGITransport(app, raise_app_exceptions=False)
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as client:
            await check(client)
        await manager.close(grace_s=0.1)

    asyncio.run(run())


def get(path: str, status: int = 200) -> Any:
    """Send a GET request, assert its status code and return the JSON body."""
    answers = []

    async def check(client: httpx.AsyncClient) -> None:
        answers.append(await client.get(path, headers=PROVED))

    serve(check)
    assert answers[0].status_code == status, answers[0].text
    return answers[0].json()


def test_overview_uses_flink_field_names() -> None:
    assert get("/overview") == {
        "taskmanagers": 0,
        "slots-total": 0,
        "slots-available": 0,
        "jobs-running": 1,
        "jobs-finished": 0,
        "jobs-cancelled": 0,
        "jobs-failed": 0,
        "flink-version": get("/config")["flink-version"],
        "flink-commit": "flowyarn",
    }


def test_routes_are_also_served_under_v1() -> None:
    assert get("/v1/jobs") == get("/jobs") == {"jobs": [{"id": JOB, "status": "RUNNING"}]}


#: The keys that Flink 1.20.1 returns for a running job. flowyarn may return additional keys.
JOB_KEYS = {"jid", "name", "isStoppable", "state", "job-type", "start-time", "end-time", "duration"}
JOB_KEYS |= {"maxParallelism", "now", "timestamps", "vertices", "status-counts", "plan"}
VERTEX_KEYS = {"id", "slotSharingGroupId", "name", "maxParallelism", "parallelism", "status"}
VERTEX_KEYS |= {"start-time", "end-time", "duration", "tasks", "metrics"}
VERTEX_KEYS |= {"busy-max", "back-pressured-max", "read-rate", "write-rate"}  # flowyarn only
SUBTASK_KEYS = {"subtask", "status", "attempt", "host", "endpoint", "start-time", "end-time"}
SUBTASK_KEYS |= {"duration", "metrics", "taskmanager-id", "status-duration", "start_time"}
IO_KEYS = {f"{way}-{measure}" for way in ("read", "write") for measure in ("bytes", "records")}
IO_KEYS |= {f"{key}-complete" for key in IO_KEYS}
IO_KEYS |= {f"accumulated-{state}-time" for state in ("backpressured", "idle", "busy")}


def test_job_details_match_flink_schema() -> None:
    job = get(f"/jobs/{JOB}")
    assert set(job) >= JOB_KEYS
    assert job["state"] == "RUNNING"
    assert job["end-time"] == -1
    (vertex,) = job["vertices"]
    assert set(vertex) == VERTEX_KEYS
    assert set(vertex["metrics"]) == IO_KEYS
    assert vertex["tasks"]["SCHEDULED"] == 2
    assert vertex["metrics"]["read-records-complete"] is False, "no metrics are reported yet"
    assert "slot" in job["waiting"], "a waiting job must report the reason"
    assert job["start-time"] <= job["waiting-since"] <= job["now"]


def test_vertex_details_match_flink_schema() -> None:
    details = get(f"/jobs/{JOB}/vertices/{VERTEX}")
    assert [set(subtask) for subtask in details["subtasks"]] == [SUBTASK_KEYS] * 2
    for path in ("subtasks/1", "subtasks/1/attempts/0"):
        subtask = get(f"/jobs/{JOB}/vertices/{VERTEX}/{path}")
        assert (subtask["subtask"], subtask["attempt"], subtask["status"]) == (1, 0, "SCHEDULED")
        where = {subtask[name] for name in ("host", "endpoint", "taskmanager-id")}
        assert where == {"(unassigned)"}, "the subtask is waiting for a slot"


def test_metrics_can_be_listed_and_queried() -> None:
    path = f"/jobs/{JOB}/vertices/{VERTEX}"
    assert {"id": "0.numRecordsIn"} in get(f"{path}/metrics")
    assert get(f"{path}/metrics?get=1.numRecordsIn,unknown") == [
        {"id": "1.numRecordsIn", "value": "0"}
    ]
    assert get(f"{path}/subtasks/metrics?get=numRecordsIn&agg=sum") == [
        {"id": "numRecordsIn", "sum": 0}
    ]
    assert "median" in get(f"{path}/subtasks/metrics?get=numRecordsIn&agg=median", 400)["errors"][0]


@pytest.mark.parametrize(
    ("path", "status", "text"),
    [
        ("/nope", 404, "Unable to load requested file /nope."),
        ("/jobs/zz", 400, 'Cannot resolve path parameter (jobid) from value "zz"'),
        (f"/jobs/{'0' * 32}", 404, f"Job {'0' * 32} not found"),
        (f"/jobs/{JOB}/vertices/x", 404, "No vertex with ID x"),
        (f"/jobs/{JOB}/vertices/{VERTEX}/subtasks/2", 404, "no subtask 2"),
        ("/taskmanagers/x", 404, "No TaskManager registered under x"),
        (f"/jobs/{JOB}/exceptions?maxExceptions=x", 400, "maxExceptions"),
        ("/jobmanager/logs/..%2Fsecret", 404, ""),
    ],
)
def test_error_responses_match_flink(path: str, status: int, text: str) -> None:
    (error,) = get(path, status)["errors"]
    assert text in error


def test_http_patch_request_cancels_the_job() -> None:
    async def check(client: httpx.AsyncClient) -> None:
        answer = await client.patch(f"/jobs/{JOB}?mode=cancel", headers=PROVED)
        assert (answer.status_code, answer.json()) == (202, {})
        assert (await client.get(f"/jobs/{JOB}/status")).json() == {"status": "CANCELED"}
        result = (await client.get(f"/jobs/{JOB}/execution-result", headers=PROVED)).json()
        assert result["job-execution-result"]["application-status"] == "CANCELED"
        assert (await client.patch(f"/jobs/{JOB}?mode=stop", headers=PROVED)).status_code == 400

    serve(check)


def test_failed_job_cannot_be_canceled() -> None:
    async def check(client: httpx.AsyncClient) -> None:
        while (await client.get(f"/jobs/{JOB}/status")).json() != {"status": "FAILED"}:
            await asyncio.sleep(0.01)
        answer = await client.patch(f"/jobs/{JOB}?mode=cancel", headers=PROVED)
        assert answer.status_code == 409 and "terminal state (FAILED)" in answer.text

    serve(check, slot_request_timeout="1 ms")


def test_submission_requires_token_and_valid_job_graph() -> None:
    no_plan = job_graph()
    no_plan.plan_json = "{"
    parts = {"jobgraph": ("jobgraph", job_graph().SerializeToString())}

    async def check(client: httpx.AsyncClient) -> None:
        assert (await client.post("/jobs", files=parts)).status_code == 401
        wrong = {"Authorization": "Bearer another"}
        assert (await client.post("/v1/jobs", files=parts, headers=wrong)).status_code == 401
        without = await client.post("/jobs", files={"blob-x": ("x", b"")}, headers=PROVED)
        assert without.json() == {"errors": ["The part 'jobgraph' is missing."]}
        for damaged in (b"\xff" * 9, parts["jobgraph"][1][:-3], no_plan.SerializeToString()):
            answer = await client.post("/jobs", files={"jobgraph": ("x", damaged)}, headers=PROVED)
            assert answer.status_code == 400 and "cannot be read" in answer.text
        answer = await client.post("/v1/jobs", files=parts, headers=PROVED)
        assert (answer.status_code, answer.json()) == (202, {"jobUrl": f"/jobs/{JOB}"})
        repeated = await client.post("/jobs", files=parts, headers=PROVED)
        assert repeated.status_code == 400
        assert "already been submitted" in repeated.json()["errors"][0]

    serve(check, job=False)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({}, 200),
        ({"Host": "127.0.0.1:8081"}, 200),
        ({"Host": "[::1]:8081"}, 200),
        ({"Host": "evil.example"}, 403),
        ({"Origin": "http://localhost"}, 200),
        ({"Origin": "https://evil.example"}, 403),
        ({"Origin": "null"}, 403),
    ],
)
def test_foreign_host_or_origin_is_rejected(headers: dict[str, str], status: int) -> None:
    async def check(client: httpx.AsyncClient) -> None:
        assert (await client.get("/overview", headers=headers)).status_code == status

    serve(check)


def test_non_loopback_server_requires_token() -> None:
    async def check(client: httpx.AsyncClient) -> None:
        assert (await client.get("/overview")).status_code == 401
        assert (await client.get("/overview", headers=PROVED)).status_code == 200

    serve(check, address="192.0.2.7")


def test_config_endpoint_masks_secrets() -> None:
    async def check(client: httpx.AsyncClient) -> None:
        answer = await client.get("/jobmanager/config", headers=PROVED)
        options = {entry["key"]: entry["value"] for entry in answer.json()}
        assert options["security.rest.token"] == "******"
        assert options["rest.bind-address"] == "127.0.0.1"

    serve(check)


def test_routes_are_documented() -> None:
    from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
    from flowyarn_engine.rest.handlers import JobHandlers
    from flowyarn_engine.rest.operation_handlers import OperationHandlers

    manager = JobManager(Configuration(), SystemClock(), epoch="e")
    jobs = JobHandlers(manager, Configuration())
    cluster = ClusterHandlers(manager, Configuration(), None)
    served = routes(jobs, cluster, OperationHandlers(manager))
    assert all(route.endpoint.__doc__ for route in served)


def test_submission_returns_507_when_disk_is_full(monkeypatch: pytest.MonkeyPatch) -> None:
    async def no_room(self: UploadFile, data: bytes) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(UploadFile, "write", no_room)

    async def check(client: httpx.AsyncClient) -> None:
        parts = {"jobgraph": ("jobgraph", job_graph().SerializeToString())}
        answer = await client.post("/jobs", files=parts, headers=PROVED)
        assert answer.status_code == 507
        text = "The JobManager cannot store the job's files: No space left on device."
        assert answer.json() == {"errors": [text]}

    serve(check, job=False)
