"""A standalone cluster of real processes."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import time
from collections.abc import Callable

import psutil
from deadline import DEADLINE_S
from ports import free_port
from run_directory import scratch_directory

from flowyarn.datastream import StreamExecutionEnvironment

LOG_LINES = 200


class StandaloneCluster:
    """A JobManager and its TaskManagers. `task_manager` is the most recently started one.

    Args:
        task_managers: The number of TaskManagers.
        slots: The number of slots per TaskManager.
        options: Additional lines for the configuration file.
        prepare: Called in each child process before it executes the JobManager or TaskManager.
    """

    def __init__(
        self,
        task_managers: int,
        slots: int,
        options: str = "",
        prepare: Callable[[], None] | None = None,
    ) -> None:
        self._prepare = prepare
        self.slot_count = task_managers * slots
        self.directory = scratch_directory()
        (self.directory / "conf").mkdir(parents=True)
        self.rest_port = free_port()
        (self.directory / "conf" / "flow-conf.yaml").write_text(
            f"jobmanager.rpc.port: {free_port()}\n"
            f"rest.port: {self.rest_port}\n"
            f"taskmanager.numberOfTaskSlots: {slots}\n"
            f"security.internal.secret-file: {self.directory}/secret\n{options}\n"
        )
        #: The options that a client needs to connect to the cluster.
        self.client_options = {"rest.address": "localhost", "rest.port": str(self.rest_port)}
        self.processes: list[subprocess.Popen[bytes]] = []
        try:
            self.start_job_manager()
            for _ in range(task_managers):
                self.start_task_manager()
        except BaseException:
            self.stop()
            raise

    def start_job_manager(self, *arguments: str) -> None:
        self.job_manager = self._start("job_manager", *arguments)

    def start_task_manager(self) -> None:
        self.task_manager = self._start("task_manager")

    def _start(self, module: str, *arguments: str) -> subprocess.Popen[bytes]:
        ready = self.directory / f"{module}.ready"
        ready.unlink(missing_ok=True)
        environ = {**os.environ, "FLOW_READY_FILE": str(ready), "TMPDIR": str(self.directory)}
        command = [sys.executable, "-m", f"flowyarn_engine.entrypoint.{module}"]
        command += ["--configDir", str(self.directory / "conf"), *arguments]
        with (self.directory / f"{module}.out").open("ab") as out:
            process = subprocess.Popen(
                command, stdout=out, stderr=out, env=environ, preexec_fn=self._prepare
            )
        self.processes.append(process)
        deadline = time.monotonic() + DEADLINE_S
        while not ready.exists():
            assert process.poll() is None, self.output(module)
            assert time.monotonic() < deadline, self.output(module)
            time.sleep(0.005)
        return process

    def task_managers(self) -> list[subprocess.Popen[bytes]]:
        """Return the TaskManager processes that are still running."""
        others = [process for process in self.processes if process is not self.job_manager]
        return [other for other in others if other.poll() is None]

    def output(self, module: str = "task_manager") -> str:
        return (self.directory / f"{module}.out").read_text()

    def environment(self, parallelism: int = 2) -> StreamExecutionEnvironment:
        env = StreamExecutionEnvironment.create_remote_environment("localhost", self.rest_port)
        env.set_parallelism(parallelism)
        return env

    def family(self) -> list[psutil.Process]:
        """Return the descendants of the most recently started TaskManager: its zygote and slots."""
        return psutil.Process(self.task_manager.pid).children(recursive=True)

    def stop(self) -> None:
        for process in reversed(self.processes):
            process.terminate()
        late = []
        for process in self.processes:
            try:
                process.wait(DEADLINE_S)
            except subprocess.TimeoutExpired:
                process.kill()
                late.append(process.args)
        for log in sorted(self.directory.glob("*.out")):  # pytest shows this output after a failure
            print(f"--- {log.name} ---", *log.read_text().splitlines()[-LOG_LINES:], sep="\n")
        shutil.rmtree(self.directory)
        assert not late, f"processes did not exit after SIGTERM: {late}"
