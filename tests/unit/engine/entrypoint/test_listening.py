from __future__ import annotations

import contextlib
import socket
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.errors import ClusterError, ConfigurationError
from flowyarn_engine.entrypoint import listening


@pytest.mark.parametrize(
    ("text", "ports"), [("8081", [8081]), ("1-3,9", [1, 2, 3, 9]), (None, [18])]
)
def test_rest_bind_port_option_accepts_lists_and_ranges(text: str | None, ports: list[int]) -> None:
    values = {"rest.port": "18"} | ({"rest.bind-port": text} if text else {})
    assert listening.rest_ports(Configuration(values)) == ports


@pytest.mark.parametrize("text", ["http", "70000", "9-8"])
def test_invalid_port_is_rejected(text: str) -> None:
    with pytest.raises(ConfigurationError, match="rest.bind-port"):
        listening.rest_ports(Configuration({"rest.bind-port": text}))


def test_first_free_port_is_bound() -> None:
    with socket.create_server(("127.0.0.1", 0)) as occupied:
        port = occupied.getsockname()[1]
        with pytest.raises(ClusterError, match=f"cannot listen on 127.0.0.1:{port}"):
            listening.rest_sockets(Configuration({"rest.port": str(port)}))
        with contextlib.ExitStack() as stack:
            sockets = listening.rest_sockets(Configuration({"rest.bind-port": f"{port},0"}))
            ports = {stack.enter_context(listener).getsockname()[1] for listener in sockets}
            assert len(ports) == 1 and port not in ports


@pytest.mark.parametrize("name", ["localhost", "127.0.0.1", "::1"])
def test_loopback_address_binds_both_ipv4_and_ipv6(name: str) -> None:
    """Otherwise, a listener on ::1 could impersonate the cluster to a browser that prefers IPv6."""
    if not Path("/proc/net/if_inet6").exists():
        pytest.skip("needs IPv6")
    with contextlib.ExitStack() as stack:
        values = {"rest.port": "0", "rest.bind-address": name}
        sockets = listening.rest_sockets(Configuration(values))
        v4, v6 = (stack.enter_context(listener).getsockname()[:2] for listener in sockets)
        assert (v4[0], v6) == ("127.0.0.1", ("::1", v4[1]))
    with (
        socket.create_server(("::1", v6[1]), family=socket.AF_INET6),
        pytest.raises(ClusterError, match="cannot listen"),
    ):
        listening.rest_sockets(Configuration({"rest.port": str(v6[1])}))


def test_reserved_port_cannot_be_bound_or_connected_to() -> None:
    with listening.reserve_port("127.0.0.1", 0) as reservation:
        port = reservation.getsockname()[1]
        with pytest.raises(OSError, match="in use"):
            socket.create_server(("127.0.0.1", port)).close()  # with SO_REUSEADDR
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port))
        with pytest.raises(ClusterError, match=f"cannot listen on 127.0.0.1:{port}"):
            listening.reserve_port("127.0.0.1", port)


def test_unix_socket_replaces_stale_file_and_is_removed_on_exit(tmp_path: Path) -> None:
    path = tmp_path / "a.sock"
    path.touch()
    with listening.unix_socket(path), socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path))
    assert not path.exists()
    with (
        pytest.raises(ClusterError, match="cannot create socket"),
        listening.unix_socket(tmp_path / "none" / "a.sock"),
    ):
        pytest.fail("there is no such directory")
