"""A JobClient that controls a job through the cluster's REST API."""

from __future__ import annotations

import logging
import struct
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, TypeVar

from flowyarn.client.operations import POLL_FIRST_S, POLL_GROWTH, POLL_LAST_S, run_operation
from flowyarn.client.rest_client import Response, RestClient
from flowyarn.common.completable_future import CompletableFuture, run_async
from flowyarn.common.job_client import (
    JobClient,
    JobProgress,
    Restart,
    StageProgress,
    VertexProgress,
)
from flowyarn.common.job_execution_result import JobExecutionResult
from flowyarn.common.job_id import JobID
from flowyarn.common.job_status import JobStatus
from flowyarn.errors import (
    ClusterUnreachableError,
    FlowyarnError,
    JobCancelledError,
    JobFailedError,
    JobSuspendedError,
)
from flowyarn.io.filesystems import absolute
from flowyarn.system.text import printable

logger = logging.getLogger(__name__)

T = TypeVar("T")

#: Seconds to keep retrying an unreachable JobManager, which may be restarting.
UNREACHABLE_LIMIT_S = 5.0
#: Seconds to keep retrying an unreachable JobManager if the job survives a JobManager failover.
#: This is longer than `UNREACHABLE_LIMIT_S` because a replacement JobManager has to start first.
TAKEOVER_LIMIT_S = 300.0

_LENGTH = struct.Struct(">I")


class RestJobClient(JobClient):
    """A JobClient for a job on a cluster. Futures complete on background threads.

    Args:
        rest: The cluster's REST client.
        job_id: The job ID as 32 hex digits.
        sleep: The function that waits between polls. Tests replace it.
    """

    def __init__(
        self, rest: RestClient, job_id: str, *, sleep: Callable[[float], None] = time.sleep
    ) -> None:
        self._rest = rest
        self._job_id = JobID(job_id)
        self._path = f"/jobs/{self._job_id}"
        self._sleep = sleep
        self._limit_s = UNREACHABLE_LIMIT_S
        #: The job's total number of restarts, and the details of its most recent restarts.
        self._restarts: tuple[int, tuple[Restart, ...]] = (0, ())
        self._stop_heartbeats = threading.Event()

    @property
    def options(self) -> str:
        """The command-line options that select the cluster."""
        return self._rest.options

    @property
    def output(self) -> str:
        """A hint for the user: the `flow logs` command that shows the job's printed output."""
        return f"Output: flow logs {self.options} {self._job_id}"

    def start_heartbeats(self, interval_s: float) -> None:
        """Send client heartbeats in the background (`client.heartbeat.*`).

        The heartbeats stop when the job ends or is canceled, or when the JobManager has been
        unreachable for `TAKEOVER_LIMIT_S`.
        """

        def send_heartbeats() -> None:
            unreachable_s = 0.0
            while True:
                try:
                    self._rest.patch(f"{self._path}/clientHeartbeat")
                    if self._status().is_globally_terminal_state():
                        return
                    unreachable_s = 0.0
                except ClusterUnreachableError:
                    if unreachable_s >= TAKEOVER_LIMIT_S:
                        return
                    unreachable_s += interval_s
                except FlowyarnError:
                    return  # for example, the cluster no longer knows the job
                if self._stop_heartbeats.wait(interval_s):
                    return

        threading.Thread(
            target=send_heartbeats, name="flowyarn-client-heartbeat", daemon=True
        ).start()

    def get_job_id(self) -> JobID:
        return self._job_id

    def get_job_status(self) -> CompletableFuture[JobStatus]:
        return run_async(self._status)

    def cancel(self) -> CompletableFuture[None]:
        def order() -> None:
            self._rest.patch(f"{self._path}?mode=cancel")
            self._stop_heartbeats.set()

        return run_async(order)

    def stop_with_savepoint(
        self, advance_to_end_of_event_time: bool, savepoint_directory: str | None = None
    ) -> CompletableFuture[str]:
        directory = savepoint_directory and absolute(savepoint_directory)
        body = {"targetDirectory": directory, "drain": advance_to_end_of_event_time}
        return run_async(partial(self._take_savepoint, "stop", body))

    def trigger_savepoint(self, savepoint_directory: str | None = None) -> CompletableFuture[str]:
        directory = savepoint_directory and absolute(savepoint_directory)
        return run_async(
            partial(self._take_savepoint, "savepoints", {"target-directory": directory})
        )

    def _take_savepoint(self, verb: str, body: dict[str, Any]) -> str:
        status = f"{self._path}/savepoints"
        done = run_operation(self._rest, f"{self._path}/{verb}", body, status, self._sleep)
        return str(done["location"])

    def get_accumulators(self) -> CompletableFuture[dict[str, Any]]:
        def request() -> dict[str, Any]:
            response = self._rest.get(f"{self._path}/accumulators")
            return {
                accumulator["name"]: accumulator["value"]
                for accumulator in response["user-task-accumulators"]
            }

        return run_async(request)

    def get_job_execution_result(self) -> CompletableFuture[JobExecutionResult]:
        return run_async(self._wait_for_result)

    def collect(self, operator_id: str) -> Iterator[Any]:
        from flowyarn.system.cloudpickle_io import loads

        position, path = 0, f"{self._path}/coordinators/{operator_id}"
        waits = _poll_intervals()
        while True:
            response = self._with_retry(partial(self._fetch, path, position))
            headers = {name.lower(): value for name, value in response.headers.items()}
            for chunk in _chunks(response.body):
                yield from loads(chunk)
            position = int(headers["x-flow-position"])
            if headers.get("x-flow-finished", "").lower() == "true":
                self._wait_for_result()  # raises an error if the job has failed
                return
            if response.body:
                waits = _poll_intervals()
            else:
                self._sleep(next(waits))

    def _fetch(self, path: str, position: int) -> Response:
        return self._rest.post(path, {"position": position})

    def progress(self) -> JobProgress:
        response = self._rest.get(self._path)
        count, last = self._restarts
        if response.get("restarts", 0) > count or (last and last[-1].checkpoint_id is None):
            # Fetch the restart causes in a separate request. They can quote records, so the server
            # returns them only to clients that may read the logs.
            restarts = self._rest.get(f"{self._path}/exceptions")["restarts"]
            self._restarts = restarts["count"], tuple(map(_restart, restarts["last"]))
        return JobProgress(
            status=JobStatus(response["state"]),
            duration_ms=int(response["duration"]),
            vertices=tuple(_vertex(vertex) for vertex in response["vertices"]),
            waiting=response.get("waiting") or "",
            restarts=self._restarts[0],
            last_restarts=self._restarts[1],
            stages=tuple(map(_stage, response.get("stages", ()))),
        )

    # ---------------------------------------------------------------------------------- waiting

    def _status(self) -> JobStatus:
        return JobStatus(self._rest.get(f"{self._path}/status")["status"])

    def _wait_for_result(self) -> JobExecutionResult:
        for wait in _poll_intervals():
            response = self._with_retry(lambda: self._rest.get(f"{self._path}/execution-result"))
            if response["status"]["id"] == "COMPLETED":
                return self._result(response["job-execution-result"])
            if response.get("outlives-jobmanager"):
                self._limit_s = TAKEOVER_LIMIT_S
            self._sleep(wait)
        raise AssertionError("unreachable: the poll intervals are infinite")

    def _with_retry(self, request: Callable[[], T]) -> T:
        """Retry a request while the JobManager is unreachable, up to the time limit."""
        waited = 0.0
        for wait in _poll_intervals():
            try:
                return request()
            except ClusterUnreachableError as error:
                if waited >= self._limit_s:
                    raise self._lost(error) from error
                self._follow_leader()
            self._sleep(wait)
            waited += wait
        raise AssertionError("unreachable: the poll intervals are infinite")

    def _follow_leader(self) -> None:
        """Reconnect to the current leader if leader election is enabled."""
        if self._rest.successor is not None:
            try:
                self._rest = self._rest.successor()
            except ClusterUnreachableError:
                return  # no leader is elected yet

    def _lost(self, error: ClusterUnreachableError) -> ClusterUnreachableError:
        return ClusterUnreachableError(
            f"lost the connection to the JobManager while waiting for job {self._job_id}",
            detail=f"{error.message}: {error.detail}",
            hint="the job may still be running; check with `flow list -a` once the JobManager is "
            "reachable",
        )

    def _result(self, result: Mapping[str, Any]) -> JobExecutionResult:
        self._stop_heartbeats.set()
        status = result["application-status"]
        if status == "SUCCEEDED":
            for finding in result.get("diagnosis", ()):
                logger.warning("%s", printable(f"{finding['sentence']}; {finding['advice']}"))
            return JobExecutionResult(
                self._job_id,
                int(result.get("net-runtime", 0)),
                result.get("accumulator-results") or {},
            )
        if status == "CANCELED":
            raise JobCancelledError(f"job {self._job_id} was cancelled")
        job_id, cause = str(self._job_id), result.get("failure-cause") or {}
        if status == "SUSPENDED":
            message, hint = cause.get("message") or "", cause.get("hint") or ""
            raise JobSuspendedError.because(job_id, message, hint)
        raise failed_job(job_id, cause)


def failed_job(job_id: str, cause: Mapping[str, Any]) -> JobFailedError:
    """Build the exception for a failed job.

    Args:
        job_id: The ID of the job.
        cause: The "failure-cause" object of the REST response. It has Flink's `class` and
            `stack-trace` fields. flowyarn adds `message`, `traceback` (user code only), `task`,
            `host`, `detail` and `hint`.
    """
    error_class, message = cause.get("class") or "", cause.get("message")
    if message is None or not (error_class or message):
        stack = str(cause.get("stack-trace") or "").strip()
        error_class, message = "", stack.partition("\n")[0] or "unknown cause"
    return JobFailedError.from_failure(
        job_id,
        task=cause.get("task") or "",
        host=cause.get("host") or "",
        error_class=error_class,
        message=str(message),
        detail=cause.get("detail") or "",
        hint=cause.get("hint") or "",
        traceback=str(cause.get("traceback") or "").rstrip(),
    )


def _restart(entry: Mapping[str, Any]) -> Restart:
    traceback, detail = entry.get("traceback", ""), entry.get("detail", "")
    return Restart(entry["cause"], entry["timestamp"], entry["checkpoint"], traceback, detail)


def _stage(entry: Mapping[str, Any]) -> StageProgress:
    keys = ("parallelism", "finished", "running", "retries", "write-bytes")
    return StageProgress(*(entry[key] for key in keys))


def _vertex(entry: Mapping[str, Any]) -> VertexProgress:
    metrics = entry.get("metrics") or {}
    return VertexProgress(
        vertex_id=entry["id"],
        name=entry["name"],
        parallelism=int(entry["parallelism"]),
        status=entry["status"],
        records_in=int(metrics.get("read-records", 0)),
        records_out=int(metrics.get("write-records", 0)),
    )


def _chunks(body: bytes) -> Iterator[bytes]:
    """Split the body of a collect sink's response into serialized batches of records.

    In `body`, each batch is preceded by its length as a 4-byte big-endian integer.
    """
    start = 0
    while start < len(body):
        (length,) = _LENGTH.unpack_from(body, start)
        start += _LENGTH.size
        yield body[start : start + length]
        start += length


def _poll_intervals() -> Iterator[float]:
    wait = POLL_FIRST_S
    while True:
        yield wait
        wait = min(wait * POLL_GROWTH, POLL_LAST_S)
