"""Selection of the address that a TaskManager advertises to other TaskManagers.

A host name often resolves only on its own machine, so a TaskManager advertises the IP address with
which it reaches the JobManager, as in Flink. If that is a loopback address, the TaskManager
advertises `JOB_MANAGER_HOST` instead. Each peer replaces this placeholder with the address at which
the peer reaches the JobManager.
"""

from __future__ import annotations

import socket
from contextlib import suppress
from typing import Final, NamedTuple

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.system.addresses import is_loopback, is_wildcard

#: The placeholder for the JobManager's machine. The domain `invalid` is reserved (RFC 2606).
JOB_MANAGER_HOST: Final = "jobmanager.invalid"
#: The environment variable with the JobManager's IP address, used if its name does not resolve.
JOB_MANAGER_IP_VARIABLE: Final = "FLOW_JOBMANAGER_IP"
#: The time in seconds to wait for each of a host's addresses, if the host has several.
_PROBE_S: Final = 2.0


class Route(NamedTuple):
    """The IP addresses of the two ends of a connection."""

    local: str
    remote: str


LOOPBACK: Final = Route("127.0.0.1", "127.0.0.1")


class DataHosts(NamedTuple):
    """The hosts that the slots of a TaskManager use for data connections.

    Attributes:
        bind: The host on which the slots listen.
        advertised: The host to which peers connect, or "" for the address that a slot is bound to.
        job_manager: The address at which this TaskManager reaches the JobManager's machine.
        control: The JobManager's end of the control connection, as "address:port" or a socket.
    """

    bind: str = LOOPBACK.local
    advertised: str = ""
    job_manager: str = LOOPBACK.remote
    control: str = ""


def find_route(host: str, port: int) -> Route:
    """Return the route to a server. This call blocks.

    Raises:
        OSError: If the host cannot be resolved, or this machine has no route to it.
    """
    entries = socket.getaddrinfo(host.strip("[]"), port, type=socket.SOCK_STREAM)
    addresses = list(dict.fromkeys((entry[0], entry[4]) for entry in entries))
    # Connecting a UDP socket selects a route without sending a packet. Only a TCP connection shows
    # on which of several addresses the server is reachable.
    kinds = [socket.SOCK_STREAM, socket.SOCK_DGRAM] if len(addresses) > 1 else [socket.SOCK_DGRAM]
    for kind in kinds:
        for family, address in addresses:
            with suppress(OSError), socket.socket(family, kind) as probe:
                probe.settimeout(_PROBE_S)
                probe.connect(address)
                return Route(probe.getsockname()[0], probe.getpeername()[0])
    raise OSError(f"no route to {host}")


def data_hosts(configuration: Configuration, name: str, route: Route) -> DataHosts:
    """Return the hosts of a TaskManager on the machine `name`. This call can block on DNS.

    Args:
        configuration: The TaskManager's options.
        name: The name of this machine.
        route: The route to the JobManager.
    """
    bind = configuration.get(options.TASKMANAGER_BIND_HOST).strip("[]")
    if is_loopback(bind):
        advertised = ""
    elif configured_host := configuration.get(options.TASKMANAGER_HOST):
        advertised = configured_host.strip("[]")
    elif configuration.get(options.TASKMANAGER_BIND_POLICY).lower() == "name":
        advertised = _name_of(route.local if is_wildcard(bind) else bind) or name
    elif not is_wildcard(bind):
        advertised = ""
    else:
        advertised = JOB_MANAGER_HOST if is_loopback(route.local) else route.local
    if is_wildcard(bind) and ":" in advertised:
        bind = "::"
    return DataHosts(bind, advertised, route.remote)


def _name_of(address: str) -> str:
    """Return the name of a network interface's address, or "" if it has none."""
    if not is_loopback(address):
        with suppress(OSError):
            return socket.gethostbyaddr(address)[0]
    return ""
