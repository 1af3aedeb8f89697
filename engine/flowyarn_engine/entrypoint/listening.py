"""Listening sockets and port reservations for cluster processes."""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.common.units import parse_ports
from flowyarn.config import options
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn.system.addresses import family_of
from flowyarn_engine.rest.listener import BACKLOG
from flowyarn_engine.rpc.grpc_link import port_in_use

#: The addresses of `localhost`, in IPv4 and IPv6.
_LOCALHOST: Final = ("127.0.0.1", "::1")


def rest_sockets(configuration: Configuration) -> list[socket.socket]:
    """Return sockets that listen on the first free REST port.

    A bind address of `localhost`, 127.0.0.1 or ::1 binds both 127.0.0.1 and ::1. Clients resolve
    `localhost` to either address, so a process that bound the other address could impersonate this
    server.

    Raises:
        ClusterError: If none of the configured ports is free.
    """
    host = configuration.get(options.REST_BIND_ADDRESS)
    hosts = _LOCALHOST if host in ("localhost", *_LOCALHOST) else (host,)
    ports = rest_ports(configuration)
    problem: OSError | None = None
    for port in ports:
        listeners: list[socket.socket] = []
        try:
            for bind_host in hosts:
                try:
                    listeners.append(_listening(bind_host, port))
                except _NoSuchAddress as error:
                    problem = error  # the machine may have only one of IPv4 and IPv6
                else:
                    port = listeners[0].getsockname()[1]
            if listeners:
                return listeners
        except OSError as error:
            for listener in listeners:
                listener.close()
            problem = error
    raise ClusterError(
        f"the REST server cannot listen on {host}:{', '.join(map(str, ports))}",
        detail=problem.strerror if problem else None,
        hint="set rest.port or rest.bind-port, or stop the process that uses the port "
        f"(`ss -ltnp 'sport = :{ports[0]}'` names it)",
    )


def reserve_port(host: str, port: int) -> socket.socket:
    """Return a socket that reserves a port without listening. Port 0 selects a free port.

    Raises:
        ClusterError: If the port is in use.
    """
    reservation = socket.socket(family_of(host))
    try:
        # SO_REUSEADDR is deliberately not set, because it would let other processes bind the
        # reserved port as well.
        reservation.bind((host, port))
        return reservation
    except OSError as error:
        reservation.close()
        raise port_in_use(host, port) from error


@contextlib.contextmanager
def unix_socket(path: Path) -> Iterator[socket.socket]:
    """Listen on a Unix socket at `path`, replacing any stale file from a killed process.

    The caller must own the path.

    Raises:
        ClusterError: If the socket cannot be created.
    """
    with socket.socket(socket.AF_UNIX) as listener:
        try:
            path.unlink(missing_ok=True)
            listener.bind(str(path))
            listener.listen()
        except OSError as error:
            raise ClusterError(f"cannot create socket {path}", detail=error.strerror) from error
        yield listener
        path.unlink(missing_ok=True)


class _NoSuchAddress(OSError):
    """The address or its address family is not available on this machine."""


def _listening(host: str, port: int) -> socket.socket:
    try:
        return socket.create_server((host, port), family=family_of(host), backlog=BACKLOG)
    except OSError as error:
        if error.errno in (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT):
            raise _NoSuchAddress(error.errno, error.strerror) from error
        raise


def rest_ports(configuration: Configuration) -> list[int]:
    """Return the ports in `rest.bind-port` ("8081", "8081-8090,9000"), or else `rest.port`."""
    text = configuration.get(options.REST_BIND_PORT)
    if text is None:
        return [configuration.get(options.REST_PORT)]
    try:
        return parse_ports(text)
    except ValueError as error:
        raise ConfigurationError(
            f"rest.bind-port is not a list of ports: {text!r}", hint="write 8081 or 8081-8090"
        ) from error
