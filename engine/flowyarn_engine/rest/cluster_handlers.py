"""REST handlers for the cluster, the JobManager and the TaskManagers."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable
from pathlib import Path

from starlette.background import BackgroundTask
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.config.check import hide_secrets
from flowyarn.version import __version__
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.jobmanager.monitoring.views import TaskManagerView
from flowyarn_engine.rest import cluster_responses, logs, metrics, prometheus
from flowyarn_engine.rest.access import may_act, may_read_logs
from flowyarn_engine.rest.requests import RestError, combined_metrics, query_list, requested_metrics
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.log_files import handle_log_request
from flowyarn_engine.taskmanager.diagnostics.thread_dump import thread_infos
from flowyarn_engine.taskmanager.process.process_memory import resident_bytes


class ClusterHandlers:
    """Handlers for the cluster, JobManager and TaskManager endpoints.

    Args:
        job_manager: The JobManager on whose event loop the server runs.
        configuration: The cluster configuration.
        log_file: The log file of this process, or None. Other files in its directory are also
            served.
        shut_down: A callback that shuts down the cluster, called after the response is sent.
        history: Whether this is a history server, with job archives but no cluster.
    """

    def __init__(
        self,
        job_manager: JobManager,
        configuration: Configuration,
        log_file: Path | None,
        shut_down: Callable[[], None] | None = None,
        history: bool = False,
    ) -> None:
        self._history = history
        self._shut_down = shut_down
        self._jobs = job_manager
        self._configuration = configuration
        self._log_file = log_file
        self._log_directory = str(log_file.parent) if log_file else ""

    async def config(self, request: Request) -> Response:
        """Return the flowyarn version and the web UI's settings, such as its refresh interval."""
        can_cancel = self._configuration.get(options.WEB_CANCEL) and may_act(request)
        return JSONResponse(
            {
                "refresh-interval": self._configuration.get(options.WEB_REFRESH).to_millis(),
                "timezone-name": "Coordinated Universal Time",
                "timezone-offset": 0,
                "flink-version": __version__,
                "flink-revision": "flowyarn",
                "features": {
                    "web-submit": False,
                    "web-cancel": can_cancel,
                    "web-rescale": False,
                    "web-history": self._history,
                },
            }
        )

    async def overview(self, request: Request) -> Response:
        """Return the number of TaskManagers, of slots, and of jobs in each status.

        If TaskManagers are failing to start, the field `failed-starts` counts the failures, and
        `last-start-failure` describes the latest one. That description contains a log excerpt, so
        it is returned only to clients with permission to read logs.
        """
        overview = cluster_responses.overview(self._jobs.overview(), __version__)
        if "last-start-failure" in overview and not may_read_logs(request):
            del overview["last-start-failure"]
        return JSONResponse(overview)

    async def prometheus(self, _: Request) -> Response:
        """Return all cluster metrics in the Prometheus text format."""
        host = self._configuration.get(options.JOBMANAGER_ADDRESS) or socket.gethostname()
        page = await prometheus.metrics_page(self._jobs, host, self._own_metrics())
        return StreamingResponse(page.text(), media_type=prometheus.CONTENT_TYPE)

    async def shut_down(self, _: Request) -> Response:
        """Shut down the cluster and its jobs.

        The response has status 400 if the cluster's deployment does not support a shutdown over
        REST.
        """
        if self._shut_down is None:
            raise RestError(
                400, "This cluster cannot be shut down over REST. Stop its processes instead."
            )
        return JSONResponse({}, background=BackgroundTask(self._shut_down))

    async def datasets(self, _: Request) -> Response:
        """Return the cluster's intermediate data sets. The list is always empty."""
        return JSONResponse({"dataSets": []})

    async def jars(self, request: Request) -> Response:
        """Return the uploaded JARs. The list is always empty, because flowyarn runs no JARs."""
        return JSONResponse({"address": str(request.base_url).rstrip("/"), "files": []})

    async def reject_jars(self, _: Request) -> Response:
        """Always respond with status 400, because flowyarn runs no JARs. Use `flow run` instead."""
        raise RestError(
            400,
            "Jobs are Python programs and cannot be submitted as JARs. Use: flow run PROGRAM.py",
        )

    # ------------------------------------------------------------------------------ JobManager

    async def job_manager_config(self, _: Request) -> Response:
        """Return the cluster configuration with secrets masked."""
        masked = hide_secrets(self._configuration.to_dict())
        return JSONResponse([{"key": k, "value": v} for k, v in sorted(masked.items())])

    async def job_manager_environment(self, _: Request) -> Response:
        """Return the JobManager's Python version and import path.

        They are reported in the fields that Flink uses for the JVM version and the classpath.
        """
        return JSONResponse(cluster_responses.environment())

    async def job_manager_threads(self, _: Request) -> Response:
        """Return a thread dump of the JobManager."""
        return JSONResponse(cluster_responses.thread_dump(thread_infos()))

    async def job_manager_metrics(self, request: Request) -> Response:
        """Return the JobManager's metrics.

        The query parameter `get` selects the metrics.
        """
        return JSONResponse(metrics.metric_values(self._own_metrics(), requested_metrics(request)))

    def _own_metrics(self) -> dict[str, float]:
        memory = self._configuration.get(options.JOBMANAGER_MEMORY)
        values = metrics.job_manager_metrics(self._jobs.overview(), resident_bytes([]), memory)
        return {**values, "numJobManagerRestarts": self._jobs.restarts}

    async def job_manager_logs(self, _: Request) -> Response:
        """List the files in the JobManager's log directory."""
        chunk = handle_log_request(pb.LogRequest(list=True), self._log_directory)
        return JSONResponse(cluster_responses.log_list(chunk))

    async def job_manager_named_log(self, request: Request) -> Response:
        """Return a file from the JobManager's log directory.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        return await self._own_log(request, request.path_params["name"])

    async def job_manager_log(self, request: Request) -> Response:
        """Return the JobManager's log file.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        return await self._own_log(request, self._log_file.name if self._log_file else "")

    async def job_manager_stdout(self, request: Request) -> Response:
        """Return the file with the JobManager's standard output.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        out = self._log_file.with_suffix(".out").name if self._log_file else ""
        return await self._own_log(request, out)

    async def _own_log(self, request: Request, name: str) -> Response:
        async def read(offset: int, length: int) -> pb.LogChunk:
            log_request = pb.LogRequest(name=name, offset=offset, length=length)
            return handle_log_request(log_request, self._log_directory)

        missing = f"This file does not exist in JobManager log dir: {name}"
        return await logs.respond(request, read, missing)

    # ---------------------------------------------------------------------------- TaskManagers

    async def task_managers(self, _: Request) -> Response:
        """List the registered TaskManagers."""
        managers = [
            cluster_responses.task_manager(task_manager)
            for task_manager in self._jobs.task_managers()
        ]
        return JSONResponse({"taskmanagers": managers})

    async def task_managers_metrics(self, request: Request) -> Response:
        """Return TaskManager metrics, aggregated over TaskManagers.

        The query parameter `taskmanagers` lists TaskManager IDs, and defaults to all TaskManagers.
        The query parameters `get` and `agg` select the metrics and the aggregations.
        """
        requested_ids = query_list(request, "taskmanagers")
        parts = [
            metrics.task_manager_metrics(task_manager)
            for task_manager in self._jobs.task_managers()
            if not requested_ids or task_manager.id in requested_ids
        ]
        return JSONResponse(combined_metrics(request, parts))

    async def task_manager(self, request: Request) -> Response:
        """Return the details of a TaskManager and its slots."""
        return JSONResponse(cluster_responses.task_manager_details(self._task_manager(request)))

    async def task_manager_metrics(self, request: Request) -> Response:
        """Return a TaskManager's metrics.

        The query parameter `get` selects the metrics.
        """
        values = metrics.task_manager_metrics(self._task_manager(request))
        return JSONResponse(metrics.metric_values(values, requested_metrics(request)))

    async def task_manager_threads(self, request: Request) -> Response:
        """Return a thread dump of the TaskManager process.

        Task slots run in separate processes, so their threads are not included.
        """
        chunk = await self._jobs.connections.threads(self._task_manager(request).id)
        return JSONResponse(cluster_responses.thread_dump(json.loads(chunk.data)))

    async def task_manager_logs(self, request: Request) -> Response:
        """List the files in a TaskManager's log directory."""
        chunk = await self._jobs.connections.log(self._task_manager(request).id)
        return JSONResponse(cluster_responses.log_list(chunk))

    async def task_manager_named_log(self, request: Request) -> Response:
        """Return a file from a TaskManager's log directory.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        return await self._log_of(request, request.path_params["name"])

    async def task_manager_log(self, request: Request) -> Response:
        """Return a TaskManager's log file.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        return await self._log_of(request, self._task_manager(request).log_file)

    async def task_manager_stdout(self, request: Request) -> Response:
        """Return the file with the standard output of a TaskManager and its slots.

        The query parameter `start` or a `Range` header selects the bytes. By default, the end of
        the file is returned.
        """
        log = self._task_manager(request).log_file
        return await self._log_of(request, Path(log).with_suffix(".out").name if log else "")

    async def _log_of(self, request: Request, name: str) -> Response:
        manager = self._task_manager(request)
        missing = f"This file does not exist in TaskManager log dir: {name}"
        if not name:
            raise RestError(404, missing)

        async def read(offset: int, length: int) -> pb.LogChunk:
            return await self._jobs.connections.log(manager.id, name, offset, length)

        return await logs.respond(request, read, missing)

    def _task_manager(self, request: Request) -> TaskManagerView:
        task_manager_id = request.path_params["taskmanagerid"]
        for task_manager in self._jobs.task_managers():
            if task_manager.id == task_manager_id:
                return task_manager
        raise RestError(404, f"No TaskManager registered under {task_manager_id}.")
