"""What a request must prove: a property of the route that it has matched.

`Authorizer.guarded` puts the check in front of a route's handler, so that nothing can be matched as
one route and be checked as another. Four kinds of routes, each of which includes those before it:

* `READ`: answers whoever reaches a server on loopback, as Flink's tools and browsers expect it;
* `LOGS`: logs, exceptions and why checkpoints failed: all quote records;
* `OWNER`: the configuration (no name tells every secret in it), and what changes a job;
* `TOKEN`: submitting runs code, fetching results takes them away, ending the cluster ends its jobs.

A token proves one of them: `Authorization: Bearer <token>`. `rpc.auth.rest_token` derives the one
for everything from the cluster's secret; `page_token` and `view_token` are derived from that, for a
browser of the owner's and for who may only look. A server that is bound beyond loopback, or told
so, wants one with everything but the web page's own files, which hold no data.

On loopback the owner's processes need no token but for `TOKEN`: the kernel says whose a connection
is (`peer.py`). A browser runs what strangers write, so it is the owner only where it calls the
server by a name that was made up for it (`page_host`): nobody else has left anything under that.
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
    "REFUSAL",
    "Access",
    "Authorizer",
    "Endpoint",
    "may_act",
    "peer_user",
    "taker_of",
]

Endpoint = Callable[[Request], Awaitable[Response]]

#: The key in the ASGI `state` under which the server stores a request's socket.
CONNECTION: Final = "connection"
#: The key in the ASGI `state` under which a door stores itself.
_DOOR: Final = "door"
#: The default message for an unauthenticated client.
REFUSAL: Final = (
    "This is for the cluster's owner. `flow web` prints an address for a browser, "
    "with what else proves it (`Authorization: Bearer ...`)."
)


class Access(enum.IntEnum):
    """What somebody may use; see the module."""

    READ = 1
    LOGS = 2
    OWNER = 3
    TOKEN = 4


class Authorizer:
    """Checks requests by the access that their route asks for.

    Args:
        token: what proves a client; None: whoever reaches the server has proved to be its owner.
        for_all: ask for it with everything.
        view_logs: whether who may only look sees logs, too.
        page_host: the name by which a browser of the owner's calls this server.
        refusal: The message for an unauthenticated client.
    """

    def __init__(
        self,
        token: str | None,
        *,
        for_all: bool,
        view_logs: bool = False,
        page_host: str = "",
        refusal: str = REFUSAL,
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
        self._refusal = refusal
        self._page_host = page_host

    def guarded(self, endpoint: Endpoint, access: Access) -> Endpoint:
        """A handler that runs only for those who may use it."""

        async def checked(request: Request) -> Response:
            if not await self.admits(request, access):
                raise RestError(401, self._refusal)
            request.scope.setdefault("state", {})[_DOOR] = self
            return await endpoint(request)

        return checked

    async def admits(self, request: Request, access: Access) -> bool:
        """Whether who sent a request may use routes of a kind."""
        if not self._tokens or (access is Access.READ and not self._for_all):
            return True
        credential = _credential(request.headers)
        for token, proved in self._tokens.items():
            if hmac.compare_digest(credential, token.encode()):
                return proved >= access
        if access is Access.TOKEN or self._for_all:
            return False
        host = host_of(request.headers.get("host", ""))
        if _is_browser(request.headers) and host != self._page_host:
            return False
        connection = request.scope.get("state", {}).get(CONNECTION)
        return connection is not None and await asyncio.to_thread(is_owner, connection)


async def may_act(request: Request) -> bool:
    """Whether who sent a request could change a job: the page offers only what can be done."""
    door: Authorizer = request.scope["state"][_DOOR]
    return await door.admits(request, Access.OWNER)


async def taker_of(request: Request) -> str:
    """Who sent a request, for the log: the user where the system tells, else the machine."""
    connection = request.scope.get("state", {}).get(CONNECTION)
    if connection is not None and connection.family == socket.AF_UNIX:
        return f"user {os.getuid()}"  # nobody else reaches such a socket
    user = None if connection is None else await asyncio.to_thread(peer_user, connection)
    if user is not None:
        return f"user {user}"
    return f"a client at {request.client.host}" if request.client else "somebody with a token"


def _credential(headers: Headers) -> bytes:
    """Return the bearer token, or the password for clients that only have basic authentication."""
    scheme, _, value = headers.get("authorization", "").partition(" ")
    if scheme.lower() == "basic":
        with suppress(ValueError):
            return base64.b64decode(value).partition(b":")[2]
    return value.strip().encode() if scheme.lower() == "bearer" else b""


def _is_browser(headers: Headers) -> bool:
    """Whether a page may be behind a request. No script can leave all of these out."""
    named = "sec-fetch-site" in headers or "sec-fetch-mode" in headers or "origin" in headers
    return named or headers.get("user-agent", "").startswith("Mozilla/")
