"""The hosts are separate, and each fault has the effect that the other tests rely on."""

from __future__ import annotations

import os
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import hosts
import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from hosts import Host, Network
from processes import await_condition, has_exited, named

#: A packet that is not dropped arrives much sooner than this.
SILENCE_S = 0.2


@pytest.fixture
def network() -> Iterator[Network]:
    with Network(["a", "b"]) as network:
        yield network


@contextmanager
def connected(a: Host, b: Host) -> Iterator[tuple[socket.socket, socket.socket]]:
    with b.entered(), socket.create_server((b.address, 0)) as server, a.entered():
        client = socket.create_connection(server.getsockname(), DEADLINE_S)
        with client, server.accept()[0] as accepted:
            accepted.settimeout(DEADLINE_S)
            yield client, accepted


def datagrams_delivered(sender: Host, receiver: Host, count: int = 1) -> int:
    with receiver.entered(), socket.socket(type=socket.SOCK_DGRAM) as inbox:
        inbox.bind((receiver.address, 0))
        with sender.entered(), socket.socket(type=socket.SOCK_DGRAM) as outbox:
            for _ in range(count):
                outbox.sendto(b"x", inbox.getsockname())
        return next((index for index in range(count) if is_silent(inbox)), count)


def is_silent(end: socket.socket) -> bool:
    end.settimeout(SILENCE_S)
    try:
        end.recv(1)
    except TimeoutError:
        return True
    finally:
        end.settimeout(DEADLINE_S)
    return False


def test_hosts_have_their_own_names_and_temporary_files(network: Network) -> None:
    a, b = network["a"], network["b"]
    a.run("touch /tmp/of-a /dev/shm/of-a")
    assert b.run("ls /tmp/of-a || ls /dev/shm/of-a", check=False).returncode != 0
    assert b.run("hostname; getent hosts a").stdout.split() == ["b", a.address, "a"]


def test_partition_and_drop_affect_their_directions_until_healed(network: Network) -> None:
    a, b = network["a"], network["b"]
    with hosts.drop(a, b):
        with hosts.partition(a, b):
            assert (datagrams_delivered(a, b), datagrams_delivered(b, a)) == (0, 0)
        assert (datagrams_delivered(a, b), datagrams_delivered(b, a)) == (0, 1)
    with hosts.lose_packets(a, b, fraction=0.5):
        assert 10 < datagrams_delivered(a, b, 100) < 90
    assert datagrams_delivered(a, b, 100) == 100


def test_reset_reaches_only_one_end(network: Network) -> None:
    a, b = network["a"], network["b"]
    with connected(a, b) as (client, accepted), hosts.reset(*a.connections_to(b)):
        client.send(b"x")
        with pytest.raises(ConnectionResetError):
            client.recv(1)
        assert is_silent(accepted)


def test_dropped_connection_does_not_affect_new_ones(network: Network) -> None:
    a, b = network["a"], network["b"]
    with connected(a, b) as (client, accepted), hosts.drop_connections(*a.connections_to(b)):
        client.send(b"x")
        with connected(a, b):
            assert is_silent(accepted)


@pytest.mark.parametrize("fault", [hosts.drop_connections, hosts.reset])
def test_new_connection_avoids_the_port_of_a_broken_connection(
    network: Network, fault: Callable[..., hosts.Fault]
) -> None:
    a, b = network["a"], network["b"]
    with b.entered(), socket.create_server((b.address, 0)) as server, a.entered():
        with socket.create_connection(server.getsockname(), DEADLINE_S) as client:
            port = client.getsockname()[1]
            fault(*a.connections_to(b))
            # Closing with a reset frees the port at once.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        # Without the reservation, Linux would choose `port` from this range.
        Path("/proc/sys/net/ipv4/ip_local_port_range").write_text(f"{port} {port + 1}")
        with socket.create_connection(server.getsockname(), DEADLINE_S) as client:
            assert client.getsockname()[1] == port + 1


def test_delay_applies_to_an_established_connection(network: Network) -> None:
    a, b = network["a"], network["b"]
    with connected(a, b) as (client, accepted):
        with hosts.delay(a, b, delay_s=0.1):
            started = time.monotonic()
            client.send(b"x")
            accepted.send(accepted.recv(1))
            assert client.recv(1) == b"x"
            assert time.monotonic() - started >= 0.2
        client.send(b"y")
        assert accepted.recv(1) == b"y"


def test_crash_ends_processes_and_keeps_files(network: Network) -> None:
    a, b = network["a"], network["b"]
    a.start(f"touch /tmp/file; setsid sleep {HOUR_S}", "log")
    await_condition(lambda: named(a.processes(), "sleep"))
    processes = a.processes()
    a.crash()
    assert all(map(has_exited, processes))
    a.boot()
    a.run("test -e /tmp/file")
    assert datagrams_delivered(b, a) == 1


def test_hosts_end_when_their_creator_is_killed() -> None:
    program = (
        "import hosts; network = hosts.Network(['a']); "
        f"network['a'].start(['sleep', {HOUR_S}], 'log'); "
        "print(network.directory, flush=True); input()"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program],
        env={**os.environ, "PYTHONPATH": str(hosts.ROOT / "tests" / "support")},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as creator:
        assert creator.stdout is not None
        directory = creator.stdout.readline().strip()
        process = psutil.Process(creator.pid)
        await_condition(lambda: named(process.children(recursive=True), "sleep"))
        descendants = process.children(recursive=True)
        creator.kill()
    await_condition(lambda: all(map(has_exited, descendants)))
    subprocess.run(["rm", "-r", directory], check=True)
