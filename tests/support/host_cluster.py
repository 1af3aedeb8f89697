"""A standalone cluster with one process per host, and the endless job on it."""

from __future__ import annotations

import os
import re
import secrets
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Self

from endless_output import JOB, Output, Reader, appended_lines, committed_files
from hosts import ROOT, Connection, Host, Network
from processes import await_condition

from flowyarn.client.connect import connect
from flowyarn.errors import FlowyarnError

RESTART_DELAY_S: Final = 1.0
REST_PORT: Final = 8081
ZOOKEEPER_PORT: Final = 2181
_LOG_LINES: Final = 100


class HostCluster:
    """JobManagers on the hosts `jm1`, `jm2`, ... and TaskManagers on `tm1`, `tm2`, ...

    Clients run on the switch, which no fault affects. Checkpoints are stored in the network's
    shared directory. A TaskManager's resource ID is the default, so it is not its host name.

    Args:
        task_managers: The number of TaskManagers to start. See also `add_task_manager`.
        heartbeat_timeout_s: The value of `heartbeat.timeout`. The interval is a fifth of it.
            Shorten it only if a test waits for it, because it could expire on a busy machine.
        options: Options that are added to the configuration, or that replace its defaults.
        job_managers: With more than one, ZooKeeper runs on the host `zookeeper`.
        environ: Additional environment variables of all processes and clients.
        network: An existing network to use. The cluster then does not close it.
    """

    def __init__(
        self,
        task_managers: int = 2,
        *,
        slots: int = 1,
        heartbeat_timeout_s: float = 50,
        options: Mapping[str, object] | None = None,
        job_managers: int = 1,
        environ: Mapping[str, str] | None = None,
        network: Network | None = None,
    ) -> None:
        self.network = network or Network()
        self._owns_network = network is None
        self.heartbeat_timeout_s = heartbeat_timeout_s
        self.directory = self.network.directory
        self.job_managers: list[Host] = []
        self.task_managers: list[Host] = []
        self.zookeeper: Host | None = None
        self._environ = environ or {}
        self._outputs: list[Output] = []
        secret = self.directory / "secret"
        secret.touch(0o600)
        secret.write_text(secrets.token_hex(32))
        self.options: dict[str, object] = {
            "jobmanager.bind-host": "0.0.0.0",
            "taskmanager.bind-host": "0.0.0.0",
            "rest.bind-address": "0.0.0.0",
            "rest.port": REST_PORT,
            "security.internal.secret-file": secret,
            "taskmanager.numberOfTaskSlots": slots,
            "heartbeat.timeout": f"{heartbeat_timeout_s * 1000:.0f} ms",
            "heartbeat.interval": f"{heartbeat_timeout_s * 200:.0f} ms",
            "execution.target": "remote",
            "execution.checkpointing.dir": self.directory / "checkpoints",
        }
        try:
            self.job_managers += [self.network.add(f"jm{n + 1}") for n in range(job_managers)]
            self.task_managers += [self.network.add(f"tm{n + 1}") for n in range(task_managers)]
            if job_managers > 1:
                self._start_zookeeper()
            else:
                self.options["jobmanager.rpc.address"] = self.job_manager.name
            self.options.update(options or {})
            for host in (*self.job_managers, *self.task_managers):
                self.start(host)
            self.await_task_managers(task_managers)
        except BaseException:
            self.close()
            raise

    @property
    def job_manager(self) -> Host:
        """The host of the JobManager that answers requests."""
        if len(self.job_managers) == 1:
            return self.job_managers[0]
        listening = ["ss", "-Hltn", "sport", "=", REST_PORT]
        leaders: list[Host] = []

        def has_one_leader() -> bool:
            leaders[:] = [h for h in self.job_managers if h.is_up and h.run(listening).stdout]
            return len(leaders) == 1

        await_condition(has_one_leader, pause_s=0.2)
        return leaders[0]

    def start(self, host: Host, options: Mapping[str, object] | None = None) -> None:
        """Start the JobManager or TaskManager of a host, without waiting for it."""
        addresses: dict[str, object] = {}
        if host in self.job_managers:
            addresses["jobmanager.rpc.address"] = host.name
        self._configure(host, {**addresses, **(options or {})})
        module = "job_manager" if host in self.job_managers else "task_manager"
        command = ["python", "-m", f"flowyarn_engine.entrypoint.{module}"]
        host.start([*command, "--configDir", host.environ["FLOW_CONF_DIR"]], "flowyarn.log")

    def add_task_manager(self, options: Mapping[str, object] | None = None) -> Host:
        """Start a TaskManager on a new host, and wait until it has registered."""
        registered = len(self.get("/taskmanagers")["taskmanagers"])
        host = self.network.add(f"tm{len(self.task_managers) + 1}")
        self.task_managers.append(host)
        self.start(host, options)
        self.await_task_managers(registered + 1)
        return host

    def await_task_managers(self, count: int) -> None:
        def have_registered() -> bool:
            with suppress(FlowyarnError):
                return len(self.get("/taskmanagers")["taskmanagers"]) == count
            return False

        await_condition(have_registered, pause_s=0.2)

    def get(self, path: str) -> Any:
        """Return the JobManager's response to a REST request."""
        address = {"rest.address": self.job_manager.address, "client.timeout": "10 s"}
        with self.network.switch.entered():
            return connect({k: str(v) for k, v in {**self.options, **address}.items()}).get(path)

    def flow(self, *arguments: object, check: bool = True) -> str:
        """Run the `flow` command, and return its standard output and standard error."""
        self._configure(self.network.switch, {})
        command = ["python", "-m", "flowyarn.cli.main", *arguments]
        result = self.network.switch.run(command, check=check)
        return result.stdout + result.stderr

    def submit(
        self,
        parallelism: int = 2,
        *,
        sources: int | None = None,
        checkpoints: bool = True,
        options: Mapping[str, object] | None = None,
        arguments: Sequence[object] = (),
        read: Reader | None = None,
    ) -> Job:
        """Submit the endless job, without waiting for its output.

        Args:
            sources: The parallelism of the source. The default is `parallelism`.
            checkpoints: If true, the job commits files and always restarts. Otherwise, it appends
                to a file and never restarts.
            options: Options of the job.
            arguments: Further arguments of `endless_job.py`.
            read: The reader of a sink that `arguments` specifies, in place of the default sink.
        """
        sources = sources or parallelism
        job_options: dict[str, object] = {}
        if checkpoints:
            job_options = {
                "execution.checkpointing.interval": "500 ms",
                "restart-strategy.type": "fixed-delay",
                "restart-strategy.fixed-delay.attempts": 1_000_000,
                "restart-strategy.fixed-delay.delay": f"{RESTART_DELAY_S:g} s",
            }
        job_options.update(options or {})
        if read is None:
            path = self.directory / f"output{len(self._outputs)}"
            arguments = [*arguments, "--files" if checkpoints else "--log", path]
            read = committed_files(path) if checkpoints else appended_lines(path)
        flags = [f"-D{key}={value}" for key, value in job_options.items()]
        submission = self.flow(
            "run", "-d", "-p", parallelism, *flags, JOB, "--sources", sources, *arguments
        )
        with self.network.switch.entered():
            self._outputs.append(Output(read, sources))
        return Job(self, re.findall(r"JobID (\w{32})", submission)[0], self._outputs[-1])

    def log(self, host: Host) -> str:
        path = host.directory / "flowyarn.log"
        return path.read_text(errors="replace") if path.exists() else ""

    def close(self) -> None:
        for output in self._outputs:
            output.close()
        if self._owns_network:
            for host in (*self.job_managers, *self.task_managers):  # shown if the test fails
                print(f"--- {host} ---", *self.log(host).splitlines()[-_LOG_LINES:], sep="\n")
            self.network.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _configure(self, host: Host, options: Mapping[str, object]) -> None:
        directory = host.directory / "flow-conf"
        directory.mkdir(exist_ok=True)
        lines = [f"{key}: {value}\n" for key, value in {**self.options, **options}.items()]
        (directory / "flow-conf.yaml").write_text("".join(lines))
        host.environ |= {**self._environ, "FLOW_CONF_DIR": str(directory)}

    def _start_zookeeper(self) -> None:
        host = self.zookeeper = self.network.add("zookeeper")
        start_zookeeper(host)
        self.options |= {
            "high-availability.type": "zookeeper",
            "high-availability.zookeeper.quorum": f"{host.name}:{ZOOKEEPER_PORT}",
            "high-availability.storageDir": self.directory / "ha",
        }


def start_zookeeper(host: Host) -> None:
    """Start a ZooKeeper server that listens on `ZOOKEEPER_PORT` of a host."""
    services = ROOT / "scripts" / "services"
    subprocess.run([services, "install", "zookeeper"], check=True)  # hosts cannot download
    environ = {
        "FLOW_SERVICES_DIR": str(host.directory / "services"),
        "FLOW_SERVICES_PORT": str(ZOOKEEPER_PORT),
        "ZOOKEEPER_HOST": host.address,
        "PATH": os.environ["PATH"],
    }
    host.run([services, "start", "zookeeper"], environ=environ)


class Job:
    """A submitted endless job."""

    def __init__(self, cluster: HostCluster, job_id: str, output: Output) -> None:
        self.cluster, self.id, self.output = cluster, job_id, output

    def get(self, path: str = "") -> Any:
        return self.cluster.get(f"/jobs/{self.id}{path}")

    def state(self) -> str:
        return str(self.get()["state"])

    def await_state(self, state: str) -> None:
        await_condition(lambda: self.state() == state, pause_s=0.1)

    def failures(self) -> list[str]:
        """Return the messages of the job's failures under the current JobManager, oldest first."""
        entries = self.get("/exceptions")["exceptionHistory"]["entries"]
        return [entry["stacktrace"] for entry in reversed(entries)]

    def await_failure(self) -> str:
        """Wait until the job has a failure, and return the message of the first."""
        await_condition(self.failures, pause_s=0.1)
        return self.failures()[0]

    def info(self) -> str:
        """Return the output of `flow info`."""
        return self.cluster.flow("info", self.id)

    def hosts(self, vertex: int = -1) -> list[Host]:
        """Return the host of each subtask of a vertex. The source is vertex 0."""
        vertex_id = self.get()["vertices"][vertex]["id"]
        by_name = {n: h for h in self.cluster.task_managers for n in (h.name, h.address)}
        subtasks = self.get(f"/vertices/{vertex_id}")["subtasks"]
        return [by_name[subtask["host"].partition(":")[0]] for subtask in subtasks]


def data_connections(producer: Host, consumer: Host) -> list[Connection]:
    """Return the producer's end of each connection that carries its records to the consumer."""
    # A consumer connects to the port of the producer's slot.
    listening = producer.run(["ss", "-Hltn"]).stdout.splitlines()
    ports = {int(line.split()[3].rpartition(":")[2]) for line in listening}
    return [end for end in producer.connections_to(consumer) if end.port in ports]
