"""The REST servers of a process: one for all clients and one for the authenticated owner."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import socket
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from starlette.types import ASGIApp

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.system.addresses import host_and_port, is_loopback
from flowyarn.system.run_directory import socket_path, web_ui_access_file
from flowyarn_engine.entrypoint.encryption import rest_encryption
from flowyarn_engine.entrypoint.listening import unix_socket
from flowyarn_engine.rest.listener import RestServer
from flowyarn_engine.rpc.auth import rest_token


class RestServers(NamedTuple):
    """The public and the owner-only REST server, and the advertised URL."""

    both: tuple[RestServer, RestServer]
    url: str


def rest_servers(
    make_app: Callable[..., ASGIApp],
    configuration: Configuration,
    secret: bytes,
    listeners: list[socket.socket],
    sockets: contextlib.ExitStack,
    owners: list[socket.socket] | None = None,
    token: str | None = None,
) -> RestServers:
    """Create the public and the owner-only REST server without starting them.

    Local clients find the owner-only server's Unix socket by the public server's port number.

    Args:
        make_app: Creates the ASGI application. It accepts the `token`, `page_host` and
            `token_for_all` arguments of `create_app`.
        configuration: The cluster's options.
        secret: The cluster secret.
        listeners: The sockets that any client can connect to.
        sockets: The exit stack that closes the resources opened by this function.
        owners: Additional sockets that only the cluster's owner can reach.
        token: The token that clients must send. Defaults to the cluster's token.
    """
    encryption = rest_encryption(
        configuration, secret, configuration.get(options.REST_BIND_ADDRESS)
    )
    url = advertised_url(configuration, secret, listeners)
    port = listeners[0].getsockname()[1]
    owner_listener = sockets.enter_context(unix_socket(socket_path("rest", port)))
    token = token or configuration.get(options.REST_TOKEN) or rest_token(secret)
    page_host = f"{secrets.token_hex(8)}.localhost"
    app = partial(make_app, token=token, page_host=page_host)
    rest = RestServer(app(), listeners, encryption and encryption.context)
    # The owner-only sockets may be reachable through a tunnel, so clients without the token only
    # get read access.
    owner_server = RestServer(app(token_for_all=False), [owner_listener, *(owners or ())])
    page_url = url
    if is_loopback(configuration.get(options.REST_BIND_ADDRESS)):
        page_url = f"{url.partition('://')[0]}://{page_host}:{port}"
    sockets.enter_context(
        private_json_file(web_ui_access_file(port), {"token": token, "page": page_url})
    )
    return RestServers((rest, owner_server), url)


def advertised_url(
    configuration: Configuration, secret: bytes, listeners: list[socket.socket]
) -> str:
    """Return the advertised URL of the REST server that listens on these sockets."""
    bind_address = configuration.get(options.REST_BIND_ADDRESS)
    scheme = "https" if rest_encryption(configuration, secret, bind_address) else "http"
    host = advertised_host(configuration, options.REST_ADDRESS)
    return f"{scheme}://{host_and_port(host, listeners[0].getsockname()[1])}"


def advertised_host(configuration: Configuration, option: ConfigOption[str | None]) -> str:
    """Return the host name at which other processes and clients reach this process."""
    configured_host = configuration.get(option) or configuration.get(options.JOBMANAGER_ADDRESS)
    return configured_host or "localhost"


@contextlib.contextmanager
def private_json_file(path: Path, content: dict[str, Any]) -> Iterator[None]:
    """Atomically create a JSON file that only its owner can read, and delete it on exit."""
    partial = path.with_suffix(".partial")
    partial.unlink(missing_ok=True)
    with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "w") as file:
        json.dump(content, file)
    partial.replace(path)
    try:
        yield
    finally:
        path.unlink(missing_ok=True)
