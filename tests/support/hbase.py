"""Real HBase servers, and HBase's own Java client to prepare and check their tables."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import cached_property
from pathlib import Path
from uuid import uuid4

from deadline import DEADLINE_S, poll
from kazoo.client import KazooClient
from requirements import java_command
from services import Service, service_directory

_SHELL = Path(__file__).with_name("HBaseShell.java")


class HBaseServer(Service):
    """A master with ZooKeeper, or a region server. See HBaseShell.java for the form of values."""

    @property
    def quorum(self) -> str:
        return f"127.0.0.1:{self.port}"

    @property
    def rpc_port(self) -> int:
        """The port of the region server."""
        return self.port + 1

    @property
    def conf_dir(self) -> Path:
        return self.directory / "data" / "conf"

    def options(self, table: str) -> dict[str, object]:
        """Return the options of a SQL table."""
        return {"connector": "hbase-2.2", "table-name": table, "zookeeper.quorum": self.quorum}

    @cached_property
    def _shell(self) -> subprocess.Popen[str]:
        command = [java_command(), f"@{self.directory}/data/java-options", str(_SHELL)]
        with (self.directory / "shell.log").open("w") as log:
            return subprocess.Popen(
                [*command, *self.directory.glob("hbase.keytab")],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                encoding="utf-8",
            )

    def java(self, command: str, table: str, *words: object) -> list[tuple[str, ...]]:
        """Run a command of HBaseShell.java, and return the fields of its output lines."""
        assert self._shell.stdin is not None and self._shell.stdout is not None
        print(command, table, *words, sep="\t", file=self._shell.stdin, flush=True)
        lines: list[str] = []
        while (line := self._shell.stdout.readline()) != "ok\n":
            assert line not in ("error\n", ""), lines or (self.directory / "shell.log").read_text()
            lines.append(line.removesuffix("\n"))
        return [tuple(line.split("\t")) for line in lines]

    def new_table(self, families: str = "f", *split_keys: str, namespace: str = "") -> str:
        """Create a table with comma-separated column families, and return its name."""
        name = f"{namespace}{':' if namespace else ''}t{uuid4().hex[:12]}"
        self.java("create", name, families, *split_keys)
        return name

    def put(self, table: str, cells: Iterable[tuple[str, str, str]]) -> None:
        """Write triples of a row key, a column and a value."""
        self.java("put", table, *[word for cell in cells for word in cell])

    def stop(self) -> None:
        """Kill the server, because an orderly shutdown of HBase is slow."""
        if (shell := vars(self).pop("_shell", None)) is not None:
            shell.kill()
            shell.communicate(timeout=DEADLINE_S)
        if self._script("status").returncode == 0:
            self.kill()
        if (self.directory.parent / "kerberos" / "pid").exists():
            Service("kerberos", self.directory.parent).stop()


class DistributedHBase:
    """A master and two region servers in separate processes, with their tables on HDFS."""

    def __init__(self, master: HBaseServer, region_servers: Sequence[HBaseServer]) -> None:
        self.master = master
        self.region_servers = region_servers

    def kill(self, server: HBaseServer) -> None:
        """Kill a region server, and remove its znode as `hbase-daemon.sh` does after a crash."""
        server.kill()
        client = KazooClient(self.master.quorum)
        client.start(DEADLINE_S)
        try:
            [name] = [n for n in client.get_children("/hbase/rs") if f",{server.rpc_port}," in n]
            client.delete(f"/hbase/rs/{name}")
        finally:
            client.stop()
            client.close()


@contextmanager
def distributed_hbase(
    hadoop_home: Path, *, has_kerberos: bool, **settings: str
) -> Iterator[DistributedHBase]:
    """Run HBase on the cluster in `hadoop_home`, whose HDFS must have the directory /hbase."""
    with ExitStack() as stack:
        # The servers' account cannot access the cluster's directories.
        shared = stack.enter_context(service_directory()) / "conf"
        shared.mkdir(mode=0o755)
        names = ["conf/core-site.xml", "conf/hdfs-site.xml"]
        names += ["kerberos/krb5.conf", "kerberos/hbase.keytab"] if has_kerberos else []
        for name in names:
            shutil.copyfile(hadoop_home / name, shared / name.partition("/")[2])
        settings["HBASE_HADOOP_CONF"] = str(shared)
        servers = [HBaseServer("hbase", stack.enter_context(service_directory())) for _ in range(3)]
        for server in servers:
            stack.callback(server.stop)
            server.start(*[f"--kerberos={shared}"][:has_kerberos], **settings)
            settings["HBASE_JOIN"] = str(servers[0].port)
        log = servers[0].directory / "log"
        is_ready = poll(lambda: "completed initialization" in log.read_text(), DEADLINE_S, 0.5)
        assert is_ready, [(server.directory / "log").read_text()[-4000:] for server in servers]
        yield DistributedHBase(servers[0], servers[1:])
