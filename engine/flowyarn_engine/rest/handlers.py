"""What the REST paths of jobs answer: a request in, plain JSON out.

Handlers read the JobManager's views and call its few verbs; they decide nothing. What is wrong with
a request raises `RestError` (or one of ours, which `server` translates).
"""

from __future__ import annotations

import asyncio
import io
import json
import logging
import struct
from collections.abc import Callable
from functools import wraps
from typing import Any, TypeVar

from google.protobuf.message import DecodeError
from starlette.requests import Request
from starlette.responses import Response

from flowyarn.common.configuration import Configuration
from flowyarn.common.job_status import JobStatus
from flowyarn.config import options
from flowyarn.errors import ClusterError, JobNotFoundError
from flowyarn_engine.checkpoint.history import CheckpointRecord
from flowyarn_engine.graph import job_graph_pb2 as graph_pb
from flowyarn_engine.graph.job_file import write_job
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import (
    AttemptView,
    CheckpointsView,
    JobView,
    VertexView,
)
from flowyarn_engine.jobmanager.storage.failed_call_store import archive_of
from flowyarn_engine.rest import checkpoint_responses, job_responses, metrics
from flowyarn_engine.rest.access import Endpoint, taker_of
from flowyarn_engine.rest.requests import (
    RestError,
    combined_metrics,
    listed,
    number,
    position_of,
    wanted_metrics,
    wanted_subtasks,
)
from flowyarn_engine.rest.responses import JSONResponse

logger = logging.getLogger(__name__)

#: How long a request for results may wait until there are some (s).
COLLECT_WAIT_S = 0.5
#: The length of an exception history if the request does not say one (Flink's
#: web.exception-history-size).
EXCEPTIONS_MAX = 16

_LENGTH = struct.Struct(">I")

T = TypeVar("T")


class JobHandlers:
    """The paths below /jobs, around one JobManager.

    Args:
        job_manager: on whose loop the server runs.
        configuration: the cluster's options.
    """

    def __init__(self, job_manager: JobManager, configuration: Configuration) -> None:
        self._jobs = job_manager
        self._configuration = configuration

    # ------------------------------------------------------------------------------------ jobs

    async def jobs(self, _: Request) -> Response:
        """Every job's id and status."""
        jobs = [{"id": job["jid"], "status": job["state"]} for job in self._summaries()]
        return JSONResponse({"jobs": jobs})

    async def jobs_overview(self, _: Request) -> Response:
        """Every job in a line; those that run first, as in Flink."""
        jobs = sorted(self._summaries(), key=lambda job: job["end-time"] >= 0)
        restarts = {"jobmanager-restarts": self._jobs.restarts} if self._jobs.restarts else {}
        return JSONResponse({"jobs": jobs, **restarts})

    def _summaries(self) -> list[metrics.Json]:
        archives = self._jobs.archives
        return [
            *(one.overview for one in archives.values()),
            *(
                job_responses.job_summary(job)
                for job in self._jobs.jobs()
                if job.id not in archives
            ),
        ]

    def or_archived(self, endpoint: Endpoint) -> Endpoint:
        """The same handler, but for jobs that ended under earlier JobManagers.

        Of those it tells what their archive has at the request's path.
        """

        @wraps(endpoint)
        async def answer(request: Request) -> Response:
            archive = self._jobs.archives.get(request.path_params["jobid"].lower())
            path: str = request.scope["path"].removeprefix("/v1")
            told: Any = None if archive is None else archive.answer(path)
            if told is None:
                return await endpoint(request)
            if path.endswith("/metrics"):
                wanted = wanted_metrics(request)
                told = (
                    [{"id": one["id"]} for one in told]
                    if wanted is None
                    else [one for one in told if one["id"] in wanted]
                )
            return JSONResponse(told)

        return answer

    async def take_failed_calls(self, request: Request) -> Response:
        """The records on which a job's functions have failed, and its program, as a zip.

        They may be anybody's secrets, so the log says who has taken them.
        """
        job_id = request.path_params["jobid"].lower()
        self._jobs.job_status(job_id)  # raises an error if there is no such job
        archive = await asyncio.to_thread(archive_of, job_id)
        if archive is None:
            raise ClusterError(
                f"no function of job {job_id} has failed",
                detail="or what it was called with is not kept (task.failed-calls.capture.enabled)",
            )
        logger.info("failed calls are taken job=%s by=%s", job_id, await taker_of(request))
        return Response(archive, media_type="application/zip")

    async def job_file(self, request: Request) -> Response:
        """A job that runs, as it was submitted (`graph.job_file`): to be started once more."""
        graph, blobs = self._jobs.submission(request.path_params["jobid"].lower())
        file = io.BytesIO()
        await asyncio.to_thread(write_job, file, graph, blobs)
        return Response(file.getvalue(), media_type="application/zip")

    async def submit(self, request: Request) -> Response:
        """Take a job: multipart with part `jobgraph` and a part `blob-<sha256>` for each blob."""
        self._refuse_too_large(request)
        try:
            graph, blobs = await self._parts(request)
        except OSError as error:
            # While a request arrives, its large parts are written to temporary files, and the disk
            # may be full.
            raise RestError(
                507, f"The JobManager cannot take the job's files: {error.strerror}."
            ) from error
        job_id = await self._jobs.submit(graph, blobs)
        return JSONResponse({"jobUrl": f"/jobs/{job_id}"}, status_code=202)

    async def _parts(self, request: Request) -> tuple[graph_pb.JobGraph, dict[str, bytes]]:
        graph: graph_pb.JobGraph | None = None
        blobs: dict[str, bytes] = {}
        async with request.form(max_files=100_000, max_fields=0) as form:
            for name, part in form.multi_items():
                assert not isinstance(part, str), "fields are refused"
                data = await part.read()
                if name == "jobgraph":
                    graph = _job_graph(data)
                elif name.startswith("blob-"):
                    blobs[name.removeprefix("blob-")] = data
                else:
                    raise RestError(400, f"Unknown part {name!r}.")
        if graph is None:
            raise RestError(400, "The part 'jobgraph' is missing.")
        return graph, blobs

    def _refuse_too_large(self, request: Request) -> None:
        length = request.headers.get("content-length", "")
        if not length.isdigit():
            raise RestError(411, "The request does not say how long it is.")
        limit = self._configuration.get(options.REST_SERVER_MAX_CONTENT)
        if int(length) > limit:
            raise RestError(
                413,
                f"The job with all that it ships has {length} bytes, more than the {limit} of "
                "rest.server.max-content-length.\n"
                "Hint: on YARN, large files go as archives (-pyarch): nodes fetch those from HDFS",
            )

    async def job(self, request: Request) -> Response:
        """All about a job."""
        return JSONResponse(job_responses.job_details(self._job(request)))

    async def cancel(self, request: Request) -> Response:
        """End a job now (`mode=cancel`, the default)."""
        mode = request.query_params.get("mode", "cancel")
        if mode != "cancel":
            raise RestError(
                400, f"There is no mode {mode!r}; POST .../stop stops a job with a savepoint."
            )
        return await self.yarn_cancel(request)

    async def yarn_cancel(self, request: Request) -> Response:
        """Flink's word for a proxy that knows GET and PUT only."""
        job = self._job(request)
        if job.status.is_terminal_state() and job.status is not JobStatus.CANCELED:
            raise RestError(
                409,
                "Job cancellation failed because the job has already reached another terminal "
                f"state ({job.status.value}).",
            )
        await self._jobs.cancel(job.id)
        return JSONResponse({}, status_code=202)

    async def status(self, request: Request) -> Response:
        """Where a job stands."""
        return JSONResponse({"status": self._status(request).value})

    async def trends(self, request: Request) -> Response:
        """The last hour of a job."""
        return JSONResponse(job_responses.trends(self._job(request)))

    async def plan(self, request: Request) -> Response:
        """A job's plan."""
        return JSONResponse({"plan": job_responses.plan(self._job(request))})

    async def job_config(self, request: Request) -> Response:
        """How a job was configured."""
        return JSONResponse(job_responses.job_config(self._job(request), self._configuration))

    async def client_heartbeat(self, request: Request) -> Response:
        """A job's client lives. (Flink's clients say until when; their clocks are not ours.)"""
        self._jobs.client_alive(request.path_params["jobid"])
        return JSONResponse({}, status_code=202)

    async def execution_result(self, request: Request) -> Response:
        """How a job ended, if it did. Clients that wait ask often: not for all about the job."""
        status, job_id = self._status(request), request.path_params["jobid"].lower()
        if self._jobs.ends.outlives_us(job_id):
            awaited = self._jobs.successor_is_awaited
            return JSONResponse({"status": {"id": "IN_PROGRESS"}, "outlives-jobmanager": awaited})
        if not status.is_terminal_state():
            return JSONResponse({"status": {"id": "IN_PROGRESS"}})
        job = self._job(request)
        self._jobs.results.end_fetched(job.id)
        return JSONResponse(job_responses.execution_result(job))

    async def exceptions(self, request: Request) -> Response:
        """What failed in a job."""
        wanted = number(request, "maxExceptions", EXCEPTIONS_MAX)
        return JSONResponse(job_responses.exceptions(self._job(request), wanted))

    async def accumulators(self, request: Request) -> Response:
        """A job's accumulators: there are none in the DataStream API."""
        self._job(request)
        return JSONResponse(
            {
                "job-accumulators": [],
                "user-task-accumulators": [],
                "serialized-user-task-accumulators": {},
            }
        )

    async def job_metrics(self, request: Request) -> Response:
        """A job's own metrics."""
        values = metrics.job_metrics(self._job(request))
        return JSONResponse(metrics.metric_values(values, wanted_metrics(request)))

    async def jobs_metrics(self, request: Request) -> Response:
        """Metrics combined over jobs: all, or those named by `jobs`."""
        wanted = listed(request, "jobs")
        parts = [
            metrics.job_metrics(job) for job in self._jobs.jobs() if not wanted or job.id in wanted
        ]
        return JSONResponse(combined_metrics(request, parts))

    async def checkpoints(self, request: Request) -> Response:
        """A job's checkpoints: how many, the newest, and how long they take."""
        return JSONResponse(checkpoint_responses.statistics(self._job(request).checkpoints))

    async def checkpoints_config(self, request: Request) -> Response:
        """How a job's checkpoints are configured."""
        return JSONResponse(checkpoint_responses.config(self._job(request)))

    async def checkpoint(self, request: Request) -> Response:
        """One of the newest checkpoints, by vertex."""
        job = self._job(request)
        checkpoints, record = self._checkpoint(request, job)
        return JSONResponse(checkpoint_responses.details(checkpoints, record, job))

    async def checkpoint_subtasks(self, request: Request) -> Response:
        """What a checkpoint took in each subtask of a vertex."""
        job, vertex = self._vertex(request)
        _, record = self._checkpoint(request, job)
        parts = checkpoint_responses.parts_of(record, job, vertex)
        return JSONResponse(checkpoint_responses.subtasks(record, parts))

    async def collect(self, request: Request) -> Response:
        """Results of a collecting sink from a position on, each chunk behind its length."""
        job = self._job(request)
        position = await position_of(request)
        operator_id = request.path_params["operatorid"]
        chunks, after, finished = await self._jobs.results.collect(
            job.id, operator_id, position, COLLECT_WAIT_S
        )
        return Response(
            b"".join(_LENGTH.pack(len(chunk)) + chunk for chunk in chunks),
            media_type="application/octet-stream",
            headers={
                "X-Flow-Position": str(after),
                "X-Flow-Finished": "true" if finished else "false",
            },
        )

    # -------------------------------------------------------------------------------- vertices

    async def vertex(self, request: Request) -> Response:
        """A vertex with its subtasks."""
        job, vertex = self._vertex(request)
        return JSONResponse(job_responses.vertex_details(vertex, job.now_ms))

    async def vertex_accumulators(self, request: Request) -> Response:
        """A vertex's accumulators: none."""
        _, vertex = self._vertex(request)
        return JSONResponse({"id": vertex.id, "user-accumulators": []})

    async def subtask_times(self, request: Request) -> Response:
        """When the subtasks entered which state."""
        job, vertex = self._vertex(request)
        return JSONResponse(job_responses.subtask_times(vertex, job.now_ms))

    async def vertex_task_managers(self, request: Request) -> Response:
        """The subtasks by TaskManager."""
        job, vertex = self._vertex(request)
        return JSONResponse(job_responses.vertex_task_managers(vertex, job.now_ms))

    async def back_pressure(self, request: Request) -> Response:
        """How much the subtasks wait for room."""
        job, vertex = self._vertex(request)
        return JSONResponse(job_responses.back_pressure(vertex, job.now_ms))

    async def watermarks(self, request: Request) -> Response:
        """The subtasks' input watermarks."""
        _, vertex = self._vertex(request)
        return JSONResponse(job_responses.watermarks(vertex))

    async def vertex_metrics(self, request: Request) -> Response:
        """Metrics as `<subtask>.<name>`."""
        _, vertex = self._vertex(request)
        values = metrics.vertex_metrics(vertex)
        return JSONResponse(metrics.metric_values(values, wanted_metrics(request)))

    async def subtasks_metrics(self, request: Request) -> Response:
        """Metrics combined over the subtasks: all, or those named by `subtasks`."""
        _, vertex = self._vertex(request)
        wanted = wanted_subtasks(request)
        parts = [
            metrics.attempt_metrics(subtask.current)
            for subtask in vertex.subtasks
            if wanted(subtask.index)
        ]
        return JSONResponse(combined_metrics(request, parts))

    async def operator_coordinator_metrics(self, request: Request) -> Response:
        """Metrics of a vertex's operator coordinators: none are reported."""
        self._vertex(request)
        return JSONResponse([])

    async def subtask_accumulators(self, request: Request) -> Response:
        """The subtasks' accumulators: none."""
        _, vertex = self._vertex(request)
        return JSONResponse(job_responses.subtask_accumulators(vertex))

    async def attempt_accumulators(self, request: Request) -> Response:
        """An attempt's accumulators: none."""
        return JSONResponse(job_responses.attempt_accumulators(self._attempt(request)))

    async def flame_graph(self, request: Request) -> Response:
        """Flink's word for flame graphs that are switched off."""
        self._vertex(request)
        return JSONResponse({"endTimestamp": -2})

    async def subtask(self, request: Request) -> Response:
        """A subtask's current attempt."""
        return JSONResponse(job_responses.attempt(self._attempt(request)))

    async def subtask_metrics(self, request: Request) -> Response:
        """A subtask's metrics."""
        values = metrics.attempt_metrics(self._attempt(request))
        return JSONResponse(metrics.metric_values(values, wanted_metrics(request)))

    # ---------------------------------------------------------------------- what a path names

    def _status(self, request: Request) -> JobStatus:
        return self._known(request, self._jobs.job_status)

    def _job(self, request: Request) -> JobView:
        return self._known(request, self._jobs.job_details)

    def _known(self, request: Request, ask: Callable[[str], T]) -> T:
        job_id = request.path_params["jobid"]
        if len(job_id) != 32 or any(c not in "0123456789abcdefABCDEF" for c in job_id):
            raise RestError(
                400,
                "Bad request, could not parse parameters: "
                f'Cannot resolve path parameter (jobid) from value "{job_id}".',
            )
        try:
            return ask(job_id.lower())
        except JobNotFoundError as error:
            raise RestError(404, f"Job {job_id} not found") from error

    def _checkpoint(
        self, request: Request, job: JobView
    ) -> tuple[CheckpointsView, CheckpointRecord]:
        wanted: int = request.path_params["checkpointid"]
        if job.checkpoints is not None:
            for record in job.checkpoints.history.checkpoints:
                if record.checkpoint_id == wanted:
                    return job.checkpoints, record
        raise RestError(404, f"Could not find checkpointing statistics for checkpoint {wanted}.")

    def _vertex(self, request: Request) -> tuple[JobView, VertexView]:
        job, vertex_id = self._job(request), request.path_params["vertexid"]
        for vertex in job.vertices:
            if vertex.id == vertex_id:
                return job, vertex
        raise RestError(404, f"No vertex with ID {vertex_id} exists in job {job.id}.")

    def _attempt(self, request: Request) -> AttemptView:
        _, vertex = self._vertex(request)
        index: int = request.path_params["index"]
        if index >= vertex.parallelism:
            raise RestError(404, f"Vertex {vertex.id} has no subtask {index}.")
        subtask = vertex.subtasks[index]
        number: int = request.path_params.get("attempt", subtask.current.attempt)
        attempts: tuple[AttemptView, ...] = (subtask.current, *subtask.prior)
        for one in attempts:
            if one.attempt == number:
                return one
        raise RestError(404, f"Subtask {index} has no attempt {number}.")


def _job_graph(data: bytes) -> graph_pb.JobGraph:
    """The graph that a client sent; all that is read later on is read here first.

    Raises:
        RestError: it is none.
    """
    graph = graph_pb.JobGraph()
    try:
        graph.ParseFromString(data)
        json.loads(graph.plan_json or "{}")
    except (DecodeError, ValueError, RecursionError) as error:
        raise RestError(400, f"The job graph cannot be read: {error}") from error
    return graph
