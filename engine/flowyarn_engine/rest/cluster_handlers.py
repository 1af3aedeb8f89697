"""What the REST paths of the cluster and of its processes answer."""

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
from flowyarn_engine.rest.access import may_act
from flowyarn_engine.rest.requests import RestError, combined_metrics, listed, wanted_metrics
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.log_files import answer_log_request
from flowyarn_engine.taskmanager.diagnostics.thread_dump import thread_infos
from flowyarn_engine.taskmanager.process.process_memory import resident_bytes


class ClusterHandlers:
    """The paths that are not below /jobs.

    Args:
        job_manager: on whose loop the server runs.
        configuration: the cluster's options.
        log_file: this process's log, or None; its neighbours in the directory are shown too.
        shut_down: ends the cluster; called when the answer is on its way.
        history: there is no cluster, only archives of jobs.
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
        """What a dashboard needs to know first."""
        can_cancel = self._configuration.get(options.WEB_CANCEL) and await may_act(request)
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

    async def overview(self, _: Request) -> Response:
        """The cluster in numbers."""
        return JSONResponse(cluster_responses.overview(self._jobs.overview(), __version__))

    async def prometheus(self, _: Request) -> Response:
        """All metrics of the cluster, as Prometheus reads them."""
        host = self._configuration.get(options.JOBMANAGER_ADDRESS) or socket.gethostname()
        page = await prometheus.metrics_page(self._jobs, host, self._own_metrics())
        return StreamingResponse(page.text(), media_type=prometheus.CONTENT_TYPE)

    async def shut_down(self, _: Request) -> Response:
        """End the cluster, and with it its jobs."""
        if self._shut_down is None:
            raise RestError(400, "This cluster is not shut down over REST: stop its processes.")
        return JSONResponse({}, background=BackgroundTask(self._shut_down))

    async def datasets(self, _: Request) -> Response:
        """Intermediate results that outlive their job: none."""
        return JSONResponse({"dataSets": []})

    async def jars(self, request: Request) -> Response:
        """Uploaded programs: none."""
        return JSONResponse({"address": str(request.base_url).rstrip("/"), "files": []})

    async def refuse_jars(self, _: Request) -> Response:
        """Refuse programs that come as jars."""
        raise RestError(
            400, "Jobs are Python programs and are not submitted as jars: flow run PROGRAM.py"
        )

    # ------------------------------------------------------------------------------ JobManager

    async def job_manager_config(self, _: Request) -> Response:
        """The cluster's configuration, secrets hidden."""
        shown = hide_secrets(self._configuration.to_dict())
        return JSONResponse([{"key": k, "value": v} for k, v in sorted(shown.items())])

    async def job_manager_environment(self, _: Request) -> Response:
        """What this process runs on."""
        return JSONResponse(cluster_responses.environment())

    async def job_manager_threads(self, _: Request) -> Response:
        """What this process's threads are at."""
        return JSONResponse(cluster_responses.thread_dump(thread_infos()))

    async def job_manager_metrics(self, request: Request) -> Response:
        """The JobManager's metrics."""
        return JSONResponse(metrics.metric_values(self._own_metrics(), wanted_metrics(request)))

    def _own_metrics(self) -> dict[str, float]:
        memory = self._configuration.get(options.JOBMANAGER_MEMORY)
        values = metrics.job_manager_metrics(self._jobs.overview(), resident_bytes([]), memory)
        return {**values, "numJobManagerRestarts": self._jobs.restarts}

    async def job_manager_logs(self, _: Request) -> Response:
        """The files in this process's log directory."""
        chunk = answer_log_request(pb.LogRequest(list=True), self._log_directory)
        return JSONResponse(cluster_responses.log_list(chunk))

    async def job_manager_named_log(self, request: Request) -> Response:
        """The end of one of them."""
        return await self._own_log(request, request.path_params["name"])

    async def job_manager_log(self, request: Request) -> Response:
        """The end of this process's log."""
        return await self._own_log(request, self._log_file.name if self._log_file else "")

    async def job_manager_stdout(self, request: Request) -> Response:
        """The end of what this process printed."""
        out = self._log_file.with_suffix(".out").name if self._log_file else ""
        return await self._own_log(request, out)

    async def _own_log(self, request: Request, name: str) -> Response:
        async def read(offset: int, length: int) -> pb.LogChunk:
            wanted = pb.LogRequest(name=name, offset=offset, length=length)
            return answer_log_request(wanted, self._log_directory)

        missing = f"This file does not exist in JobManager log dir: {name}"
        return await logs.answer(request, read, missing)

    # ---------------------------------------------------------------------------- TaskManagers

    async def task_managers(self, _: Request) -> Response:
        """Every TaskManager."""
        managers = [
            cluster_responses.task_manager(task_manager)
            for task_manager in self._jobs.task_managers()
        ]
        return JSONResponse({"taskmanagers": managers})

    async def task_managers_metrics(self, request: Request) -> Response:
        """Metrics combined over TaskManagers: all, or those named by `taskmanagers`."""
        wanted = listed(request, "taskmanagers")
        parts = [
            metrics.task_manager_metrics(task_manager)
            for task_manager in self._jobs.task_managers()
            if not wanted or task_manager.id in wanted
        ]
        return JSONResponse(combined_metrics(request, parts))

    async def task_manager(self, request: Request) -> Response:
        """A TaskManager and its slots."""
        return JSONResponse(cluster_responses.task_manager_details(self._task_manager(request)))

    async def task_manager_metrics(self, request: Request) -> Response:
        """A TaskManager's metrics."""
        values = metrics.task_manager_metrics(self._task_manager(request))
        return JSONResponse(metrics.metric_values(values, wanted_metrics(request)))

    async def task_manager_threads(self, request: Request) -> Response:
        """What a TaskManager's threads are at; its slots are processes of their own."""
        chunk = await self._jobs.connections.threads(self._task_manager(request).id)
        return JSONResponse(cluster_responses.thread_dump(json.loads(chunk.data)))

    async def task_manager_logs(self, request: Request) -> Response:
        """The files in a TaskManager's log directory."""
        chunk = await self._jobs.connections.log(self._task_manager(request).id)
        return JSONResponse(cluster_responses.log_list(chunk))

    async def task_manager_named_log(self, request: Request) -> Response:
        """The end of one of them."""
        return await self._log_of(request, request.path_params["name"])

    async def task_manager_log(self, request: Request) -> Response:
        """The end of a TaskManager's log."""
        return await self._log_of(request, self._task_manager(request).log_file)

    async def task_manager_stdout(self, request: Request) -> Response:
        """The end of what a TaskManager and its slots printed."""
        log = self._task_manager(request).log_file
        return await self._log_of(request, Path(log).with_suffix(".out").name if log else "")

    async def _log_of(self, request: Request, name: str) -> Response:
        manager = self._task_manager(request)
        missing = f"This file does not exist in TaskManager log dir: {name}"
        if not name:
            raise RestError(404, missing)

        async def read(offset: int, length: int) -> pb.LogChunk:
            return await self._jobs.connections.log(manager.id, name, offset, length)

        return await logs.answer(request, read, missing)

    def _task_manager(self, request: Request) -> TaskManagerView:
        wanted = request.path_params["taskmanagerid"]
        for task_manager in self._jobs.task_managers():
            if task_manager.id == wanted:
                return task_manager
        raise RestError(404, f"No TaskManager registered under {wanted}.")
