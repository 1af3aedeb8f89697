"""A cluster's directory, and what was settled when it was made: nodes, ports, memory."""

from __future__ import annotations

import json
import os
import random
import socket
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

from hadoop_cluster.distribution import RELEASE
from hadoop_cluster.errors import HadoopError

# Hadoop's own defaults (9000 is what its manual gives a NameNode of one machine).
USUAL_PORTS = {
    "namenode": 9000,
    "namenode-web": 9870,
    "datanode": 9866,
    "datanode-web": 9864,
    "datanode-ipc": 9867,
    "resourcemanager": 8032,
    "scheduler": 8030,
    "tracker": 8031,
    "admin": 8033,
    "resourcemanager-web": 8088,
    "nodemanager": 8041,
    "localizer": 8040,
    "nodemanager-web": 8042,
    "zookeeper": 2181,
    "kdc": 10088,
}
# Every node has these of its own, on its own address.
NODE_PORTS = ("nodemanager", "localizer", "nodemanager-web")
# Where ports are looked for when a usual one is taken: below those of outgoing connections.
_PORT_BASES = range(12_000, 32_000, 20)
# 127.0.0.1 to 127.0.0.64: more NodeManagers than one machine carries.
NODES_MAX = 64
_MARKER = "cluster.json"


@dataclass(frozen=True)
class Settings:
    """What a cluster is.

    Attributes:
        nodes: how many NodeManagers.
        ports: by name, as in USUAL_PORTS.
        node_memory_mib: what a NodeManager has for containers.
        hidden: directories that containers do not see, beyond the usual ones.
        ha: whether there are two NameNodes and two ResourceManagers.
        kerberos: "" without; else who asks for it (see `secured`).
        token_life_s: how long HDFS's delegation tokens live; 0: a week.
        https: whether web pages are there by HTTPS only.
        release: of Hadoop.
    """

    nodes: int
    ports: Mapping[str, int]
    node_memory_mib: int
    hidden: tuple[str, ...] = ()
    ha: bool = False
    kerberos: str = ""
    token_life_s: int = 0
    https: bool = False
    release: str = RELEASE

    @property
    def masters(self) -> int:
        """How many there are of each."""
        return 2 if self.ha else 1

    @property
    def default_fs(self) -> str:
        """fs.defaultFS."""
        # By name, where there is Kerberos, as companies do: tokens go by the address.
        host = "localhost" if self.kerberos else node_host(0)
        return "hdfs://flow" if self.ha else f"hdfs://{host}:{self.ports['namenode']}"

    def address(self, name: str, node: int = 0) -> str:
        """`host:port` of a service."""
        return f"{node_host(node)}:{self.ports[name]}"

    def web(self, name: str, node: int = 0) -> str:
        """The URL of a service's pages."""
        return f"{'https' if self.https else 'http'}://{self.address(name, node)}"


class Home:
    """The directory of one cluster.

    Raises:
        HadoopError: it is somebody else's, or something else.
    """

    def __init__(self, path: Path) -> None:
        self.path = path.expanduser().resolve()
        if not self.path.exists():
            return
        if not self.path.is_dir():
            raise HadoopError(f"{self.path} is no directory", "name another one with --home")
        if self.path.stat().st_uid != os.getuid():
            raise HadoopError(
                f"{self.path} belongs to another user", "name a directory of your own with --home"
            )
        if not self._marker.exists() and any(self.path.iterdir()):
            raise HadoopError(
                f"{self.path} holds something else than a cluster of this tool",
                "name an empty or a new directory with --home",
            )

    @property
    def configuration(self) -> Path:
        """HADOOP_CONF_DIR."""
        return self.path / "conf"

    @property
    def data(self) -> Path:
        """What HDFS stores, and the NodeManagers' local directories."""
        return self.path / "data"

    @property
    def _marker(self) -> Path:
        return self.path / _MARKER

    def make(self) -> None:
        """Make what is not there yet.

        Raises:
            HadoopError: it cannot be written.
        """
        try:
            for directory in ("conf", "data", "logs", "run", "tmp", "bin"):
                (self.path / directory).mkdir(parents=True, exist_ok=True)
            if not self._marker.exists():
                self._marker.write_text("{}")
        except OSError as error:
            raise HadoopError(f"{self.path} cannot be written: {error.strerror}") from error

    def settings(self) -> Settings | None:
        """What was saved; None if the cluster was never started."""
        try:
            values = json.loads(self._marker.read_text())
        except (OSError, ValueError):
            return None
        if not values:
            return None
        values["hidden"] = tuple(values["hidden"])
        values["ports"] = {**USUAL_PORTS, **values["ports"]}  # older ones know fewer
        return Settings(**values)

    def save(self, settings: Settings) -> None:
        """Remember for the next start."""
        temporary = self._marker.with_suffix(".tmp")
        temporary.write_text(json.dumps(asdict(settings), indent=2) + "\n")
        temporary.replace(self._marker)


def node_host(node: int) -> str:
    """The address that a NodeManager has to itself."""
    return f"127.0.0.{1 + node}"


def ports_from(base: int) -> dict[str, int]:
    """Consecutive ports from `base` on."""
    return {name: base + index for index, name in enumerate(USUAL_PORTS)}


def taken(ports: Mapping[str, int], nodes: int, masters: int = 1) -> tuple[str, int] | None:
    """The first (host, port) that something listens on; the second master of a pair is on the
    second host."""
    for name, port in ports.items():
        for node in range(nodes if name in NODE_PORTS else masters):
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    probe.bind((node_host(node), port))
                except OSError:
                    return node_host(node), port
    return None


def free_ports(nodes: int, masters: int = 1) -> dict[str, int]:
    """Ports that nothing listens on.

    Raises:
        HadoopError: none were found.
    """
    bases = list(_PORT_BASES)
    random.shuffle(bases)
    for base in bases:
        if taken(ports := ports_from(base), nodes, masters) is None:
            return ports
    raise HadoopError(
        "no free ports were found", f"name the first of {len(USUAL_PORTS)} with --ports-from"
    )
