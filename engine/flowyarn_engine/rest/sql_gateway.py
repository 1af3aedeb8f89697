"""Flink's SQL Gateway REST API for sessions, statements and paginated results.

Flink's JDBC driver, Flink's SQL client and dbt-flink-adapter use this API. Statements run as the
gateway's user, so all routes except the version routes require the gateway's token, even on
loopback.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Final, Protocol

from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response

from flowyarn.common.configuration import Configuration
from flowyarn.version import __version__
from flowyarn_engine.rest.access import CURL_EXAMPLE, Access
from flowyarn_engine.rest.requests import RestError, fields_of
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rest.server import RouteSpec, guarded_application

#: The supported API versions. A path may start with a version prefix.
VERSIONS: Final = ("V1", "V2", "V3")
#: The maximum size of a request body in bytes. Generated statements can contain very long lists of
#: values.
STATEMENT_BYTES_MAX: Final = 16 << 20
_UNAUTHORIZED_MESSAGE: Final = (
    "The SQL gateway requires its token, which `flow sql-gateway token` prints. Send it as in "
    f"`{CURL_EXAMPLE}`, or as the password of HTTP basic authentication."
)


class Gateway(Protocol):
    """The backend that executes statements. Methods may block and raise `FlowyarnError`."""

    def open(self, properties: Mapping[str, str]) -> str:
        """Open a session with the given options and return its handle."""
        ...

    def close(self, handle: str) -> None:
        """Close a session."""
        ...

    def touch(self, handle: str) -> None:
        """Record a heartbeat from a session's client."""
        ...

    def properties(self, handle: str) -> dict[str, str]:
        """Return the options that are set in a session."""
        ...

    def configure(self, handle: str, statement: str) -> None:
        """Execute a statement that returns no rows and wait for it to finish."""
        ...

    def execute(self, handle: str, statement: str, properties: Mapping[str, str]) -> str:
        """Start a statement with per-statement options and return its operation handle."""
        ...

    def status(self, handle: str, operation: str) -> str:
        """Return the status of an operation, using Flink's status names."""
        ...

    def cancel(self, handle: str, operation: str) -> str:
        """Cancel an operation and return its new status."""
        ...

    def close_operation(self, handle: str, operation: str) -> str:
        """Close an operation, discard its result and return its new status."""
        ...

    def page(self, handle: str, operation: str, number: int, *, text: bool, path: str) -> str:
        """Return a page of an operation's result as JSON.

        Args:
            handle: The session handle.
            operation: The operation handle.
            number: The zero-based page number.
            text: Whether to format values as strings.
            path: The URL path of the result, to which the next page number is appended.
        """
        ...

    def completions(self, handle: str, prefix: str) -> list[str]:
        """Return the completion candidates for a partial statement."""
        ...


def create_gateway_app(
    gateway: Gateway,
    configuration: Configuration,
    *,
    token: str | None,
    token_for_all: bool | None = None,
    page_host: str = "",
) -> Starlette:
    """Create the ASGI application of a SQL gateway.

    Args:
        gateway: The backend that executes statements.
        configuration: The gateway's configuration.
        token, token_for_all, page_host: See `server.create_app`.
    """
    return guarded_application(
        gateway_routes(gateway),
        configuration,
        token=token,
        token_for_all=token_for_all,
        page_host=page_host,
        unauthorized_message=_UNAUTHORIZED_MESSAGE,
        prefixes=("", *(f"/{version.lower()}" for version in VERSIONS)),
    )


def gateway_routes(gateway: Gateway) -> list[RouteSpec]:
    """Return the gateway's routes, without a version prefix."""
    h = _Handlers(gateway)
    session = "/sessions/{session}"
    operation = f"{session}/operations/{{operation}}"
    access = Access.TOKEN
    return [
        RouteSpec("GET", "/info", h.info),
        RouteSpec("GET", "/api_versions", h.versions),
        RouteSpec("POST", "/sessions", h.open, access),
        RouteSpec("GET", session, h.properties, access),
        RouteSpec("DELETE", session, h.close, access),
        RouteSpec("POST", f"{session}/heartbeat", h.heartbeat, access),
        RouteSpec("POST", f"{session}/configure-session", h.configure, access),
        RouteSpec("POST", f"{session}/statements", h.execute, access),
        RouteSpec("GET", f"{session}/complete-statement", h.complete, access),
        RouteSpec("POST", f"{session}/complete-statement", h.complete, access),
        RouteSpec("GET", f"{operation}/status", h.status, access),
        RouteSpec("POST", f"{operation}/cancel", h.cancel, access),
        RouteSpec("DELETE", f"{operation}/close", h.close_operation, access),
        RouteSpec("GET", f"{operation}/result/{{number:index}}", h.result, access),
    ]


class _Handlers:
    """The gateway's route handlers. Blocking calls run in a worker thread."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway

    async def info(self, _: Request) -> Response:
        """Return the gateway's version and product name.

        The product name is `Apache Flink`, for compatibility with Flink's clients.
        """
        return JSONResponse({"productName": "Apache Flink", "version": f"flowyarn {__version__}"})

    async def versions(self, _: Request) -> Response:
        """Return the versions of the SQL Gateway API that the gateway supports."""
        return JSONResponse({"versions": VERSIONS})

    async def open(self, request: Request) -> Response:
        """Open a SQL session and return its `sessionHandle`.

        The optional body field `properties` is an object with the session's configuration options.
        """
        properties = _string_map_field(await _fields(request), "properties")
        handle = await asyncio.to_thread(self._gateway.open, properties)
        return JSONResponse({"sessionHandle": handle})

    async def properties(self, request: Request) -> Response:
        """Return the configuration options that are set in a SQL session."""
        return JSONResponse({"properties": self._gateway.properties(_session(request))})

    async def close(self, request: Request) -> Response:
        """Close a SQL session."""
        await asyncio.to_thread(self._gateway.close, _session(request))
        return JSONResponse({"status": "CLOSED"})

    async def heartbeat(self, request: Request) -> Response:
        """Keep a SQL session open by resetting its idle timeout."""
        self._gateway.touch(_session(request))
        return JSONResponse({})

    async def configure(self, request: Request) -> Response:
        """Execute a statement that returns no rows, such as SET, USE or CREATE, and wait for it.

        The body field `statement` is the SQL statement.
        """
        statement = _string_field(await _fields(request), "statement")
        await asyncio.to_thread(self._gateway.configure, _session(request), statement)
        return JSONResponse({})

    async def execute(self, request: Request) -> Response:
        """Start the SQL statement in the body field `statement` and return its `operationHandle`.

        The optional body field `executionConfig` is an object with configuration options for this
        statement only.
        """
        fields = await _fields(request)
        statement, properties = (
            _string_field(fields, "statement"),
            _string_map_field(fields, "executionConfig"),
        )
        session = _session(request)
        handle = await asyncio.to_thread(self._gateway.execute, session, statement, properties)
        return JSONResponse({"operationHandle": handle})

    async def complete(self, request: Request) -> Response:
        """Return completion candidates for the partial SQL in the body field `statement`.

        The optional body field `position` is the cursor's offset, and defaults to the end of the
        statement.
        """
        fields = await _fields(request)
        statement, position = _string_field(fields, "statement"), fields.get("position")
        prefix = statement[:position] if isinstance(position, int) else statement
        candidates = await asyncio.to_thread(self._gateway.completions, _session(request), prefix)
        return JSONResponse({"candidates": candidates})

    async def status(self, request: Request) -> Response:
        """Return the status of a statement's operation, such as `RUNNING` or `FINISHED`."""
        return await self._status_response(request, self._gateway.status)

    async def cancel(self, request: Request) -> Response:
        """Cancel the operation that executes a statement.

        For a SELECT, this also cancels the job. The job of an INSERT keeps running.
        """
        return await self._status_response(request, self._gateway.cancel)

    async def close_operation(self, request: Request) -> Response:
        """Close a statement's operation and discard its result."""
        return await self._status_response(request, self._gateway.close_operation)

    async def _status_response(
        self, request: Request, action: Callable[[str, str], str]
    ) -> Response:
        status = await asyncio.to_thread(action, _session(request), _operation(request))
        return JSONResponse({"status": status})

    async def result(self, request: Request) -> Response:
        """Return a page of a statement's result.

        Start with page 0, and follow `nextResultUri` until a response omits that field. The query
        parameter `rowFormat` is `JSON` (the default) or `PLAIN_TEXT`.
        """
        row_format = request.query_params.get("rowFormat", "JSON")
        if row_format not in ("JSON", "PLAIN_TEXT"):
            raise RestError(400, f"Unknown row format {row_format!r}. Use JSON or PLAIN_TEXT.")
        page_json = await asyncio.to_thread(
            self._gateway.page,
            _session(request),
            _operation(request),
            request.path_params["number"],
            text=row_format == "PLAIN_TEXT",
            path=request.url.path.rpartition("/")[0],
        )
        return Response(page_json, media_type=JSONResponse.media_type)


async def _fields(request: Request) -> dict[str, Any]:
    """Parse the request body as a JSON object of at most `STATEMENT_BYTES_MAX` bytes.

    This high limit is safe because only clients with the gateway's token can send such requests.
    """
    return await fields_of(request, STATEMENT_BYTES_MAX)


def _session(request: Request) -> str:
    return str(request.path_params["session"])


def _operation(request: Request) -> str:
    return str(request.path_params["operation"])


def _string_field(fields: Mapping[str, Any], name: str) -> str:
    value = fields.get(name)
    if not isinstance(value, str):
        raise RestError(400, f"The field {name!r} is missing or is not a string.")
    return value


def _string_map_field(fields: Mapping[str, Any], name: str) -> dict[str, str]:
    value = fields.get(name) or {}
    if not isinstance(value, dict):
        raise RestError(400, f"The field {name!r} is not an object.")
    return {str(key): str(item) for key, item in value.items()}
