"""Browser security for the REST server, and access through YARN's proxies.

* Web pages from other sites must not reach the server. A request is rejected if its Host is not one
  of the server's names (DNS rebinding) or its Origin is another site. Another port on the same
  machine counts as another site, because it may belong to another user.
* Requests through YARN's proxies need no token, because YARN has already authenticated the user.
  The web UI of skein (the library that runs the cluster on YARN) forwards these requests. They
  arrive on the loopback interface, under an unguessable path (`BehindPrefix`).

Authorization for each route is defined in `access.py`.
"""

from __future__ import annotations

import hmac
from collections.abc import Mapping

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import HTMLResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from flowyarn.system.addresses import host_of, is_address, is_loopback
from flowyarn_engine.rest.responses import JSONResponse

#: This policy prevents the web UI from loading anything from other servers, and prevents other
#: pages from embedding the web UI in a frame.
CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "require-trusted-types-for 'script'"
)
_HEADERS = {
    "Content-Security-Policy": CONTENT_SECURITY_POLICY,
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-store",
}


class SafeHeaders:
    """ASGI middleware that adds browser security headers to every response.

    Args:
        app: The application to wrap.
        extra: Further headers to add.
    """

    def __init__(self, app: ASGIApp, extra: Mapping[str, str] = {}) -> None:
        self._app = app
        self._headers = {**_HEADERS, **extra}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Call the application and add the security headers that its response lacks."""

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in self._headers.items():
                    headers.setdefault(name, value)
            await send(message)

        await self._app(scope, receive, send_with_headers)


class Guard:
    """ASGI middleware that rejects cross-site requests with 403 before any other handling.

    Args:
        app: The application to protect.
        bind_address: The address on which the server listens.
        names: Additional accepted host names, such as the advertised address.
    """

    def __init__(self, app: ASGIApp, *, bind_address: str, names: frozenset[str]) -> None:
        self._app = app
        self._loopback = is_loopback(bind_address)
        self._names = names | {bind_address}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Forward the request, or respond with 403 and the reason for the rejection."""
        reason = self._rejection_reason(Headers(scope=scope)) if scope["type"] == "http" else None
        if reason is None:
            await self._app(scope, receive, send)
        else:
            await JSONResponse({"errors": [reason]}, status_code=403)(scope, receive, send)

    def _rejection_reason(self, headers: Headers) -> str | None:
        netloc = headers.get("host", "").lower()
        host = host_of(netloc)
        if not self._is_own_name(host):
            return f"Host {host!r} is not a name of this server (see `rest.address`)."
        origin = headers.get("origin")
        if origin is not None and origin.partition("://")[2].lower() != netloc:
            return f"Cross-origin requests from {origin!r} are not allowed."
        return None

    def _is_own_name(self, host: str) -> bool:
        if is_loopback(host) or host in self._names:
            return True
        return not self._loopback and is_address(host)


class BehindPrefix:
    """ASGI middleware that serves an application only under a secret path prefix.

    The prefix is known only to skein, the YARN library whose web proxy forwards requests to this
    server. All other paths return 404.

    Args:
        app: The application to serve.
        prefix: The first segment of every path, at least 16 random bytes in hex.
        route: The name under which skein's web UI links to this application. The link has no
            trailing slash.
    """

    def __init__(self, app: ASGIApp, *, prefix: str, route: str) -> None:
        self._app = app
        self._prefix = prefix.strip("/").encode()
        # A page that redirects the browser from `.../<route>` to `.../<route>/`. The target is
        # relative to the URL that the browser sees through the proxy.
        self._onward = HTMLResponse(f'<meta http-equiv="refresh" content="0; url={route}/">')

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Strip the prefix from the path and forward the request."""
        assert scope["type"] == "http", "WebSocket and lifespan scopes are not supported"
        first, slash, rest = scope["path"].removeprefix("/").partition("/")
        if not hmac.compare_digest(first.encode(), self._prefix):
            await JSONResponse({"errors": ["Not found."]}, status_code=404)(scope, receive, send)
        elif not slash:
            await self._onward(scope, receive, send)
        else:
            # If skein's proxy target ends with a slash, the path starts with two slashes.
            await self._app({**scope, "path": "/" + rest.lstrip("/")}, receive, send)
