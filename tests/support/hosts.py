"""Hosts made from Linux namespaces, and network faults between them.

Each host has its own address, host name, process IDs, `/etc/hosts`, `/tmp` and `/dev/shm`. The
bridge that joins the hosts is in a namespace too, so the machine's own network never changes and
several networks can run at the same time.

The first process of a host waits for the end of a pipe from this process. If this process is
killed, the kernel therefore kills all processes of the hosts and removes their namespaces.

Example:
    with Network(["a", "b"]) as network:
        a, b = network["a"], network["b"]
        b.start(["python", "-m", "http.server", 80], "server.log")
        with partition(a, b):
            ...
"""

from __future__ import annotations

import ctypes
import fcntl
import functools
import itertools
import os
import select
import shlex
import shutil
import struct
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Self

import psutil
from deadline import DEADLINE_S
from requirements import UNAVAILABLE, missing_requirement
from run_directory import scratch_directory

#: A list of arguments, or a string for `bash -c`.
Command = str | Sequence[object]

ROOT: Final = Path(__file__).parents[2]
_SYSTEM_PATH: Final = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_NAMESPACES: Final = ("--net", "--uts", "--ipc", "--mount", "--pid")
_UNSHARE: Final = ("unshare", *_NAMESPACES, "--fork", "--kill-child", "--mount-proc")
_CLONE_NEWNET: Final = 0x40000000
_TUNSETIFF, _IFF_TUN, _IFF_NO_PI = 0x400454CA, 0x1, 0x1000
#: A delayed link drops further packets while it holds this many.
_MAX_DELAYED_PACKETS: Final = 20_000

_fault_ids = itertools.count(1)


@functools.cache
def missing_requirements() -> str | None:
    """Install iproute2 and nftables, and return "needs ..." if hosts cannot be created here."""
    if sys.platform != "linux" or os.geteuid() != 0:
        return "needs root on Linux"
    if not all(shutil.which(program, path=_SYSTEM_PATH) for program in ("ip", "nft")):
        command = [str(ROOT / "scripts" / "install-packages"), "iproute2", "nftables"]
        result = subprocess.run(command, capture_output=True, text=True)
        if result.returncode == UNAVAILABLE:
            return missing_requirement(result)
        assert result.returncode == 0, result.stderr
    probe = (
        "ip link add type bridge; ip link add type veth; ip tuntap add mode tun; "
        "nft 'table ip t { chain c { ip protocol tcp reject with tcp reset; }; }'"
    )
    result = subprocess.run(
        [*_UNSHARE, "bash", "-ec", probe],
        env={"PATH": _SYSTEM_PATH},
        capture_output=True,
        text=True,
    )
    if result.returncode != 0:
        return f"needs namespaces, veth, TUN and nftables ({result.stderr.splitlines()[0]})"
    return None


class Host:
    """A machine of a `Network`.

    Attributes:
        name: The host name.
        address: The IPv4 address.
        directory: Holds the logs, `home` and `tmp`. It has the same path on all hosts.
        environ: The environment of commands. `PATH` starts with this Python's directory.
    """

    def __init__(self, network: Network, name: str, number: int) -> None:
        self.name = name
        self.address = f"10.61.0.{number}"
        self.directory = network.directory / name
        self.environ = {
            "PATH": f"{Path(sys.executable).parent}:{_SYSTEM_PATH}",
            "HOME": str(self.directory / "home"),
            "LANG": "C.UTF-8",
            "USER": "root",
        }
        self._network = network
        self._number = number
        self._holder: subprocess.Popen[str] | None = None
        self._started: list[subprocess.Popen[bytes]] = []
        self._init_pid = 0
        (self.directory / "home").mkdir(parents=True)
        (self.directory / "tmp").mkdir()
        (self.directory / "tmp").chmod(0o1777)
        self.set_names({})

    def __repr__(self) -> str:
        return self.name

    @property
    def is_up(self) -> bool:
        return self._holder is not None

    def boot(self) -> None:
        """Start the host without any processes. After a `crash`, it still has its files."""
        assert self._holder is None, f"{self.name} is already up"
        tmp = self.directory / "tmp"
        steps: list[Sequence[object]] = [
            ["hostname", self.name],
            ["ip", "link", "set", "lo", "up"],
            ["mount", "-t", "tmpfs", "shm", "/dev/shm"],
            ["mount", "--bind", self.directory / "hosts", "/etc/hosts"],
        ]
        if Path("/etc/resolv.conf").exists():  # no name server is reachable
            steps.append(["mount", "--bind", "/dev/null", "/etc/resolv.conf"])
        for path in self._network.shared:
            mount_point = tmp / path.relative_to("/tmp")
            mount_point.mkdir(parents=True, exist_ok=True)
            steps.append(["mount", "--bind", path, mount_point])
        steps.append(["mount", "--rbind", tmp, "/tmp"])
        script = [shlex.join(map(str, step)) for step in steps]
        # Delayed packets arrive on another interface than the one that sends the replies.
        script += [f"echo 0 > /proc/sys/net/ipv4/conf/{n}/rp_filter" for n in ("all", "default")]
        # bash reaps orphans while it waits for `cat`.
        script += ["echo up", "cat", "exit"]
        holder = subprocess.Popen(
            [*_UNSHARE, "bash", "-ec", "\n".join(script)],
            env={"PATH": _SYSTEM_PATH},
            cwd="/",
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        assert holder.stdout is not None
        if (line := holder.stdout.readline()) != "up\n":
            raise RuntimeError(f"cannot create host {self.name}: {line}{holder.communicate()[0]}")
        self._holder = holder
        [self._init_pid] = [child.pid for child in psutil.Process(holder.pid).children()]
        if self is not self._network.switch:
            self._connect_to_switch()

    def _connect_to_switch(self) -> None:
        port, mac = f"port{self._number}", f"02:00:00:00:00:{self._number:02x}"
        # Only the machine's PID namespace knows the ID of this host's first process.
        self._network.switch._configure(
            f"link add {port} type veth peer name eth0 address {mac} netns {self._init_pid}",
            f"link set {port} master bridge0 up",
        )
        self._configure(
            f"address add {self.address}/24 dev eth0",
            "link set eth0 up",
            "route add default dev eth0",
        )

    def crash(self) -> None:
        """Cut the power. All processes end, and no peer is notified that a connection closed."""
        self._network.switch._configure(f"link delete port{self._number}")
        self._halt()

    def _halt(self) -> None:
        holder, self._holder = self._holder, None
        if holder is not None:
            for process in self._started:
                process.kill()
                process.wait()
            self._started.clear()
            holder.communicate(timeout=DEADLINE_S)

    def command(self, command: Command) -> list[str]:
        """Return the arguments that run `command` on this host, in its home directory."""
        assert self.is_up, f"{self.name} is down"
        arguments = ["bash", "-c", command] if isinstance(command, str) else map(str, command)
        enter = ["nsenter", f"--target={self._init_pid}", *_NAMESPACES]
        return [*enter, "env", f"--chdir={self.directory / 'home'}", *arguments]

    def run(
        self,
        command: Command,
        *,
        check: bool = True,
        environ: Mapping[str, str] | None = None,
        timeout_s: float = DEADLINE_S,
    ) -> subprocess.CompletedProcess[str]:
        """Run a command and capture its output. With `check`, assert that it succeeds."""
        result = subprocess.run(
            self.command(command),
            env={**self.environ, **(environ or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
        )
        assert not (check and result.returncode), (
            f"{command} failed on {self.name}:\n{result.stdout}{result.stderr}"
        )
        return result

    def start(
        self, command: Command, log: str, environ: Mapping[str, str] | None = None
    ) -> subprocess.Popen[bytes]:
        """Start a command that appends its output to the file `log` in `directory`.

        The result is a wrapper that exits with the command. Send signals to `processes` instead.
        """
        with (self.directory / log).open("ab") as output:
            process = subprocess.Popen(
                self.command(command),
                env={**self.environ, **(environ or {})},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )
        self._started.append(process)
        return process

    def processes(self, containing: str = "") -> list[psutil.Process]:
        """Return the host's processes whose command line contains a string, oldest first."""
        if not self.is_up:
            return []
        namespace = os.readlink(f"/proc/{self._init_pid}/ns/pid")
        matches = []
        for pid in psutil.pids():
            with suppress(OSError, psutil.Error):
                if os.readlink(f"/proc/{pid}/ns/pid") == namespace and pid != self._init_pid:
                    process = psutil.Process(pid)
                    arguments = process.cmdline()
                    if arguments not in ([], ["cat"]) and containing in " ".join(arguments):
                        matches.append((process.create_time(), pid, process))
        return [process for _, _, process in sorted(matches)]

    def set_names(self, addresses: Mapping[str, str]) -> None:
        """Replace `/etc/hosts` with `localhost` and the given address of each name."""
        entries = {"localhost": "127.0.0.1", **addresses}
        lines = [f"{address} {name}\n" for name, address in entries.items()]
        (self.directory / "hosts").write_text("".join(lines))

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Move the calling thread into this host's network.

        Sockets, threads and processes that are created in the block stay in that network. They
        still use the machine's `/etc/hosts`, so connect to addresses and not to host names.
        """
        with (
            open("/proc/thread-self/ns/net", "rb") as previous,
            open(f"/proc/{self._init_pid}/ns/net", "rb") as target,
        ):
            _set_network_namespace(target.fileno())
            try:
                yield
            finally:
                _set_network_namespace(previous.fileno())

    def connections_to(self, peer: Host) -> list[Connection]:
        """Return this host's established TCP connections with `peer`, in either direction."""
        lines = self.run(["ss", "-Htn", "state", "established", "dst", peer.address]).stdout
        ports = [
            [int(endpoint.rpartition(":")[2]) for endpoint in line.split()[2:4]]
            for line in lines.splitlines()
        ]
        return [Connection(self, port, peer, peer_port) for port, peer_port in sorted(ports)]

    def _configure(self, *ip_commands: str) -> None:
        self._administer(["ip", "-batch", "-"], "\n".join(ip_commands))

    def _administer(self, command: Sequence[str], script: str) -> None:
        """Run one of the machine's programs in this host's network."""
        assert self.is_up, f"{self.name} is down"
        result = subprocess.run(
            ["nsenter", f"--target={self._init_pid}", "--net", *command],
            env={"PATH": _SYSTEM_PATH},
            input=script + "\n",
            capture_output=True,
            text=True,
        )
        assert result.returncode == 0, f"{script} failed on {self.name}: {result.stderr}"


def _set_network_namespace(descriptor: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(descriptor, _CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter the network namespace")


@dataclass(frozen=True)
class Connection:
    """A TCP connection as seen from `host`."""

    host: Host
    port: int
    peer: Host
    peer_port: int

    def reversed(self) -> Connection:
        return Connection(self.peer, self.peer_port, self.host, self.port)


class Network:
    """Hosts on one switch that can resolve each other's names.

    Args:
        names: The host names.
        shared: Further directories under `/tmp` that the hosts can see. They always see the
            repository, this Python, `directory`, and everything outside `/tmp` and `/dev/shm`.

    Attributes:
        directory: A scratch directory that all hosts share, like a network file system.
        keep: Whether `close` leaves `directory` in place.
    """

    def __init__(self, names: Iterable[str] = (), shared: Iterable[Path] = ()) -> None:
        if (missing := missing_requirements()) is not None:
            raise RuntimeError(f"a network of hosts {missing}")
        self.directory = scratch_directory()
        self.directory.chmod(0o755)
        self.keep = False
        paths = [self.directory, ROOT, Path(sys.prefix), Path(sys.base_prefix), *shared]
        paths += [path.resolve() for path in paths]
        in_tmp = {path for path in paths if path.is_relative_to("/tmp")}
        self.shared = sorted(path for path in in_tmp if in_tmp.isdisjoint(path.parents))
        self.hosts: dict[str, Host] = {}
        self._faults: list[Fault] = []
        #: Has an address but is never part of a fault, so a test can observe the hosts from it.
        self.switch = Host(self, "switch", 254)
        try:
            self.switch.boot()
            self.switch._configure(
                "link add bridge0 address 02:00:00:00:00:fe type bridge",
                f"address add {self.switch.address}/24 dev bridge0",
                "link set bridge0 up",
            )
            for name in names:
                self.add(name)
        except BaseException:
            self.close()
            raise

    def __getitem__(self, name: str) -> Host:
        return self.hosts[name]

    def add(self, name: str) -> Host:
        """Boot another host. This resets `/etc/hosts` on all hosts."""
        host = self.hosts[name] = Host(self, name, len(self.hosts) + 1)
        host.boot()
        everyone = [self.switch, *self.hosts.values()]
        for member in everyone:
            member.set_names({other.name: other.address for other in everyone})
        return host

    def heal(self) -> None:
        """End all network faults. Hosts that have crashed stay down."""
        for fault in list(self._faults):
            fault.heal()

    def close(self) -> None:
        """Kill all processes, and remove the hosts and their files."""
        try:
            self.heal()
        finally:
            for host in (*self.hosts.values(), self.switch):
                host._halt()
            if not self.keep:
                shutil.rmtree(self.directory, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Fault:
    """An active network fault. It ends with `heal`, or at the end of a `with` block."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._repairs: list[Callable[[], None]] = []
        network._faults.append(self)

    def heal(self) -> None:
        """End this fault. Other faults between the same hosts continue."""
        while self._repairs:
            self._repairs.pop()()
        if self in self._network._faults:
            self._network._faults.remove(self)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.heal()


def partition(host: Host, *others: Host) -> Fault:
    """Drop all packets between `host` and each of `others`."""
    return _filter((b, f"ip saddr {a.address} drop") for a, b in _both_ways(host, others))


def isolate(host: Host) -> Fault:
    """Drop all packets between `host` and the other hosts."""
    return partition(host, *(other for other in host._network.hosts.values() if other is not host))


def drop(sender: Host, *receivers: Host) -> Fault:
    """Drop the packets from `sender` to `receivers`, but not those in the other direction."""
    return _filter((receiver, f"ip saddr {sender.address} drop") for receiver in receivers)


def firewall(client: Host, *servers: Host, reject: bool = False) -> Fault:
    """Drop the connection attempts of `client` at `servers`, or reject them with a TCP reset."""
    verdict = "reject with tcp reset" if reject else "drop"
    rule = f"ip saddr {client.address} tcp flags == syn {verdict}"
    return _filter((server, rule) for server in servers)


def lose_packets(host: Host, *others: Host, fraction: float) -> Fault:
    """Drop a random fraction of the packets between `host` and each of `others`."""
    rule = f"numgen random mod 1000 < {round(fraction * 1000)} drop"
    return _filter((b, f"ip saddr {a.address} {rule}") for a, b in _both_ways(host, others))


def drop_connections(*connections: Connection) -> Fault:
    """Drop all packets of the connections, like a firewall that has evicted them."""
    _reserve_ports(connections)
    ends = [*connections, *(connection.reversed() for connection in connections)]
    return _filter((end.peer, f"{_sent_by(end)} drop") for end in ends)


def reset(*connections: Connection, both_ends: bool = False) -> Fault:
    """Answer the next packet that each connection's `host` sends with a TCP reset.

    Unless `both_ends` is set, the peer receives nothing on the connection until the fault ends.
    """
    _reserve_ports(connections)
    ends = [*connections, *(connection.reversed() for connection in connections if both_ends)]
    rules = [(end.peer, f"{_sent_by(end)} tcp flags & rst == 0") for end in ends]
    rules = [(host, f"{match} reject with tcp reset") for host, match in rules]
    if not both_ends:
        rules += [(end.peer, f"{_sent_by(end)} drop") for end in ends]
    return _filter(rules)


def delay(host: Host, *others: Host, delay_s: float) -> Fault:
    """Delay the packets between `host` and each of `others` by `delay_s` in each direction."""
    fault = Fault(host._network)
    for other in others:
        fault._repairs.append(_DelayedLink(host, other, delay_s).close)
    return fault


def _both_ways(host: Host, others: Sequence[Host]) -> list[tuple[Host, Host]]:
    return [(host, other) for other in others] + [(other, host) for other in others]


def _reserve_ports(connections: Sequence[Connection]) -> None:
    """Keep the kernel from assigning the connections' ports again, until their host reboots.

    A rule for one connection would otherwise also match a new connection between the same ports.
    """
    for end in [*connections, *(connection.reversed() for connection in connections)]:
        if end.host.is_up:
            with end.host.entered():
                reserved = Path("/proc/sys/net/ipv4/ip_local_reserved_ports")
                reserved.write_text(",".join([*reserved.read_text().split(), str(end.port)]))


def _sent_by(end: Connection) -> str:
    return f"ip saddr {end.host.address} tcp sport {end.port} tcp dport {end.peer_port}"


def _filter(rules: Iterable[tuple[Host, str]]) -> Fault:
    """Apply nftables rules to incoming packets, so that a sender gets no local error."""
    rules_by_host: dict[Host, list[str]] = {}
    for host, rule in rules:
        rules_by_host.setdefault(host, []).append(rule)
    assert rules_by_host, "the fault affects no host or connection"
    fault = Fault(next(iter(rules_by_host))._network)
    table = f"table ip fault{next(_fault_ids)}"

    def remove(host: Host) -> None:
        if host.is_up:  # `add` covers a host that has rebooted and lost the table
            host._administer(["nft", "-f", "-"], f"add {table}\ndelete {table}")

    for host, host_rules in rules_by_host.items():
        if host.is_up:
            chain = ["chain incoming {", "type filter hook input priority 0", *host_rules, "}"]
            host._administer(["nft", "-f", "-"], "\n".join([table + " {", *chain, "}"]))
            fault._repairs.append(functools.partial(remove, host))
    return fault


class _DelayedLink:
    """Routes the traffic of two hosts through TUN devices, because some kernels lack netem."""

    def __init__(self, first: Host, second: Host, delay_s: float) -> None:
        self._delay_s = delay_s
        self._devices = [_open_tunnel(first, second), _open_tunnel(second, first)]
        self._stop = os.eventfd(0)
        self._thread = threading.Thread(target=self._forward, daemon=True)
        self._thread.start()

    def _forward(self) -> None:
        opposite = dict(zip(self._devices, reversed(self._devices), strict=True))
        in_flight: deque[tuple[float, int, bytes]] = deque()
        poller = select.poll()
        for descriptor in (*self._devices, self._stop):
            poller.register(descriptor, select.POLLIN)
        stopping = False
        while not stopping:
            wait_ms = max(0.0, in_flight[0][0] - time.monotonic()) * 1000 if in_flight else None
            for descriptor, _ in poller.poll(wait_ms):
                if descriptor == self._stop:
                    stopping = True
                    continue
                try:
                    packet = os.read(descriptor, 65536)
                except OSError:  # the host has crashed
                    poller.unregister(descriptor)
                    continue
                if len(in_flight) < _MAX_DELAYED_PACKETS:
                    due = time.monotonic() + self._delay_s
                    in_flight.append((due, opposite[descriptor], packet))
            while in_flight and (stopping or in_flight[0][0] <= time.monotonic()):
                _, device, packet = in_flight.popleft()
                with suppress(OSError):
                    os.write(device, packet)

    def close(self) -> None:
        """Deliver the packets in flight. Closing a device also removes its route."""
        os.eventfd_write(self._stop, 1)
        self._thread.join()
        for descriptor in (*self._devices, self._stop):
            os.close(descriptor)


def _open_tunnel(host: Host, peer: Host) -> int:
    """Return a TUN device that receives the packets from `host` to `peer`."""
    name = f"delay{next(_fault_ids)}"
    with host.entered():
        device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _IFF_TUN | _IFF_NO_PI))
    host._configure(
        f"link set {name} up", f"route prepend {peer.address}/32 dev {name} src {host.address}"
    )
    return device
