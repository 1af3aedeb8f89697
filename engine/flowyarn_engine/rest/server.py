"""The REST server: Flink's paths over the handlers, errors as Flink's `{"errors": [...]}`.

Every path answers with and without `/v1`. The server runs on the JobManager's own asyncio loop.

There are two applications. `create_app` is what clients reach directly, behind the guard.
`create_proxied_app` is what stands behind YARN's proxies, which know GET and PUT only: there, PUT
stands for every other method, and jobs cannot be submitted nor their results be collected.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from starlette.applications import Starlette
from starlette.convertors import Convertor, register_url_convertor
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError, JobNotFoundError
from flowyarn.system.addresses import is_loopback
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest.access import REFUSAL, Access, Authorizer, Endpoint
from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
from flowyarn_engine.rest.handlers import JobHandlers
from flowyarn_engine.rest.operation_handlers import OperationHandlers
from flowyarn_engine.rest.pages import WebPage
from flowyarn_engine.rest.requests import RestError
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rest.security import BehindPrefix, Guard, SafeHeaders

#: The name of the web page in skein's `add_page`.
SKEIN_ROUTE = "flow"

#: Routes that are not served behind YARN's proxies: submitting a job runs code, results belong to
#: the client that asked for them, and only the cluster's owner may get records and programs, or
#: delete files.
_DIRECT_ONLY = {
    "/jobs",
    "/jobs/{jobid}/coordinators/{operatorid}",
    "/jobs/{jobid}/failed-calls",
    "/jobs/{jobid}/job-file",
    "/savepoint-disposal",
}


class RouteSpec(NamedTuple):
    """A route: what it answers to, by which handler, and who may use it."""

    method: str
    path: str
    endpoint: Endpoint
    access: Access = Access.READ


class _Index(Convertor[int]):
    """The number of a subtask, an attempt or a checkpoint in a path; a longer one fits no route."""

    regex = "[0-9]{1,9}"

    def convert(self, value: str) -> int:
        return int(value)

    def to_string(self, value: int) -> str:
        return str(value)


register_url_convertor("index", _Index())


def routes(
    jobs: JobHandlers, cluster: ClusterHandlers, operations: OperationHandlers
) -> list[RouteSpec]:
    """Every route that is served, without `/v1`; the first that fits answers."""
    h, c, o = jobs, cluster, operations
    job = "/jobs/{jobid}"
    vertex = f"{job}/vertices/{{vertexid}}"
    subtask = f"{vertex}/subtasks/{{index:index}}"
    attempt = f"{subtask}/attempts/{{attempt:index}}"
    checkpoint = f"{job}/checkpoints/details/{{checkpointid:index}}"
    manager = "/taskmanagers/{taskmanagerid}"
    served = [
        RouteSpec("GET", "/config", c.config),
        RouteSpec("DELETE", "/cluster", c.shut_down, Access.TOKEN),
        RouteSpec("GET", "/overview", c.overview),
        RouteSpec("GET", "/metrics", c.prometheus),
        RouteSpec("GET", "/datasets", c.datasets),
        RouteSpec("GET", "/jars", c.jars),
        RouteSpec("POST", "/jars/upload", c.refuse_jars, Access.OWNER),
        RouteSpec("POST", "/jars/{jarid}/{verb}", c.refuse_jars, Access.OWNER),
        RouteSpec("GET", "/jobmanager/config", c.job_manager_config, Access.OWNER),
        RouteSpec("GET", "/jobmanager/environment", c.job_manager_environment),
        RouteSpec("GET", "/jobmanager/metrics", c.job_manager_metrics),
        RouteSpec("GET", "/jobmanager/thread-dump", c.job_manager_threads, Access.OWNER),
        RouteSpec("GET", "/jobmanager/log", c.job_manager_log, Access.LOGS),
        RouteSpec("GET", "/jobmanager/stdout", c.job_manager_stdout, Access.LOGS),
        RouteSpec("GET", "/jobmanager/logs", c.job_manager_logs),
        RouteSpec("GET", "/jobmanager/logs/{name}", c.job_manager_named_log, Access.LOGS),
        RouteSpec("GET", "/jobs", h.jobs),
        RouteSpec("POST", "/jobs", h.submit, Access.TOKEN),
        RouteSpec("GET", "/jobs/overview", h.jobs_overview),
        RouteSpec("GET", "/jobs/metrics", h.jobs_metrics),
        RouteSpec("GET", job, h.job),
        RouteSpec("PATCH", job, h.cancel, Access.OWNER),
        RouteSpec("PATCH", f"{job}/clientHeartbeat", h.client_heartbeat, Access.OWNER),
        RouteSpec("PUT", f"{job}/yarn-cancel", h.yarn_cancel, Access.OWNER),
        RouteSpec("GET", f"{job}/status", h.status),
        RouteSpec("GET", f"{job}/plan", h.plan),
        RouteSpec("GET", f"{job}/trends", h.trends),
        RouteSpec("GET", f"{job}/config", h.job_config),
        RouteSpec("GET", f"{job}/execution-result", h.execution_result, Access.LOGS),
        RouteSpec("GET", f"{job}/exceptions", h.exceptions, Access.LOGS),
        RouteSpec("GET", f"{job}/accumulators", h.accumulators),
        RouteSpec("GET", f"{job}/metrics", h.job_metrics),
        RouteSpec("GET", f"{job}/jobmanager/config", c.job_manager_config, Access.OWNER),
        RouteSpec("GET", f"{job}/jobmanager/environment", c.job_manager_environment),
        RouteSpec("GET", f"{job}/checkpoints", h.checkpoints, Access.LOGS),
        RouteSpec("GET", f"{job}/checkpoints/config", h.checkpoints_config),
        RouteSpec("GET", checkpoint, h.checkpoint, Access.LOGS),
        RouteSpec("GET", f"{checkpoint}/subtasks/{{vertexid}}", h.checkpoint_subtasks),
        RouteSpec("GET", f"{job}/checkpoints/{{triggerid}}", o.status, Access.OWNER),
        RouteSpec("POST", f"{job}/checkpoints", o.checkpoint, Access.OWNER),
        RouteSpec("POST", f"{job}/savepoints", o.take, Access.OWNER),
        RouteSpec("GET", f"{job}/savepoints/{{triggerid}}", o.status, Access.OWNER),
        RouteSpec("POST", f"{job}/stop", o.stop, Access.OWNER),
        RouteSpec("PATCH", f"{job}/rescaling", o.rescale, Access.OWNER),
        RouteSpec("GET", f"{job}/rescaling/{{triggerid}}", o.status, Access.OWNER),
        RouteSpec("POST", f"{job}/profiles", o.profile, Access.OWNER),
        RouteSpec("GET", f"{job}/profiles/{{triggerid}}", o.status, Access.OWNER),
        RouteSpec("POST", "/savepoint-disposal", o.dispose, Access.OWNER),
        RouteSpec("GET", "/savepoint-disposal/{triggerid}", o.status, Access.OWNER),
        RouteSpec("POST", f"{job}/coordinators/{{operatorid}}", h.collect, Access.TOKEN),
        RouteSpec("POST", f"{job}/failed-calls", h.take_failed_calls, Access.TOKEN),
        RouteSpec("POST", f"{job}/job-file", h.job_file, Access.TOKEN),
        RouteSpec("GET", vertex, h.vertex),
        RouteSpec("GET", f"{vertex}/accumulators", h.vertex_accumulators),
        RouteSpec("GET", f"{vertex}/subtasktimes", h.subtask_times),
        RouteSpec("GET", f"{vertex}/taskmanagers", h.vertex_task_managers),
        RouteSpec("GET", f"{vertex}/backpressure", h.back_pressure),
        RouteSpec("GET", f"{vertex}/flamegraph", h.flame_graph),
        RouteSpec("GET", f"{vertex}/watermarks", h.watermarks),
        RouteSpec("GET", f"{vertex}/metrics", h.vertex_metrics),
        RouteSpec("GET", f"{vertex}/jm-operator-metrics", h.operator_coordinator_metrics),
        RouteSpec("GET", f"{vertex}/subtasks/metrics", h.subtasks_metrics),
        RouteSpec("GET", f"{vertex}/subtasks/accumulators", h.subtask_accumulators),
        RouteSpec("GET", subtask, h.subtask),
        RouteSpec("GET", f"{subtask}/metrics", h.subtask_metrics),
        RouteSpec("GET", attempt, h.subtask),
        RouteSpec("GET", f"{attempt}/accumulators", h.attempt_accumulators),
        RouteSpec("GET", "/taskmanagers", c.task_managers),
        RouteSpec("GET", "/taskmanagers/metrics", c.task_managers_metrics),
        RouteSpec("GET", manager, c.task_manager),
        RouteSpec("GET", f"{manager}/metrics", c.task_manager_metrics),
        RouteSpec("GET", f"{manager}/thread-dump", c.task_manager_threads, Access.OWNER),
        RouteSpec("GET", f"{manager}/log", c.task_manager_log, Access.LOGS),
        RouteSpec("GET", f"{manager}/stdout", c.task_manager_stdout, Access.LOGS),
        RouteSpec("GET", f"{manager}/logs", c.task_manager_logs),
        RouteSpec("GET", f"{manager}/logs/{{name}}", c.task_manager_named_log, Access.LOGS),
    ]
    return [
        one._replace(endpoint=h.or_archived(one.endpoint))
        if one.method == "GET" and one.path.startswith(job)
        else one
        for one in served
    ]


def proxied_routes(
    jobs: JobHandlers, cluster: ClusterHandlers, operations: OperationHandlers
) -> list[RouteSpec]:
    """The same behind proxies that know GET and PUT only, with Flink's GETs that change things."""
    job = "/jobs/{jobid}"
    proxied = [
        one if one.method == "GET" else one._replace(method="PUT")
        for one in routes(jobs, cluster, operations)
        if one.method == "GET" or one.path not in _DIRECT_ONLY
    ]
    proxied.append(RouteSpec("GET", f"{job}/yarn-cancel", jobs.yarn_cancel))
    stop = operations.stop
    proxied += [RouteSpec(method, f"{job}/yarn-stop", stop) for method in ("GET", "PUT")]
    return proxied


def create_app(
    job_manager: JobManager,
    configuration: Configuration,
    *,
    token: str | None,
    log_file: Path | None = None,
    token_for_all: bool | None = None,
    page_host: str = "",
    shut_down: Callable[[], None] | None = None,
    history: bool = False,
) -> Starlette:
    """The ASGI application that clients reach directly.

    Args:
        job_manager: whose loop it will run on.
        configuration: the cluster's options.
        token: what proves a client, see `rest.access`; None where only the cluster's owner can
            reach the server.
        log_file: where this process logs, if to a file.
        token_for_all: ask for a token with everything; None: beyond loopback.
        page_host: the name by which a browser of the owner's calls this server, see `rest.access`.
        shut_down: ends the cluster (DELETE /cluster); without it, that is refused.
        history: there is no cluster, only archives of jobs.
    """
    jobs = JobHandlers(job_manager, configuration)
    cluster = ClusterHandlers(job_manager, configuration, log_file, shut_down, history)
    served = routes(jobs, cluster, OperationHandlers(job_manager))
    # The web page changes jobs by PUT, since proxies pass on no other method for that.
    served += [one._replace(method="PUT") for one in served if _is_change_of_job(one)]
    return guarded_application(
        served,
        configuration,
        token=token,
        token_for_all=token_for_all,
        page_host=page_host,
        pages=WebPage(),
    )


def guarded_application(
    served: Sequence[RouteSpec],
    configuration: Configuration,
    *,
    token: str | None,
    token_for_all: bool | None,
    page_host: str,
    prefixes: Sequence[str] = ("", "/v1"),
    pages: WebPage | None = None,
    refusal: str = REFUSAL,
) -> Starlette:
    """An application that clients reach directly, and that asks who they are.

    Args:
        served: its routes.
        configuration: says where it listens.
        token, token_for_all, page_host: see `create_app`.
        prefixes: each route is served below each of them.
        pages: what browsers see; None: nothing.
        refusal: The message for an unauthenticated client.
    """
    bind_address = configuration.get(options.REST_BIND_ADDRESS)
    guard = Middleware(Guard, bind_address=bind_address, names=_own_names(configuration))
    door = Authorizer(
        token,
        for_all=not is_loopback(bind_address) if token_for_all is None else token_for_all,
        view_logs=configuration.get(options.REST_VIEW_LOGS),
        page_host=page_host,
        refusal=refusal,
    )
    return _application(served, door, [Middleware(SafeHeaders), guard], prefixes, pages)


def create_proxied_app(
    job_manager: JobManager,
    configuration: Configuration,
    *,
    prefix: str,
    log_file: Path | None = None,
    shut_down: Callable[[], None] | None = None,
) -> ASGIApp:
    """The ASGI application behind YARN's proxies; to be served on 127.0.0.1 only.

    Args:
        job_manager: whose loop it will run on.
        configuration: the cluster's options.
        prefix: the one path below which it answers (`secrets.token_hex(16)`); skein's target is
            `http://127.0.0.1:<port>/<prefix>`, without a slash in the end.
        log_file: where this process logs, if to a file.
        shut_down: ends the cluster (PUT /cluster); without it, that is refused.
    """
    jobs = JobHandlers(job_manager, configuration)
    cluster = ClusterHandlers(job_manager, configuration, log_file, shut_down)
    served = proxied_routes(jobs, cluster, OperationHandlers(job_manager))
    app = _application(served, Authorizer(None, for_all=False), [], ("", "/v1"), WebPage())
    return SafeHeaders(BehindPrefix(app, prefix=prefix, route=SKEIN_ROUTE))


def _is_change_of_job(route: RouteSpec) -> bool:
    changes = route.method in ("POST", "PATCH") and route.access is Access.OWNER
    return changes and route.path.startswith("/jobs/")


def _application(
    served: Sequence[RouteSpec],
    door: Authorizer,
    middleware: list[Middleware],
    prefixes: Sequence[str],
    pages: WebPage | None,
) -> Starlette:
    found = [
        Route(prefix + one.path, door.guarded(one.endpoint, one.access), methods=[one.method])
        for one in served
        for prefix in prefixes
    ]
    if pages is not None:
        found += [Route("/", pages.index), Route("/web/{name}", pages.file)]
    app = Starlette(
        routes=found,
        middleware=middleware,
        exception_handlers={
            RestError: _rest_error,
            JobNotFoundError: _not_found,
            FlowyarnError: _our_error,
            HTTPException: _http_error,
            ClientDisconnect: _gone,
        },
    )
    app.router.redirect_slashes = False  # a redirect would tell proxies our real address
    return app


def _own_names(configuration: Configuration) -> frozenset[str]:
    """The host names by which clients know this server, in lower case."""
    host = socket.gethostname()
    names = {
        configuration.get(options.REST_ADDRESS),
        configuration.get(options.JOBMANAGER_ADDRESS),
        host,
        host.partition(".")[0],
    }
    return frozenset(name.lower() for name in names if name)


def _errors(status: int, message: str) -> JSONResponse:
    return JSONResponse({"errors": [message]}, status_code=status)


async def _rest_error(_: Request, error: Exception) -> Response:
    assert isinstance(error, RestError)
    return _errors(error.status, error.message)


async def _gone(_: Request, error: Exception) -> Response:
    # The client has closed the connection and gets no answer.
    return _errors(400, "The request was broken off.")


async def _not_found(_: Request, error: Exception) -> Response:
    return _errors(404, str(error))


async def _our_error(_: Request, error: Exception) -> Response:
    return _errors(400, str(error))


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    if error.status_code == 404:
        return _errors(404, f"Unable to load requested file {request.url.path}.")
    return _errors(error.status_code, error.detail)
