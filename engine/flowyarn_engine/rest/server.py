"""The REST server, which routes Flink's REST API paths to the handlers.

Every path is served with and without `/v1`. Errors use Flink's `{"errors": [...]}` format. The
server runs on the JobManager's asyncio loop.

There are two applications. `create_app` serves direct clients and is protected by `Guard`.
`create_proxied_app` serves requests from YARN's proxies, which forward only GET and PUT. That
application uses PUT in place of the other methods and does not support submitting jobs or
collecting their results.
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
from flowyarn_engine.rest.access import Access, Authorizer, Endpoint
from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
from flowyarn_engine.rest.handlers import JobHandlers
from flowyarn_engine.rest.operation_handlers import OperationHandlers
from flowyarn_engine.rest.pages import WebUi
from flowyarn_engine.rest.requests import RestError
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rest.security import BehindPrefix, Guard, SafeHeaders

#: The route under which the web UI is registered with the web proxy of skein, the library that runs
#: the cluster on YARN (see skein's `add_page`).
SKEIN_ROUTE = "flow"

#: Paths for which YARN's proxies may use only GET. Their other methods require a direct connection.
#: The reasons are that submitting a job runs code, and that results belong to the client that
#: requested them. Also, only the cluster's owner may download records and programs or delete files.
_DIRECT_ONLY = {
    "/jobs",
    "/jobs/{jobid}/coordinators/{operatorid}",
    "/jobs/{jobid}/failed-calls",
    "/jobs/{jobid}/job-file",
    "/savepoint-disposal",
}


class RouteSpec(NamedTuple):
    """A route's HTTP method, path, handler and required access level."""

    method: str
    path: str
    endpoint: Endpoint
    access: Access = Access.READ


class _Index(Convertor[int]):
    """A path parameter of up to 9 digits for a subtask, attempt or checkpoint number."""

    regex = "[0-9]{1,9}"

    def convert(self, value: str) -> int:
        return int(value)

    def to_string(self, value: int) -> str:
        return str(value)


register_url_convertor("index", _Index())


def routes(
    jobs: JobHandlers, cluster: ClusterHandlers, operations: OperationHandlers
) -> list[RouteSpec]:
    """Return all routes, without the `/v1` prefix. The first matching route is used.

    The handlers' docstrings are published in docs/reference/rest-api.md.
    """
    h, c, o = jobs, cluster, operations
    job = "/jobs/{jobid}"
    vertex = f"{job}/vertices/{{vertexid}}"
    subtask = f"{vertex}/subtasks/{{index:index}}"
    attempt = f"{subtask}/attempts/{{attempt:index}}"
    checkpoint = f"{job}/checkpoints/details/{{checkpointid:index}}"
    manager = "/taskmanagers/{taskmanagerid}"
    specs = [
        RouteSpec("GET", "/config", c.config),
        RouteSpec("DELETE", "/cluster", c.shut_down, Access.TOKEN),
        RouteSpec("GET", "/overview", c.overview),
        RouteSpec("GET", "/metrics", c.prometheus),
        RouteSpec("GET", "/datasets", c.datasets),
        RouteSpec("GET", "/jars", c.jars),
        RouteSpec("POST", "/jars/upload", c.reject_jars, Access.OWNER),
        RouteSpec("POST", "/jars/{jarid}/{verb}", c.reject_jars, Access.OWNER),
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
        RouteSpec("GET", f"{job}/statements", h.statements),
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
        route._replace(endpoint=h.or_archived(route.endpoint))
        if route.method == "GET" and route.path.startswith(job)
        else route
        for route in specs
    ]


def proxied_routes(
    jobs: JobHandlers, cluster: ClusterHandlers, operations: OperationHandlers
) -> list[RouteSpec]:
    """Return the routes for YARN's proxies, which forward only GET and PUT.

    The result includes Flink's `yarn-cancel` and `yarn-stop` routes, which cancel or stop a job on
    a GET request.
    """
    job = "/jobs/{jobid}"
    proxied = [
        route if route.method == "GET" else route._replace(method="PUT")
        for route in routes(jobs, cluster, operations)
        if route.method == "GET" or route.path not in _DIRECT_ONLY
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
    """Create the ASGI application for direct clients.

    Args:
        job_manager: The JobManager on whose loop the application runs.
        configuration: The cluster configuration.
        token: The token that authenticates clients (see `rest.access`), or None if only the
            cluster's owner can reach the server.
        log_file: The log file of this process, if any.
        token_for_all: Whether every API route requires a token. None means true unless the server
            is bound to a loopback address.
        page_host: The host name that the owner's browser uses for this server. See `rest.access`.
        shut_down: Shuts down the cluster on `DELETE /cluster`. If None, the request is rejected.
        history: Whether the server has only job archives and no running cluster.
    """
    jobs = JobHandlers(job_manager, configuration)
    cluster = ClusterHandlers(job_manager, configuration, log_file, shut_down, history)
    specs = routes(jobs, cluster, OperationHandlers(job_manager))
    # The web UI changes jobs with PUT, because proxies do not forward POST or PATCH.
    specs += [route._replace(method="PUT") for route in specs if _modifies_job(route)]
    return guarded_application(
        specs,
        configuration,
        token=token,
        token_for_all=token_for_all,
        page_host=page_host,
        pages=WebUi(),
    )


def guarded_application(
    served: Sequence[RouteSpec],
    configuration: Configuration,
    *,
    token: str | None,
    token_for_all: bool | None,
    page_host: str,
    prefixes: Sequence[str] = ("", "/v1"),
    pages: WebUi | None = None,
    unauthorized_message: str | None = None,
) -> Starlette:
    """Create an application that authenticates direct clients.

    Args:
        served: The routes to serve.
        configuration: Provides the server's addresses and access options.
        token, token_for_all, page_host: See `create_app`.
        prefixes: The path prefixes under which every route is served.
        pages: The web UI, or None to serve no web UI.
        unauthorized_message: The message for an unauthenticated client, or None for the default.
    """
    bind_address = configuration.get(options.REST_BIND_ADDRESS)
    guard = Middleware(Guard, bind_address=bind_address, names=_own_names(configuration))
    authorizer = Authorizer(
        token,
        for_all=not is_loopback(bind_address) if token_for_all is None else token_for_all,
        view_logs=configuration.get(options.REST_VIEW_LOGS),
        page_host=page_host,
        rejection_message=unauthorized_message,
    )
    return _application(served, authorizer, [Middleware(SafeHeaders), guard], prefixes, pages)


def create_proxied_app(
    job_manager: JobManager,
    configuration: Configuration,
    *,
    prefix: str,
    log_file: Path | None = None,
    shut_down: Callable[[], None] | None = None,
) -> ASGIApp:
    """Create the ASGI application for YARN's proxies. Serve it on 127.0.0.1 only.

    Args:
        job_manager: The JobManager on whose loop the application runs.
        configuration: The cluster configuration.
        prefix: The only path prefix that is served (`secrets.token_hex(16)`). The target for skein
            is `http://127.0.0.1:<port>/<prefix>`, without a trailing slash.
        log_file: The log file of this process, if any.
        shut_down: Shuts down the cluster on `PUT /cluster`. If None, the request is rejected.
    """
    jobs = JobHandlers(job_manager, configuration)
    cluster = ClusterHandlers(job_manager, configuration, log_file, shut_down)
    specs = proxied_routes(jobs, cluster, OperationHandlers(job_manager))
    app = _application(specs, Authorizer(None, for_all=False), [], ("", "/v1"), WebUi())
    # The epoch distinguishes these responses from the proxies' own pages, and from a successor's.
    identity = {"X-Flow-Epoch": str(job_manager.epoch)}
    return SafeHeaders(BehindPrefix(app, prefix=prefix, route=SKEIN_ROUTE), identity)


def _modifies_job(route: RouteSpec) -> bool:
    changes = route.method in ("POST", "PATCH") and route.access is Access.OWNER
    return changes and route.path.startswith("/jobs/")


def _application(
    served: Sequence[RouteSpec],
    authorizer: Authorizer,
    middleware: list[Middleware],
    prefixes: Sequence[str],
    pages: WebUi | None,
) -> Starlette:
    app_routes = [
        Route(
            prefix + spec.path,
            authorizer.guarded(spec.endpoint, spec.access),
            methods=[spec.method],
        )
        for spec in served
        for prefix in prefixes
    ]
    if pages is not None:
        app_routes += [Route("/", pages.index), Route("/web/{name}", pages.file)]
    app = Starlette(
        routes=app_routes,
        middleware=middleware,
        exception_handlers={
            RestError: _rest_error,
            JobNotFoundError: _not_found,
            FlowyarnError: _flowyarn_error,
            HTTPException: _http_error,
            ClientDisconnect: _client_disconnected,
        },
    )
    app.router.redirect_slashes = False  # a redirect would reveal the unproxied address
    return app


def _own_names(configuration: Configuration) -> frozenset[str]:
    """Return the lowercase host names that clients use for this server."""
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


async def _client_disconnected(_: Request, error: Exception) -> Response:
    # The client has disconnected and will not receive this response.
    return _errors(400, "The request was aborted.")


async def _not_found(_: Request, error: Exception) -> Response:
    return _errors(404, str(error))


async def _flowyarn_error(_: Request, error: Exception) -> Response:
    return _errors(400, str(error))


async def _http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    if error.status_code == 404:
        return _errors(404, f"Unable to load requested file {request.url.path}.")
    return _errors(error.status_code, error.detail)
