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

The user of a local connection is irrelevant, because any of the owner's processes can be a proxy.

On loopback, the owner's browser opens the web UI under a random host name (`page_host`). Another
user may have served this port earlier and left a service worker at `localhost`, which could steal
the token. No other party can have stored content in the browser under the random name.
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

from flowyarn_engine.rest.peer import peer_user
from flowyarn_engine.rest.requests import RestError
from flowyarn_engine.rpc.auth import page_token, view_token

__all__ = [
    "CONNECTION",
    "CURL_EXAMPLE",
    "Access",
    "Authorizer",
    "Endpoint",
    "may_act",
    "may_read_logs",
    "describe_client",
]

Endpoint = Callable[[Request], Awaitable[Response]]

#: The key in the ASGI `state` under which the server stores a request's socket.
CONNECTION: Final = "connection"
#: The key in the ASGI `state` under which the `Authorizer` stores itself.
_AUTHORIZER: Final = "authorizer"
#: The header has single quotes, because JSON would escape double quotes in the response.
CURL_EXAMPLE: Final = "curl -H 'Authorization: Bearer TOKEN' URL"
_NEEDS_TOKEN: Final = (
    f"This request requires an access token. Send it as in `{CURL_EXAMPLE}`. To get the token, run "
    "`flow web` as the user who started this server, and copy the part after `#token=`. Add "
    "`-m HOST:PORT` for a history server or another cluster than your default. In a browser, open "
    "the whole URL."
)
_NEEDS_FULL_ACCESS_TOKEN: Final = (
    "This request requires the full-access token, which `flow` commands send automatically. For "
    "other clients, start the cluster with `security.rest.token`, and send its value as in "
    f"`{CURL_EXAMPLE}`."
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
        rejection_message: The message for an unauthenticated client. By default, the message
            explains how to get and send the cluster's token.
    """

    def __init__(
        self,
        token: str | None,
        *,
        for_all: bool,
        view_logs: bool = False,
        page_host: str = "",
        rejection_message: str | None = None,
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

    def guarded(self, endpoint: Endpoint, access: Access) -> Endpoint:
        """Wrap a handler so that it rejects requests without `access` with status 401."""
        message = _NEEDS_FULL_ACCESS_TOKEN if access is Access.TOKEN else _NEEDS_TOKEN

        async def checked(request: Request) -> Response:
            if not self.admits(request, access):
                raise RestError(401, self._rejection_message or message)
            request.scope.setdefault("state", {})[_AUTHORIZER] = self
            return await endpoint(request)

        return checked

    def admits(self, request: Request, access: Access) -> bool:
        """Return whether the client has the given access level."""
        if not self._tokens or (access is Access.READ and not self._for_all):
            return True
        credential = _credential(request.headers)
        for token, granted_access in self._tokens.items():
            if hmac.compare_digest(credential, token.encode()):
                return granted_access >= access
        return False


def may_act(request: Request) -> bool:
    """Return whether the client may change jobs, so the web UI can hide forbidden actions."""
    authorizer: Authorizer = request.scope["state"][_AUTHORIZER]
    return authorizer.admits(request, Access.OWNER)


def may_read_logs(request: Request) -> bool:
    """Return whether a response of the `READ` level may quote a log for this client."""
    authorizer: Authorizer = request.scope["state"][_AUTHORIZER]
    return authorizer.admits(request, Access.LOGS)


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
