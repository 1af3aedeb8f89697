"""The address that a TaskManager advertises. The `network` suite checks it on separate hosts."""

import socket

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc import slot_addresses
from flowyarn_engine.rpc.routes import JOB_MANAGER_HOST, LOOPBACK, Route, data_hosts, find_route

REMOTE = Route("192.0.2.7", "192.0.2.1")
ANY = {"taskmanager.bind-host": "0.0.0.0"}


@pytest.mark.parametrize(
    ("properties", "route", "bind", "advertised"),
    [
        ({}, LOOPBACK, "127.0.0.1", ""),
        (ANY, REMOTE, "0.0.0.0", "192.0.2.7"),
        (ANY, Route("127.0.0.1", "127.0.1.1"), "0.0.0.0", JOB_MANAGER_HOST),
        (ANY, Route("2001:db8::7", "2001:db8::1"), "::", "2001:db8::7"),
        ({"taskmanager.bind-host": "10.0.0.7"}, REMOTE, "10.0.0.7", ""),
        (
            {"taskmanager.bind-host": "10.0.0.7", "taskmanager.host": "nat"},
            REMOTE,
            "10.0.0.7",
            "nat",
        ),
        ({**ANY, "taskmanager.network.bind-policy": "name"}, LOOPBACK, "0.0.0.0", "worker"),
    ],
)
def test_advertised_address_follows_options_and_route(
    properties: dict[str, str], route: Route, bind: str, advertised: str
) -> None:
    hosts = data_hosts(Configuration(properties), "worker", route)
    assert hosts[:3] == (bind, advertised, route.remote)


def test_route_leads_to_the_address_on_which_the_server_listens(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        entries = [(socket.AF_INET, 0, 0, "", (host, port)) for host in ("127.0.0.9", "127.0.0.1")]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: entries)
        assert find_route("master", port).remote == "127.0.0.1"


def test_placeholder_is_replaced_only_in_the_slots_that_have_it() -> None:
    hosts = [JOB_MANAGER_HOST, "192.0.2.7"]
    slots = [(("default", index), pb.DataAddress(host=host)) for index, host in enumerate(hosts)]
    message = slot_addresses.replace_host(slot_addresses.pack("job", slots), hosts[0], "192.0.2.1")
    addresses = slot_addresses.unpack(message).values()
    assert [address.host for address in addresses] == ["192.0.2.1", "192.0.2.7"]
