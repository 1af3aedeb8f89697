"""Generation of docs/reference/rest-api.md from the route tables and the handlers' docstrings."""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final, cast

from flowyarn.common.configuration import Configuration
from flowyarn.system.clock import SystemClock
from flowyarn_engine.jobmanager.job_manager import JobManager
from flowyarn_engine.rest.access import Access
from flowyarn_engine.rest.cluster_handlers import ClusterHandlers
from flowyarn_engine.rest.handlers import JobHandlers
from flowyarn_engine.rest.logs import LOG_BYTES_MAX
from flowyarn_engine.rest.metrics import AGGREGATIONS
from flowyarn_engine.rest.operation_handlers import OperationHandlers
from flowyarn_engine.rest.server import RouteSpec, proxied_routes, routes
from flowyarn_engine.rest.sql_gateway import VERSIONS, Gateway, gateway_routes
from reference.markdown import DOCS, GENERATED, described, table

_ACCESS: Final = {
    Access.READ: "Read",
    Access.LOGS: "Logs",
    Access.OWNER: "Owner",
    Access.TOKEN: "Full",
}

_PATH_PARAMETERS: Final = {
    "jobid": "The full ID of a job, which has 32 hexadecimal digits.",
    "vertexid": "The ID of a job vertex, from `GET /jobs/{jobid}`.",
    "index": "The index of a subtask, starting at 0.",
    "attempt": "The number of a subtask's execution attempt, starting at 0.",
    "operatorid": "The ID of a collect sink's operator.",
    "checkpointid": "The ID of a checkpoint, from `GET /jobs/{jobid}/checkpoints`.",
    "triggerid": "The `request-id` that was returned when an asynchronous operation started.",
    "taskmanagerid": "The ID of a TaskManager, from `GET /taskmanagers`.",
    "name": "The name of a file in a log directory.",
    "jarid": "The ID of a JAR. Any value is rejected.",
    "verb": "The action on a JAR, such as `run`. Any value is rejected.",
    "session": "The `sessionHandle` of a SQL Gateway session.",
    "operation": "The `operationHandle` of a statement in a SQL Gateway session.",
    "number": "The number of a result page in the SQL Gateway, starting at 0.",
}

_HEAD: Final = f"""\
# REST API

The JobManager serves a REST API for monitoring and managing jobs, on port 8081 by default. The API
follows the paths and JSON formats of Flink's REST API. The [history server](#history-server) and
the [SQL Gateway](#sql-gateway) are separate servers with their own ports.

## Authentication

REST clients authenticate with a token in the header `Authorization: Bearer TOKEN`. `flow web`
prints a URL that ends with a token. The following commands extract that token and list the jobs of
a local cluster:

```bash
TOKEN=$(flow web | sed 's/.*#token=//')
curl -H "Authorization: Bearer $TOKEN" http://localhost:8081/jobs
```

```text title="Output"
{{"jobs":[{{"id":"fd72014d4c864993a2e5a9287b4a9c5d","status":"RUNNING"}}]}}
```

Each REST endpoint requires one of four access levels, and each level includes the levels before it.
A request without the required level receives status 401. A client that supports only HTTP basic
authentication can send the token as the password.

| Access | Allows | Token |
| --- | --- | --- |
| Read | Reading the status and metrics of jobs and of the cluster. | From `flow web --read-only`. |
| Logs | Reading logs, exceptions and checkpoint details, which can contain record data. \
| From `flow web --read-only`, if `security.rest.view-logs` is true. |
| Owner | Changing jobs, and reading thread dumps and the cluster configuration. \
| From `flow web`. |
| Full | Submitting jobs, fetching their results and files, and shutting down the cluster. \
| The value of `security.rest.token`. By default, `flow` derives it from the cluster's secret. |

A REST server that listens on a loopback address, which is the default, grants Read access without a
token. The other levels require a token, even from the user who started the cluster.

A REST server that listens on a non-loopback address requires a token for every endpoint, and uses
HTTPS by default. A direct connection to a JobManager on YARN always requires a token. See
[Security](../deployment/security.md) for certificates and secrets.

## Conventions

Every JobManager path is also served with the prefix `/v1`. Request and response bodies are JSON,
unless an endpoint returns logs, files or Prometheus metrics. An error response has the body
`{{"errors": ["message"]}}`.

### Asynchronous operations

Savepoints, checkpoints, rescaling and profiling are asynchronous operations. The request that
starts an operation returns status 202 with a `request-id`. Use that ID as `{{triggerid}}` to poll
the operation's status endpoint until `status.id` is `COMPLETED`.

The `operation` field of a completed asynchronous operation contains the result, or a
`failure-cause` if the operation failed. To retry a request safely, choose the operation's ID
yourself with the body field `triggerId`. A repeated request with the same ID starts no second
operation.

### Metric queries

A metrics endpoint returns only the available [metric names](metrics.md) by default. To get values,
list the names in the query parameter `get`, as in `?get=uptime,numRestarts`. Unknown names are
ignored.

Endpoints that aggregate metrics also take the query parameter `agg`, as in
`?get=numRecordsIn&agg=min,max`. By default, all aggregations are returned:
{", ".join(f"`{name}`" for name in AGGREGATIONS)}.

### Log files

A log endpoint returns at most {LOG_BYTES_MAX >> 20} MiB per request, by default from the end of \
the file. The query
parameter `start` sets the byte offset to read from, and a negative offset counts from the end. If
you pass `start`, the response reports the actual offset in the header `X-Flow-Log-Start`, and the
file size in `X-Flow-Log-Size`.

### Path parameters
"""

#: The title of each section and the pattern of its paths. A route is in the last matching section.
_SECTIONS: Final = {
    "Cluster": "/",
    "JobManager": "/jobmanager/",
    "TaskManagers": "/taskmanagers",
    "Jobs": "/jobs",
    "Checkpoints and savepoints": "/jobs/{jobid}/(checkpoints|savepoints|stop)|/savepoint-disposal",
    "Vertices and subtasks": "/jobs/{jobid}/vertices/",
}

_PROXY: Final = """\
## Access through YARN's proxy

YARN's web proxy forwards only GET and PUT requests, so use PUT in place of POST, PATCH and DELETE.
Requests through the proxy need no flowyarn token, because flowyarn relies on YARN to authenticate
the user. The proxy also serves Flink's `/jobs/{jobid}/yarn-cancel` and `/jobs/{jobid}/yarn-stop`
paths with GET and PUT.

The following endpoints require a direct connection to the JobManager and are not available through
YARN's proxy:
"""

_HISTORY_SERVER: Final = """\
## History server

The [history server](../operations/history-server.md) serves archived jobs under the same paths as
the JobManager, on port 8082 by default. `flow web -m localhost:8082` prints the history server's
URL with a token.

A job archive contains the job's details, plan, statements, configuration, exceptions, trends,
metrics, checkpoint statistics and vertices. The endpoints for individual subtasks and for
backpressure are not available for an archived job.
"""

_GATEWAY: Final = f"""\
## SQL Gateway

The [SQL Gateway](../sql/sql-gateway.md) serves Flink's SQL Gateway REST API, on port 8083 by
default. Every gateway path is also served with a version prefix:
{", ".join(f"`/{version.lower()}`" for version in VERSIONS)}.

The SQL Gateway has its own token, which `flow sql-gateway token` prints. Endpoints marked "Full" in
the following table require that token even if the gateway listens on a loopback address. The reason
is that SQL statements run with the permissions of the operating system user who started the
gateway.
"""


def pages() -> dict[Path, str]:
    """Return the REST API reference."""
    configuration = Configuration()
    job_manager = JobManager(configuration, SystemClock(), epoch="reference")
    handlers = (
        JobHandlers(job_manager, configuration),
        ClusterHandlers(job_manager, configuration, None),
        OperationHandlers(job_manager),
    )
    direct = routes(*handlers)
    gateway = gateway_routes(cast(Gateway, None))  # no handler is called
    parts = [GENERATED, _HEAD, _parameters_table([*direct, *gateway])]
    for title in _SECTIONS:
        section = [route for route in direct if _section_of(route) == title]
        parts += [f"## {title}\n", _routes_table(sorted(section, key=lambda route: route.path))]
    proxied = {(route.method, route.path) for route in proxied_routes(*handlers)}
    direct_only = "".join(
        f"- `{route.method} {_path(route)}`\n"
        for route in direct
        if route.method != "GET" and ("PUT", route.path) not in proxied
    )
    parts += [_PROXY, direct_only, _HISTORY_SERVER, _GATEWAY, _routes_table(gateway)]
    return {DOCS / "reference" / "rest-api.md": "\n".join(parts)}


def _section_of(route: RouteSpec) -> str:
    return [title for title, pattern in _SECTIONS.items() if re.match(pattern, route.path)][-1]


def _path(route: RouteSpec) -> str:
    """Return a route's path without the converters of its parameters."""
    return re.sub(r":\w+}", "}", route.path)


def _parameters_table(specs: Iterable[RouteSpec]) -> str:
    names = sorted({name for route in specs for name in re.findall(r"{(\w+)}", _path(route))})
    rows = [(f"`{{{name}}}`", described(name, _PATH_PARAMETERS.get(name))) for name in names]
    return table(("Parameter", "Description"), rows)


def _routes_table(specs: Iterable[RouteSpec]) -> str:
    rows = [
        (
            route.method,
            f"`{_path(route)}`",
            _ACCESS[route.access],
            described(f"{route.method} {route.path}", route.endpoint.__doc__),
        )
        for route in specs
    ]
    return table(("Method", "Path", "Access", "Description"), rows)
