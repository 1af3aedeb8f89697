"""The SQL gateway's REST servers and authentication token."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError
from flowyarn_engine.entrypoint.listening import rest_sockets
from flowyarn_engine.entrypoint.process import announce_ready, secret_file
from flowyarn_engine.entrypoint.rest_servers import rest_servers
from flowyarn_engine.rest.listener import CONNECTIONS_MAX
from flowyarn_engine.rest.sql_gateway import Gateway, create_gateway_app
from flowyarn_engine.rpc.auth import SECRET_BYTES_MIN, gateway_token, read_or_create_secret

__all__ = ["Gateway", "serve_gateway", "token_of"]

logger = logging.getLogger(__name__)


def token_of(configuration: Configuration) -> str:
    """Return the token that clients of the gateway must send.

    Raises:
        ConfigurationError: If the configured token is short enough to be guessed.
        AuthenticationError: If the cluster's secret cannot be read.
    """
    token = configuration.get(options.GATEWAY_TOKEN)
    if token is None:
        return gateway_token(read_or_create_secret(secret_file(configuration)))
    if len(token) < SECRET_BYTES_MIN:
        raise ConfigurationError(
            f"{options.GATEWAY_TOKEN.key} must have at least {SECRET_BYTES_MIN} characters",
            hint="generate one with `openssl rand -hex 32`",
        )
    return token


async def serve_gateway(
    gateway: Gateway, configuration: Configuration, stop: asyncio.Event
) -> None:
    """Serve a gateway until `stop` is set.

    Raises:
        ClusterError: If the port is in use.
    """
    port, address = (
        configuration.get(options.GATEWAY_PORT),
        configuration.get(options.GATEWAY_ADDRESS),
    )
    overrides = {
        options.REST_PORT.key: str(port),
        options.REST_BIND_PORT.key: str(port),
        options.REST_BIND_ADDRESS.key: address,
    }
    configuration = Configuration({**configuration.to_dict(), **overrides})
    # A request occupies a thread while it waits for rows or a statement. With asyncio's small
    # default pool, a few slow requests would block all other clients.
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(CONNECTIONS_MAX))
    with contextlib.ExitStack() as sockets:
        listeners = [sockets.enter_context(listener) for listener in rest_sockets(configuration)]
        secret = read_or_create_secret(secret_file(configuration))
        app = partial(create_gateway_app, gateway, configuration)
        servers = rest_servers(
            app, configuration, secret, listeners, sockets, token=token_of(configuration)
        )
        for server in servers.both:
            server.start()
        logger.info("SQL gateway is up rest=%s", servers.url)
        announce_ready()
        await stop.wait()
        for server in servers.both:
            await server.close()
