"""A Hadoop for tests: what runs on it, who uses it, and that nothing is left on it.

The cluster is that of a HADOOP_CONF_DIR, normally one that scripts/hadoop started for the tests.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
import urllib.request
import uuid
import xml.etree.ElementTree as ElementTree
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import psutil
from deadline import DEADLINE_S
from ports import free_port
from startup import start_server

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

TOOL = Path(__file__).parents[2] / "scripts" / "hadoop"
#: The number of consecutive ports that a cluster uses.
PORT_COUNT = 15
ENDED = ("FINISHED", "FAILED", "KILLED")
#: Whom tests are unless they say so: what this one runs is on HDFS and on the nodes by then.
ACCOUNT = "alice"
T = TypeVar("T")


def run_tool(*arguments: object, **environ: str) -> subprocess.CompletedProcess[str]:
    """scripts/hadoop, with variables beside those of this process."""
    return subprocess.run(
        [str(TOOL), *map(str, arguments)],
        env={**os.environ, **environ},
        capture_output=True,
        text=True,
        timeout=400,
    )


@contextmanager
def running_cluster(home: Path, *options: str) -> Iterator[None]:
    """Run the cluster of `scripts/hadoop start` for the duration of a `with` block."""

    def start() -> subprocess.CompletedProcess[str]:
        if home.exists():  # after a failed attempt
            run_tool("stop", "--home", home)
        # Clusters that start at the same time would both choose Hadoop's default ports.
        return run_tool("start", "--home", home, "--ports-from", free_port(PORT_COUNT), *options)

    try:
        start_server("Hadoop", start)
        yield
    finally:
        stopped = run_tool("stop", "--home", home)
    assert stopped.returncode == 0, stopped.stderr


def wait_until(condition: Callable[[], T], what: str, timeout: float = DEADLINE_S) -> T:
    """Poll until the condition holds; what it returned then."""
    deadline = time.monotonic() + timeout
    while not (found := condition()):
        assert time.monotonic() < deadline, f"not within {timeout:.0f} s: {what}"
        time.sleep(0.1)
    return found


class User:
    """Somebody with an account on the cluster and a machine of their own.

    Args:
        hadoop: the cluster.
        name: the account.
        directory: their machine: home directory, temporary files, configuration.
        path: PATH of their commands.
    """

    def __init__(self, hadoop: Hadoop, name: str, directory: Path, path: str) -> None:
        self.name = name
        self.hadoop = hadoop
        self.directory = directory
        for part in ("home", "tmp", "conf", "work"):
            (directory / part).mkdir(parents=True, exist_ok=True)
        (directory / "conf" / "flow-conf.yaml").touch()
        self.environ = {
            "PATH": path,
            "HOME": str(directory / "home"),
            "TMPDIR": str(directory / "tmp"),
            "LANG": "C.UTF-8",
            "USER": name,
            "LOGNAME": name,
            "HADOOP_USER_NAME": name,
            "HADOOP_CONF_DIR": str(hadoop.conf_dir),
            "FLOW_CONF_DIR": str(directory / "conf"),
            "PYTHONDONTWRITEBYTECODE": "1",
            "XDG_CACHE_HOME": str(hadoop.cache),
        }

    @property
    def work(self) -> Path:
        """Where their commands run."""
        return self.directory / "work"

    def new_url(self) -> str:
        """Return the URL of a new, unused path on HDFS."""
        return f"{self.hadoop.default_fs}/user/{self.name}/{uuid.uuid4().hex}"

    def flow(self, *arguments: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run `flow`; see `run`."""
        return self.run("flow", *arguments, **options)

    def yarn_session(self, *arguments: object, **options: Any) -> subprocess.CompletedProcess[str]:
        """Run `yarn-session`; see `run`."""
        return self.run("yarn-session", *arguments, **options)

    def run(
        self,
        command: str,
        *arguments: object,
        timeout: float = 200,
        environ: Mapping[str, str | None] | None = None,
        stdin: str = "",
    ) -> subprocess.CompletedProcess[str]:
        """Run a command to its end. `environ` changes variables (None: takes one away)."""
        return subprocess.run(
            self.command_line(command, *arguments),
            env=self._environ(environ),
            cwd=self.work,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=timeout,
        )

    def start(
        self,
        command: str,
        *arguments: object,
        environ: Mapping[str, str | None] | None = None,
        stderr: int = subprocess.PIPE,
    ) -> subprocess.Popen[str]:
        """Start a command; its standard streams are pipes. The caller ends it."""
        return subprocess.Popen(
            self.command_line(command, *arguments),
            env=self._environ(environ),
            cwd=self.work,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
        )

    def command_line(self, command: str, *arguments: object) -> list[str]:
        """`flow` and its like come from the cluster's client environment."""
        ours = self.hadoop.client_prefix / "bin" / command
        name = str(ours) if ours.exists() else shutil.which(command, path=self.environ["PATH"])
        assert name, f"no {command} on {self.environ['PATH']}"
        return [name, *map(str, arguments)]

    def applications(self) -> list[dict[str, Any]]:
        """Theirs, newest first."""
        found = [app for app in self.hadoop.applications() if app["user"] == self.name]
        return sorted(found, key=lambda app: -app["startedTime"])

    def _environ(self, changes: Mapping[str, str | None] | None) -> dict[str, str]:
        environ = {**self.environ, **(changes or {})}
        return {name: value for name, value in environ.items() if value is not None}


class Hadoop:
    """A cluster, seen through its REST interfaces.

    Args:
        conf_dir: its configuration.
        bin_dir: where its `yarn` and `hdfs` are.
        users: below which users get their directories.
        cache: where all users' clients keep what they packed.
        client_prefix: The virtual environment of the users' commands. By default, that of pytest.
    """

    def __init__(
        self,
        conf_dir: Path,
        bin_dir: Path,
        users: Path,
        cache: Path,
        client_prefix: Path | None = None,
    ) -> None:
        self.client_prefix = client_prefix or Path(sys.prefix)
        self.conf_dir = conf_dir
        self.bin_dir = bin_dir
        self.cache = cache
        self._users = users
        self._names: set[str] = set()
        self.default_fs = _property(conf_dir / "core-site.xml", "fs.defaultFS")
        address = _property(conf_dir / "yarn-site.xml", "yarn.resourcemanager.webapp.address")
        self.resource_manager = f"http://{address}"

    def user(self, name: str = ACCOUNT, machine: str = "") -> User:
        """A user with a home directory on HDFS, at one of the machines that they work at.

        Each machine has files of its own, and so finds sessions of its own.
        """
        self._names.add(name)
        home = f"/user/{name}"
        files = self.filesystem
        if not files.exists(home):
            files.makedirs(home, exist_ok=True)
            files.client.set_owner(home, name)
        path = f"{self.bin_dir}:/usr/bin:/bin"
        return User(self, name, self._users / (machine or name), path)

    @property
    def filesystem(self) -> AbstractFileSystem:
        """HDFS, as its superuser."""
        from flowyarn.hadoop.hdfs import filesystem

        return filesystem(self.default_fs)

    def get(self, path: str) -> dict[str, Any]:
        """An answer of the ResourceManager's REST interface."""
        return fetch(f"{self.resource_manager}/ws/v1/cluster/{path}")

    def applications(self) -> list[dict[str, Any]]:
        """All that the ResourceManager remembers."""
        return list((self.get("apps").get("apps") or {}).get("app", []))

    def ours(self) -> list[dict[str, Any]]:
        """Those of our users: a cluster may be shared by several runs of tests."""
        return [app for app in self.applications() if app["user"] in self._names]

    def application(self, application_id: str) -> dict[str, Any]:
        """One of them."""
        found: dict[str, Any] = self.get(f"apps/{application_id}")["app"]
        return found

    def attempts(self, application_id: str) -> list[dict[str, Any]]:
        """How often it was started."""
        found = self.get(f"apps/{application_id}/appattempts")["appAttempts"]["appAttempt"]
        return list(found)

    def wait_for_state(
        self, application_id: str, *states: str, timeout: float = DEADLINE_S
    ) -> dict[str, Any]:
        """Wait until an application is in one of these states (none: has ended)."""

        def reached() -> dict[str, Any] | None:
            app = self.application(application_id)
            return app if app["state"] in (states or ENDED) else None

        found = wait_until(reached, f"{application_id} is {states or 'over'}", timeout)
        assert found is not None
        return found

    def nodes(self) -> list[dict[str, Any]]:
        """The NodeManagers."""
        return list((self.get("nodes").get("nodes") or {}).get("node", []))

    def containers(self, application_id: str = "") -> list[dict[str, Any]]:
        """Containers that NodeManagers know, of one application or of all."""
        mark = application_id.removeprefix("application")
        found = []
        for node in self.nodes():
            if node["state"] == "RUNNING":
                url = f"http://{node['nodeHTTPAddress']}/ws/v1/node/containers"
                found += (fetch(url).get("containers") or {}).get("container", [])
        return [container for container in found if mark in container["id"]]

    def processes(self, container_or_application_id: str, module: str = "") -> list[psutil.Process]:
        """Processes of one container, or of all of an application; those that run a module."""
        mark = container_or_application_id.removeprefix("application")
        found = []
        for process in psutil.process_iter():
            try:
                ours = mark in process.environ().get("CONTAINER_ID", "")
                if ours and (not module or _runs(process, module)):
                    found.append(process)
            except (psutil.Error, OSError):
                continue
        return found

    def kill(self, application_id: str) -> None:
        """End an application, whoever it belongs to."""
        user = self.application(application_id)["user"]
        request = urllib.request.Request(
            f"{self.resource_manager}/ws/v1/cluster/apps/{application_id}/state?user.name={user}",
            data=json.dumps({"state": "KILLED"}).encode(),
            headers={"Content-Type": "application/json"},
            method="PUT",
        )
        urllib.request.urlopen(request, timeout=DEADLINE_S).close()
        self.wait_for_state(application_id)

    def staging(self, application_id: str) -> list[str]:
        """Directories on HDFS that an application has, or has left behind."""
        files = self.filesystem
        homes = files.ls("/user", detail=False)
        directories = (f"{home}/{part}/{application_id}" for home in homes for part in _STAGING)
        return [directory for directory in directories if files.exists(directory)]

    def _unexpected_staging(self, application_id: str) -> list[str]:
        # A killed container cannot tell a kill of its application from the loss of an attempt,
        # so it leaves the directories for the user's next submission to delete.
        is_killed = self.application(application_id)["state"] == "KILLED"
        return [] if is_killed else self.staging(application_id)

    def left_of(self, application_id: str) -> list[str]:
        """Containers, processes, directories and files of an application, in words."""
        return [
            *(f"container {container['id']}" for container in self.containers(application_id)),
            *(f"process {_told(process)}" for process in self.processes(application_id)),
            *(f"directory {directory}" for directory in self._unexpected_staging(application_id)),
            # The nodes' /tmp, where this is a cluster of scripts/hadoop.
            *map(str, self.conf_dir.parent.glob("data/node*/tmp/flowyarn*")),
        ]

    def clean(self, application_ids: Iterable[str], timeout: float = DEADLINE_S) -> list[str]:
        """End applications and all that is left of them. Returns: what was left, in words.

        NodeManagers hear of an end with their next heartbeats, so this waits a while (s).
        """
        return [one for each in application_ids for one in self._clean(each, timeout)]

    def _clean(self, application_id: str, timeout: float) -> list[str]:
        left = []
        # The client of a job ends a moment before the application does.
        if state := _in_the_end(lambda: self._unended(application_id), timeout):
            left.append(f"{application_id} is {state}")
            self.kill(application_id)
        left += _in_the_end(lambda: self.left_of(application_id), timeout)
        for process in self.processes(application_id):
            process.kill()
        for directory in self.staging(application_id):
            self.filesystem.rm(directory, recursive=True)
        return left

    def _unended(self, application_id: str) -> str | None:
        """Its state, while it has not ended."""
        state: str = self.application(application_id)["state"]
        return None if state in ENDED else state


def _runs(process: psutil.Process, module: str) -> bool:
    """Return whether a process runs a Python module or a Java class."""
    command = process.cmdline()
    # The supervisor has a second `-m`, which names its child.
    return module in (command[: command.index("-m") + 2] if "-m" in command else command)


def _in_the_end(left: Callable[[], T], timeout: float) -> T:
    """What is left after a while (s), which is shorter where nothing is."""
    deadline = time.monotonic() + timeout
    while (answer := left()) and time.monotonic() < deadline:
        time.sleep(0.1)
    return answer


_STAGING = (".skein", ".flowyarn")


def _told(process: psutil.Process) -> str:
    """What a process is, of which container, whose child."""
    try:
        container = process.environ().get("CONTAINER_ID")
        command, parent = " ".join(process.cmdline()), process.parent()
        return f"{process.pid} of {container}, {process.status()}, child of {parent}: {command}"
    except psutil.Error:
        return f"{process.pid}, which has ended meanwhile"


def fetch(url: str, timeout: float = DEADLINE_S) -> dict[str, Any]:
    """JSON of a URL."""
    request = urllib.request.Request(url, headers={"Accept": "application/json"})
    with urllib.request.urlopen(request, timeout=timeout) as response:
        answer: dict[str, Any] = json.load(response)
        return answer


def _property(file: Path, name: str) -> str:
    for entry in ElementTree.parse(file).getroot().iter("property"):
        if entry.findtext("name") == name:
            return entry.findtext("value") or ""
    raise AssertionError(f"{file} has no {name}")
