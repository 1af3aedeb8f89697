"""A company's Hadoop for tests: Kerberos for everything, and perhaps two of each master.

FLOWYARN_E2E_COMPANY=DIRECTORY takes the cluster that runs there (`scripts/hadoop start --home`),
lets it run, and takes environments that were packed before from ~/.cache: for who writes a test.
"""

from __future__ import annotations

import json
import os
import re
import secrets
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hadoop import Hadoop, User, run_tool, running_cluster
from requirements import require
from run_directory import scratch_directory

SIZES = ("-jm", "768", "-tm", "512")
JOB_SIZES = ("-yjm", "768", "-ytm", "512")

# Writes what it counts, and checkpoints meanwhile: HDFS is needed all the time.
COUNTING = """
import sys, time
from flowyarn.common import Types
from flowyarn.common.serialization import Encoder
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import FileSink

def slowly(number):
    time.sleep(0.05)
    return str(number)

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(1000)
numbers = env.from_sequence(1, int(sys.argv[2])).map(slowly, Types.STRING())
numbers.sink_to(FileSink.for_row_format(sys.argv[1], Encoder.simple_string_encoder()).build())
env.execute("counting")
"""


class Company:
    """The cluster, and a user who has a ticket."""

    def __init__(
        self, home: Path, users: Path, cache: Path, client_prefix: Path | None = None
    ) -> None:
        self.home = home
        self._users = users
        self.hadoop = Hadoop(home / "conf", home / "bin", users, cache, client_prefix)
        self.alice = self.user("alice")
        (self.alice.work / "counting.py").write_text(COUNTING)

    def user(self, name: str) -> User:
        """Somebody with a ticket, whom their machine calls by another name."""
        made = User(self.hadoop, name, self._users / name, self.path)
        del made.environ["HADOOP_USER_NAME"]
        said = run_tool("env", "--home", self.home).stdout
        made.environ |= dict(re.findall(r"(KRB5_CONFIG|SSL_CERT_FILE)=(\S+)", said))
        made.environ["KRB5CCNAME"] = f"FILE:{made.directory}/ticket"
        made.environ["USER"] = made.environ["LOGNAME"] = "somebody"
        assert made.run("kinit", name, stdin=f"{name}\n").returncode == 0
        return made

    @property
    def path(self) -> str:
        """PATH, with Hadoop's commands."""
        return f"{self.home}/bin:/usr/bin:/bin"

    def serving(self) -> tuple[str, str]:
        """Which daemons the active ResourceManager and the active NameNode are."""
        managers = succeeded(self.admin("yarn", "rmadmin", "-getAllServiceState"))
        name_nodes = succeeded(self.admin("hdfs", "haadmin", "-getAllServiceState"))
        return f"resourcemanager{_active(managers)}", f"namenode{_active(name_nodes)}"

    def fail_over(self, resource_manager: str, name_node: str) -> None:
        """End these two, the hard way; others take over, of ResourceManagers by themselves."""
        status = json.loads(run_tool("status", "--json", "--home", self.home).stdout)
        for daemon in (resource_manager, name_node):
            os.kill(status["daemons"][daemon]["pid"], signal.SIGKILL)
        other = "nn2" if name_node == "namenode" else "nn1"
        command = ("hdfs", "haadmin", "-transitionToActive", "--forceactive", other)
        succeeded(self.admin(*command))

    def restore(self) -> None:
        """Start what was killed; it stands by."""
        assert (started := run_tool("start", "--home", self.home)).returncode == 0, started.stderr

    def new_directory(self) -> str:
        """The URL of one that nobody has on HDFS yet: this cluster may have run the test before."""
        return f"hdfs:///user/alice/{secrets.token_hex(4)}"

    def written(self, directory: str) -> list[int]:
        """The numbers that a job has written there so far, sorted."""
        ran = self.alice.run("hdfs", "dfs", "-cat", f"{directory}/*/*")
        return sorted(map(int, ran.stdout.split()))

    def admin(self, command: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        """`hdfs` or `yarn`, as HDFS's superuser, who is an administrator of YARN, too."""
        keytab = self.home / "kerberos" / "hdfs.keytab"
        admin = {"KRB5CCNAME": f"FILE:{self.home}/run/admin"}
        assert self.alice.run("kinit", "-kt", keytab, "hdfs", environ=admin).returncode == 0
        return self.alice.run(command, *arguments, environ=admin, stdin="y\n")


def _active(states: str) -> str:
    """What the active one of a pair has behind its name, by the addresses that Hadoop lists."""
    found = re.search(r"^(\S+):\d+\s+active", states, re.MULTILINE)
    assert found is not None, states
    return "2" if found[1] == "127.0.0.2" else ""


@contextmanager
def running_company(*kind: str, client_prefix: Path | None = None) -> Iterator[Company]:
    """A cluster of its own, with these options of `scripts/hadoop start`."""
    directory = scratch_directory()
    try:
        if there := os.environ.get("FLOWYARN_E2E_COMPANY"):
            yield Company(
                Path(there),
                directory / "users",
                Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser(),
            )
            return
        home = directory / "hadoop"
        require("krb5kdc", "kadmin.local", "kinit")
        with running_cluster(home, *kind):
            yield Company(home, directory / "users", directory / "cache", client_prefix)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def application_of(said: str) -> str:
    """The id of the application that a command has started."""
    found = re.search(r"application_\d+_\d+", said)
    assert found is not None, said
    return found.group()


def succeeded(ran: subprocess.CompletedProcess[str]) -> str:
    assert ran.returncode == 0, ran.stderr
    return ran.stdout
