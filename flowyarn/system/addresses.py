"""Parsing and classification of host names and addresses, without DNS lookups."""

from __future__ import annotations

import ipaddress
import socket


def is_loopback(host: str) -> bool:
    """Return whether a host name or address refers to the loopback interface."""
    if host == "localhost" or host.endswith(".localhost"):
        return True
    try:
        return ipaddress.ip_address(host.strip("[]")).is_loopback
    except ValueError:
        return False


def host_of(netloc: str) -> str:
    """Return the host of `host:port` in lower case, without IPv6 brackets."""
    if netloc.startswith("["):
        return netloc[1:].partition("]")[0].lower()
    return netloc.partition(":")[0].lower()


def is_address(host: str) -> bool:
    """Return whether `host` is a literal IP address, which cannot be spoofed through DNS."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def is_wildcard(host: str) -> bool:
    """Return whether a bind address selects all network interfaces."""
    return host.strip("[]") in ("0.0.0.0", "::", "")


def host_and_port(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 address."""
    return f"[{host.strip('[]')}]:{port}" if ":" in host else f"{host}:{port}"


def family_of(host: str) -> socket.AddressFamily:
    """Return the address family of a host name or address."""
    return socket.AF_INET6 if ":" in host else socket.AF_INET
