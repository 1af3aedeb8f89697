"""Authorization of REST requests by the access level of the matched route.

`Authorizer.guarded` wraps each route's handler, so a request cannot be matched as one route and
authorized as another. There are four access levels, each including the previous levels:

* `READ`: Open to any client of a loopback server, as Flink's tools and browsers expect.
* `LOGS`: Logs, exceptions and checkpoint failure causes, which can all quote records.
* `OWNER`: Changing jobs, thread dumps, and the configuration, which may contain unmasked secrets.
* `TOKEN`: Submitting jobs, fetching their results, programs or failed calls, and shutdown.

A token grants one level and is sent as `Authorization: Bearer <token>`. By default,
`rpc.auth.rest_token` derives the full-access token from the cluster secret. Two weaker tokens are
derived from the full-access token: `page_token` for the browser of the cluster's owner, and
`view_token` for read-only users.

A server that is bound to a non-loopback address requires a token for all levels. A loopback server
can be configured to do the same. The web UI's static files are exempt, because they contain no
data. The server behind YARN's proxies checks no tokens (see `server.create_proxied_app`).

On loopback, the kernel reports which user opened a connection (`peer.py`). The owner's processes
therefore need a token only for the `TOKEN` level. Browsers are an exception, because they run
untrusted code. A browser counts as the owner only if it uses the host name that was generated for
the web UI (`page_host`). No other party can have stored content in the browser under that name.
A process that may be a proxy does not count as the owner.
"""

from __future__ import annotations

import asyncio
import base64
import enum
import hmac
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from starlette.datastructures import Headers
from starlette.requests import Request
from starlette.responses import Response

from flowyarn.system.addresses import host_of
from flowyarn_engine.rest.peer import is_owner, peer_user
from flowyarn_engine.rest.requests import RestError
from flowyarn_engine.rpc.auth import page_token, view_token

__all__ = [
    "CONNECTION",
    "UNAUTHORIZED_MESSAGE",
    "Access",
    "Authorizer",
    "Endpoint",
    "may_act",
    "may_read_logs",
    "peer_user",
    "describe_client",
]

Endpoint = Callable[[Request], Awaitable[Response]]

#: The key in the ASGI `state` under which the server stores a request's socket.
CONNECTION: Final = "connection"
#: The key in the ASGI `state` under which the `Authorizer` stores itself.
_AUTHORIZER: Final = "authorizer"
#: The default message for an unauthenticated client.
UNAUTHORIZED_MESSAGE: Final = (
    "This is for the cluster's owner. Run `flow web` to print a browser URL. Other clients can "
    "send the token from that URL as `Authorization: Bearer ...`."
)


class Access(enum.IntEnum):
    """The access level that a route requires or a token grants.

    Each level includes the lower levels. The module docstring lists what each level allows.
    """

    READ = 1
    LOGS = 2
    OWNER = 3
    TOKEN = 4


class Authorizer:
    """Authorizer that checks requests against the access level of their route.

    Args:
        token: The full-access token. If None, every client that can reach the server is treated as
            the owner.
        for_all: Whether every access level requires a token.
        view_logs: Whether the read-only token also grants access to logs.
        page_host: The host name that the owner's browser uses for this server.
        rejection_message: The message for an unauthenticated client.
    """

    def __init__(
        self,
        token: str | None,
        *,
        for_all: bool,
        view_logs: bool = False,
        page_host: str = "",
        rejection_message: str = UNAUTHORIZED_MESSAGE,
    ) -> None:
        self._tokens = (
            {}
            if token is None
            else {
                token: Access.TOKEN,
                page_token(token): Access.OWNER,
                page_token(token, page_host): Access.OWNER,
                view_token(token): Access.LOGS if view_logs else Access.READ,
            }
        )
        self._for_all = for_all
        self._rejection_message = rejection_message
        self._page_host = page_host

    def guarded(self, endpoint: Endpoint, access: Access) -> Endpoint:
        """Wrap a handler so that it rejects requests without `access` with status 401."""

        async def checked(request: Request) -> Response:
            if not await self.admits(request, access):
                raise RestError(401, self._rejection_message)
            request.scope.setdefault("state", {})[_AUTHORIZER] = self
            return await endpoint(request)

        return checked

    async def admits(self, request: Request, access: Access) -> bool:
        """Return whether the client has the given access level."""
        if not self._tokens or (access is Access.READ and not self._for_all):
            return True
        credential = _credential(request.headers)
        for token, granted_access in self._tokens.items():
            if hmac.compare_digest(credential, token.encode()):
                return granted_access >= access
        if access is Access.TOKEN or self._for_all:
            return False
        host = host_of(request.headers.get("host", ""))
        if _is_browser(request.headers) and host != self._page_host:
            return False
        connection = request.scope.get("state", {}).get(CONNECTION)
        return connection is not None and await asyncio.to_thread(is_owner, connection)


async def may_act(request: Request) -> bool:
    """Return whether the client may change jobs, so the web UI can hide forbidden actions."""
    authorizer: Authorizer = request.scope["state"][_AUTHORIZER]
    return await authorizer.admits(request, Access.OWNER)


async def may_read_logs(request: Request) -> bool:
    """Return whether a response of the `READ` level may quote a log for this client."""
    authorizer: Authorizer = request.scope["state"][_AUTHORIZER]
    return await authorizer.admits(request, Access.LOGS)


async def describe_client(request: Request) -> str:
    """Describe the client for the log: its user ID if available, otherwise its host."""
    connection = request.scope.get("state", {}).get(CONNECTION)
    if connection is not None and connection.family == socket.AF_UNIX:
        return f"user {os.getuid()}"  # only this user can connect to the Unix socket
    user = None if connection is None else await asyncio.to_thread(peer_user, connection)
    if user is not None:
        return f"user {user}"
    return f"a client at {request.client.host}" if request.client else "a client with a token"


def _credential(headers: Headers) -> bytes:
    """Return the token from the `Authorization` header.

    A client that supports only basic authentication sends the token as the password.
    """
    scheme, _, value = headers.get("authorization", "").partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            return base64.b64decode(value).partition(b":")[2]
    return value.strip().encode() if scheme.lower() == "bearer" else b""


def _is_browser(headers: Headers) -> bool:
    """Return whether a request may be from a browser.

    The check uses the `Sec-Fetch-*`, `Origin` and `User-Agent` headers. JavaScript that runs in a
    browser cannot suppress all of them.
    """
    has_browser_header = (
        "sec-fetch-site" in headers or "sec-fetch-mode" in headers or "origin" in headers
    )
    return has_browser_header or headers.get("user-agent", "").startswith("Mozilla/")
