"""Runners that start the jobs on flowyarn, Flink, PyFlink and Bytewax."""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
import tempfile
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import IO

import psutil
from ports import free_port

from benchmarks import measure, systems
from benchmarks.results import BenchmarkError

JOBS = Path(__file__).with_name("jobs")
PARALLELISM = 2
_STOP_TIMEOUT_S = 60
#: MiniCluster listens on all interfaces by default.
_FLINK_OPTIONS = {"pipeline.object-reuse": "true"} | dict.fromkeys(
    ("rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host"), "127.0.0.1"
)


@dataclass(frozen=True)
class Request:
    """One run of a job. The programs in jobs/ and Production.java receive it as JSON.

    Attributes:
        statements: The SQL statements. Without any, the job is that of spending.py.
        input: The topic to read.
        output: The topic to write.
        is_exactly_once: Whether to write in transactions, with `output` as the ID prefix.
        consumer: The properties of the Kafka consumer.
        producer: The properties of the Kafka producer.
        checkpoints: An empty directory.
        configuration: Flink options.
    """

    statements: Sequence[str]
    servers: str
    input: str
    output: str
    is_bounded: bool
    is_exactly_once: bool
    consumer: Mapping[str, str]
    producer: Mapping[str, str]
    checkpoints: str
    checkpoint_interval_s: int
    configuration: Mapping[str, str]


class Contender(ABC):
    """A system that runs the jobs of this suite, one at a time."""

    @abstractmethod
    def run_bounded(self, request: Request) -> float:
        """Run a job to its end, and return its CPU seconds."""

    @abstractmethod
    def run_unbounded(self, request: Request) -> AbstractContextManager[int]:
        """Return a context manager that runs a job and yields its root process ID."""

    def has_checkpoint(self, request: Request) -> bool:
        return any(Path(request.checkpoints).glob("*/chk-*/_metadata"))

    def close(self) -> None:  # noqa: B027
        """End the processes that outlive a job."""


def _failure(log: IO[str]) -> BenchmarkError:
    log.seek(0)
    return BenchmarkError(log.read()[-3000:])


def stop(process: subprocess.Popen[str]) -> None:
    """End a process and its descendants."""
    tree = []
    with suppress(psutil.NoSuchProcess):
        tree = psutil.Process(process.pid).children(recursive=True)
    process.terminate()
    with suppress(subprocess.TimeoutExpired):
        process.wait(_STOP_TIMEOUT_S)
    process.kill()
    for descendant in tree:
        with suppress(psutil.NoSuchProcess):
            descendant.kill()
    process.wait()


class _Program(Contender):
    """A system that starts new processes for each job."""

    @abstractmethod
    def command(self, request: Request) -> list[str]: ...

    def run_bounded(self, request: Request) -> float:
        return measure.run(self.command(request)).cpu_s

    @contextmanager
    def run_unbounded(self, request: Request) -> Iterator[int]:
        with tempfile.TemporaryFile("w+") as log:
            process = subprocess.Popen(self.command(request), stdout=log, stderr=log, text=True)
            try:
                yield process.pid
            finally:
                has_failed = process.poll() is not None
                stop(process)
                if has_failed:
                    raise _failure(log)


class Flowyarn(_Program):
    """flowyarn's command line, with its default settings.

    Args:
        program: The file in jobs/ that runs a request without SQL statements.
    """

    def __init__(self, program: str = "spending.py") -> None:
        self._program = JOBS / program

    def command(self, request: Request) -> list[str]:
        flow = str(Path(sys.executable).with_name("flow"))
        if not request.statements:
            return [flow, "run", str(self._program), json.dumps(asdict(request))]
        options = {**request.configuration, "table.dml-sync": "true"}
        definitions = [f"-D{key}={value}" for key, value in options.items()]
        return [flow, "sql", *definitions, "--execute", ";".join(request.statements)]


class Bytewax(_Program):
    """A Bytewax cluster with a recovery store."""

    def command(self, request: Request) -> list[str]:
        addresses = [f"127.0.0.1:{free_port()}" for _ in range(PARALLELISM)]
        program = str(JOBS / "spending_bytewax.py")
        return [systems.BYTEWAX_PYTHON, program, json.dumps(asdict(request)), *addresses]

    def has_checkpoint(self, request: Request) -> bool:
        uri = f"file:{request.checkpoints}/part-0.sqlite3?mode=ro"
        with suppress(sqlite3.OperationalError), closing(sqlite3.connect(uri, uri=True)) as store:
            return bool(store.execute("SELECT 1 FROM snaps").fetchall())
        return False


class Jvm(Contender):
    """A system that runs all jobs in one JVM, so that later runs use compiled code.

    Args:
        command: A program with the protocol of Production.java.
        options: Flink options to add to each request.
    """

    def __init__(
        self, command: Sequence[str], environ: Mapping[str, str], options: Mapping[str, str]
    ) -> None:
        self._options = _FLINK_OPTIONS | dict(options)
        self._log = tempfile.TemporaryFile("w+")  # noqa: SIM115
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._log,
            env={**os.environ, **environ},
            text=True,
        )

    def run_bounded(self, request: Request) -> float:
        before_s = measure.cpu_s(self._process.pid)
        self._send(request)
        return measure.cpu_s(self._process.pid) - before_s

    @contextmanager
    def run_unbounded(self, request: Request) -> Iterator[int]:
        self._send(request)
        try:
            yield self._process.pid
        finally:
            self._send(None)

    def close(self) -> None:
        stop(self._process)
        self._log.close()

    def _send(self, request: Request | None) -> None:
        assert self._process.stdin and self._process.stdout
        document = None
        if request:
            document = asdict(request)
            document["configuration"] |= self._options
        with suppress(BrokenPipeError):
            print(json.dumps(document), file=self._process.stdin, flush=True)
        if not (reply := self._process.stdout.readline()):
            raise _failure(self._log)
        if error := json.loads(reply).get("error"):
            raise BenchmarkError(f"{error}\n{_failure(self._log)}")


def flink(options: Mapping[str, str]) -> Contender:
    """Start a JVM that runs DataStream and SQL jobs on Flink."""
    return Jvm(systems.flink_command("Production"), systems.FLINK_ENVIRON, options)


def pyflink() -> Contender:
    """Start PyFlink in thread mode, which is faster than its default process mode."""
    command = [systems.PYFLINK_PYTHON, str(JOBS / "spending_pyflink.py")]
    environ = systems.FLINK_ENVIRON | systems.pyflink_environ()
    return Jvm(command, environ, {"python.execution-mode": "thread"})
