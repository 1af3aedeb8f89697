"""Flink's SQL Gateway REST API: sessions, statements, results by page.

Flink's JDBC driver, its SQL client and dbt-flink-adapter speak it. Statements run as the gateway's
user, so everything except the version requires the gateway's own token, even on loopback.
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
from flowyarn_engine.rest.access import Access
from flowyarn_engine.rest.requests import RestError, fields_of
from flowyarn_engine.rest.responses import JSONResponse
from flowyarn_engine.rest.server import RouteSpec, guarded_application

#: The versions of the API: paths begin with one of them, or with none.
VERSIONS: Final = ("V1", "V2", "V3")
#: The largest body of a request (bytes): tools write statements that no person would, with lists of
#: values in them.
STATEMENT_BYTES_MAX: Final = 16 << 20
_REFUSAL: Final = (
    "The SQL gateway requires its token, which `flow sql-gateway token` prints. Send it as "
    "`Authorization: Bearer TOKEN`, or as the password of HTTP basic authentication."
)


class Gateway(Protocol):
    """What executes statements. Its methods may block; what it cannot do is a FlowyarnError."""

    def open(self, properties: Mapping[str, str]) -> str:
        """Open a session with these options; its handle."""
        ...

    def close(self, handle: str) -> None:
        """Close a session."""
        ...

    def touch(self, handle: str) -> None:
        """A session's client lives."""
        ...

    def properties(self, handle: str) -> dict[str, str]:
        """The options that are set in a session."""
        ...

    def configure(self, handle: str, statement: str) -> None:
        """Execute a statement that gives nothing, and wait for it."""
        ...

    def execute(self, handle: str, statement: str, properties: Mapping[str, str]) -> str:
        """Begin to execute a statement, with options for it alone; the handle of its operation."""
        ...

    def status(self, handle: str, operation: str) -> str:
        """How a statement stands, in Flink's words."""
        ...

    def cancel(self, handle: str, operation: str) -> str:
        """End a statement; how it stands then."""
        ...

    def close_operation(self, handle: str, operation: str) -> str:
        """End a statement, and forget its result."""
        ...

    def page(self, handle: str, operation: str, number: int, *, text: bool, path: str) -> str:
        """A page of a result, as JSON.

        Args:
            handle, operation: whose.
            number: which; 0 is the first.
            text: values are texts.
            path: of the results, to which the next page's number is put.
        """
        ...

    def completions(self, handle: str, begun: str) -> list[str]:
        """How a text could go on."""
        ...


def create_gateway_app(
    gateway: Gateway,
    configuration: Configuration,
    *,
    token: str | None,
    token_for_all: bool | None = None,
    page_host: str = "",
) -> Starlette:
    """The ASGI application of a gateway.

    Args:
        gateway: executes the statements.
        configuration: its options.
        token, token_for_all, page_host: see `server.create_app`.
    """
    return guarded_application(
        _routes(_Handlers(gateway)),
        configuration,
        token=token,
        token_for_all=token_for_all,
        page_host=page_host,
        refusal=_REFUSAL,
        prefixes=("", *(f"/{one.lower()}" for one in VERSIONS)),
    )


def _routes(h: _Handlers) -> list[RouteSpec]:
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
    """Each handler answers one route; what may block runs on a thread."""

    def __init__(self, gateway: Gateway) -> None:
        self._gateway = gateway

    async def info(self, _: Request) -> Response:
        """Who this is: clients want Flink's name."""
        return JSONResponse({"productName": "Apache Flink", "version": f"flowyarn {__version__}"})

    async def versions(self, _: Request) -> Response:
        """The versions of the API."""
        return JSONResponse({"versions": VERSIONS})

    async def open(self, request: Request) -> Response:
        """Open a session."""
        properties = _texts(await _fields(request), "properties")
        handle = await asyncio.to_thread(self._gateway.open, properties)
        return JSONResponse({"sessionHandle": handle})

    async def properties(self, request: Request) -> Response:
        """The options of a session."""
        return JSONResponse({"properties": self._gateway.properties(_session(request))})

    async def close(self, request: Request) -> Response:
        """Close a session."""
        await asyncio.to_thread(self._gateway.close, _session(request))
        return JSONResponse({"status": "CLOSED"})

    async def heartbeat(self, request: Request) -> Response:
        """The session's client lives."""
        self._gateway.touch(_session(request))
        return JSONResponse({})

    async def configure(self, request: Request) -> Response:
        """Execute a statement that gives nothing: SET, USE, CREATE ..."""
        statement = _text(await _fields(request), "statement")
        await asyncio.to_thread(self._gateway.configure, _session(request), statement)
        return JSONResponse({})

    async def execute(self, request: Request) -> Response:
        """Begin to execute a statement."""
        fields = await _fields(request)
        statement, properties = _text(fields, "statement"), _texts(fields, "executionConfig")
        session = _session(request)
        handle = await asyncio.to_thread(self._gateway.execute, session, statement, properties)
        return JSONResponse({"operationHandle": handle})

    async def complete(self, request: Request) -> Response:
        """How a statement could go on from its cursor."""
        fields = await _fields(request)
        statement, position = _text(fields, "statement"), fields.get("position")
        begun = statement[:position] if isinstance(position, int) else statement
        found = await asyncio.to_thread(self._gateway.completions, _session(request), begun)
        return JSONResponse({"candidates": found})

    async def status(self, request: Request) -> Response:
        """How a statement stands."""
        return await self._told(request, self._gateway.status)

    async def cancel(self, request: Request) -> Response:
        """End a statement."""
        return await self._told(request, self._gateway.cancel)

    async def close_operation(self, request: Request) -> Response:
        """End a statement, and forget its result."""
        return await self._told(request, self._gateway.close_operation)

    async def _told(self, request: Request, ask: Callable[[str, str], str]) -> Response:
        status = await asyncio.to_thread(ask, _session(request), _operation(request))
        return JSONResponse({"status": status})

    async def result(self, request: Request) -> Response:
        """A page of a result."""
        row_format = request.query_params.get("rowFormat", "JSON")
        if row_format not in ("JSON", "PLAIN_TEXT"):
            raise RestError(400, f"There is no row format {row_format!r}: JSON or PLAIN_TEXT.")
        answer = await asyncio.to_thread(
            self._gateway.page,
            _session(request),
            _operation(request),
            request.path_params["number"],
            text=row_format == "PLAIN_TEXT",
            path=request.url.path.rpartition("/")[0],
        )
        return Response(answer, media_type=JSONResponse.media_type)


async def _fields(request: Request) -> dict[str, Any]:
    """What the body says: a statement may be long, and only the owner's gets here."""
    return await fields_of(request, STATEMENT_BYTES_MAX)


def _session(request: Request) -> str:
    return str(request.path_params["session"])


def _operation(request: Request) -> str:
    return str(request.path_params["operation"])


def _text(fields: Mapping[str, Any], name: str) -> str:
    value = fields.get(name)
    if not isinstance(value, str):
        raise RestError(400, f"The field {name!r} is missing, or no text.")
    return value


def _texts(fields: Mapping[str, Any], name: str) -> dict[str, str]:
    value = fields.get(name) or {}
    if not isinstance(value, dict):
        raise RestError(400, f"The field {name!r} is no object.")
    return {str(key): str(one) for key, one in value.items()}
