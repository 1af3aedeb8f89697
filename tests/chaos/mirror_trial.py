"""Chaos run of a job that mirrors a database table into an Iceberg or Delta table."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import cached_property
from pathlib import Path
from typing import Final

import psutil
from database_server import DatabaseServer
from deadline import DEADLINE_S
from standalone import StandaloneCluster

from flowyarn.connectors.cdc.database import RESNAPSHOT_HINT
from tests.chaos.answers import EXAMPLES
from tests.chaos.faults import below
from tests.chaos.lake_readers import IcebergReader, Rows, iceberg_reader
from tests.chaos.mirror_source import PERMANENT_KEYS, SourceTable
from tests.chaos.mirror_tables import (
    HISTORY_COLUMNS,
    DeltaMirror,
    History,
    IcebergMirror,
    MirrorTable,
)
from tests.chaos.trial import Trial

#: Consecutive seeds cycle through these servers.
_SERVERS: Final = ("postgresql", "mariadb", "mysql")
#: The relative frequency of each event while a job runs.
_EVENTS: Final = {
    "slot": 5,
    "coordinators": 2,
    "TaskManager": 1.5,
    "JobManager": 1.5,
    "harmless DDL": 3,
    "compaction statement": 1,
}
#: The range of the pause before an event that does not wait for a checkpoint, in seconds.
_PAUSE_S: Final = (0.0, 1.0)
#: The range of the delay between a completed checkpoint and an event, in seconds. The sink commits
#: and compacts during this time.
_AFTER_CHECKPOINT_S: Final = (0.0, 0.3)
#: The range of the time after which a compaction statement is killed, in seconds.
_STATEMENT_S: Final = (0.7, 1.7)
#: The polling interval for the lake table, in seconds.
_POLL_S: Final = 0.25
#: The number of unchecked versions above which the writers pause during a check. On a slow
#: machine, the job commits faster than the reader checks, so the backlog would grow without limit.
_MAX_BACKLOG: Final = 20


class Environment:
    """The servers and the Java reader that consecutive runs share. Each starts on first use."""

    def __init__(self, stack: ExitStack) -> None:
        self._stack = stack
        self._servers: dict[str, DatabaseServer] = {}

    def server(self, kind: str) -> DatabaseServer:
        if kind not in self._servers:
            self._servers[kind] = self._stack.enter_context(DatabaseServer.running(kind))
        return self._servers[kind]

    @cached_property
    def reader(self) -> IcebergReader:
        return self._stack.enter_context(iceberg_reader())


class _TrialFailedError(Exception):
    """Ends a run. The arguments describe the problems."""


class MirrorTrial(Trial):
    """A run of consecutive jobs, each of which starts with a new snapshot of the source table.

    A job must survive kills and harmless DDL, and its lake table must then equal the database. A
    change that the log does not show must then stop the job with the hint to take a new snapshot.

    Args:
        seed: Determines the server, the table format, the columns and the faults.
        environment: The shared servers.
        planted: Whether to omit `--resnapshot`, which the checks must detect.
    """

    #: The number of jobs, and the number of events during each.
    jobs = 3
    events = 10
    intervals = ("200 ms", "500 ms")

    def __init__(
        self, seed: int, environment: Environment, planted: bool = False, **others: bool
    ) -> None:
        super().__init__(seed, **others)
        self._environment = environment
        self._planted = planted
        self._job = "mirror.sql"
        self._history = History(PERMANENT_KEYS)
        self._checked_versions = 0
        self._job_count = 0
        self._statement: subprocess.Popen[bytes] | None = None
        self.fault_kinds: Counter[str] = Counter()

    def _start_cluster(self, options: str) -> StandaloneCluster:
        return StandaloneCluster(1, 2, options)

    def _disturb(self, cluster: StandaloneCluster) -> list[str]:
        self._cluster = cluster
        self._declare_tables()
        with self._source.changing():
            try:
                for jobs_left in reversed(range(1 if self._calm else self.jobs)):
                    with self._running_job():
                        self._run_events()
                        self._compare()
                        if jobs_left:
                            self._interrupt_log()
            except _TrialFailedError as error:
                return list(error.args)
        return []

    # ---------------------------------------------------------------------------- the job

    def _declare_tables(self) -> None:
        kind = _SERVERS[self.seed % len(_SERVERS)]
        is_delta = (self.seed + self.seed // len(_SERVERS)) % 3 == 2
        partitioning = self._chance.choice(("", "PARTITIONED BY (`part`)"))
        self._source = SourceTable(self._environment.server(kind), self.seed, not is_delta)
        self._mirror: MirrorTable = (
            DeltaMirror(self.directory)
            if is_delta
            else IcebergMirror(self.directory, self._environment.reader)
        )
        types = ", ".join(item.source for item in self._source.columns.values())
        self._say(f"{kind} to {self._mirror.options['connector']} {partitioning}: {types}")
        columns, options = self._source.declared_columns, self._source.options
        if self._planted:  # disable the checks that reject a new snapshot without --resnapshot
            self._mirror.options["keep-existing-rows"] = "true"
            if "slot.name" in options:
                options["slot.if-exists"] = "replace"
        self._declaration = (
            f"CREATE TABLE mirror ({columns}) {partitioning} {_with(self._mirror.options)};\n"
        )
        (self.directory / self._job).write_text(
            f"SET 'table.dml-sync' = 'true';\n{self._declaration}"
            f"CREATE TABLE source ({columns}) {_with(options)};\n"
            "INSERT INTO mirror SELECT * FROM source;\n"
        )

    @contextmanager
    def _running_job(self) -> Iterator[None]:
        self._job_count += 1
        self._log = self.directory / f"client-{self._job_count}.log"
        self._job_checkpoints = self._checkpoints / str(self._job_count)
        arguments = ["run", "-p", str(self._chance.randint(1, 2))]
        arguments.append(f"-Dexecution.checkpointing.dir={self._job_checkpoints}")
        if self._job_count > 1 and not self._planted:
            arguments.append("--resnapshot")
        self._say(f"flow {' '.join(arguments)}")
        self._client = self._flow(self._log, *arguments, str(self.directory / self._job))
        try:
            self._await("the job's submission", lambda: "submitted" in self._log.read_text())
            yield
        finally:
            for process in filter(None, (self._client, self._statement)):
                process.kill()
                process.wait()

    def _flow(self, log: Path, *arguments: str) -> subprocess.Popen[bytes]:
        environ = {**os.environ, "FLOW_CONF_DIR": str(self._cluster.directory / "conf")}
        command = [sys.executable, "-m", "flowyarn.cli.main", *arguments]
        with log.open("wb") as file:
            return subprocess.Popen(command, env=environ, stdout=file, stderr=file)

    def _await(self, event: str, condition: Callable[[], object], pause_s: float = 0.01) -> None:
        """Wait for a condition, and fail if the job ends first."""
        deadline = time.monotonic() + DEADLINE_S
        while not condition():
            if self._client.poll() is not None:
                raise _TrialFailedError(f"the job ended before {event}:", *_tail(self._log))
            if time.monotonic() > deadline:
                raise _TrialFailedError(f"timed out waiting for {event}:", *_tail(self._log))
            time.sleep(pause_s)

    # ---------------------------------------------------------------------------- faults

    def _run_events(self) -> None:
        events = self._chance.choices(list(_EVENTS), list(_EVENTS.values()), k=self.events)
        for number, event in enumerate([] if self._calm else events):
            if number == self.events // 2:  # the other events hit a job that reads the log
                self._await("the end of the snapshot", self._is_copied, _POLL_S)
            if self._chance.random() < 0.4:
                self._await_checkpoint()
                time.sleep(self._chance.uniform(*_AFTER_CHECKPOINT_S))
            else:
                time.sleep(self._chance.uniform(*_PAUSE_S))
            if event == "harmless DDL":
                self._record(event, self._source.run_harmless_ddl())
            elif event == "compaction statement":
                self._compact()
            else:
                self._kill(event)
        self._finish_statement()

    def _await_checkpoint(self) -> None:
        def completed() -> set[Path]:
            with suppress(FileNotFoundError):  # an old checkpoint was removed during the listing
                return set(self._job_checkpoints.glob("*/chk-*/_metadata"))
            return set()

        earlier = completed()
        self._await("a checkpoint", lambda: completed() - earlier)

    def _kill(self, victim: str) -> None:
        cluster, position = self._cluster, self._chance.random()

        def kill() -> bool:
            is_worker = victim in ("slot", "TaskManager")
            manager = cluster.task_manager if is_worker else cluster.job_manager
            processes = below(manager, 0 if victim.endswith("Manager") else 2)
            with suppress(psutil.NoSuchProcess, IndexError):
                processes[int(position * len(processes))].send_signal(signal.SIGKILL)
                return True
            return False

        self._await(f"the start of a {victim} process", kill)
        is_resnapshot = self._job_count > 1 and not self._is_copied()
        self._record(f"kill -9 {victim}" + " during a re-snapshot" * is_resnapshot)
        if victim == "TaskManager":
            cluster.task_manager.wait()
            cluster.start_task_manager()
        if victim == "JobManager":
            cluster.job_manager.wait()
            cluster.start_job_manager()

    def _compact(self) -> None:
        """Start a compaction statement in another process, and sometimes kill it."""
        self._finish_statement()
        statements = f"{self._declaration}CALL sys.rewrite_data_files('mirror')"
        log = self.directory / "compaction.log"
        self._statement = self._flow(log, "sql", "-t", "local", "-e", statements)
        is_killed, delay_s = self._chance.random() < 0.5, self._chance.uniform(*_STATEMENT_S)
        try:
            if is_killed:
                self._statement.wait(delay_s)
        except subprocess.TimeoutExpired:
            self._statement.kill()
            self._statement.wait()
            self._statement = None
        self._record(f"{'concurrent' if self._statement else 'kill -9'} compaction statement")

    def _finish_statement(self) -> None:
        if self._statement is not None and self._statement.wait(DEADLINE_S) != 0:
            log = self.directory / "compaction.log"
            raise _TrialFailedError("the compaction statement failed:", *_tail(log))
        self._statement = None

    def _interrupt_log(self) -> None:
        """Make a change that the log does not show, and check that the job stops."""
        source = self._source
        changes = {
            "TRUNCATE": source.truncate,
            "table rewrite": source.rewrite,
            "table swap": source.swap,
            "lost slot or binlog": source.lose_log,
        }
        kind = self._chance.choice(list(changes))
        is_down = self._chance.random() < 0.3 or changes[kind] == source.lose_log
        if is_down:
            self._cluster.task_manager.kill()
            self._cluster.task_manager.wait()
            self._record("kill -9 TaskManager")
        with source.paused():
            changes[kind]()
        self._record(kind)
        if is_down:
            self._cluster.start_task_manager()
        self._await(f"the failure after the {kind}", lambda: self._client.poll() is not None)
        if RESNAPSHOT_HINT not in " ".join(self._log.read_text().split()):
            raise _TrialFailedError(f"no re-snapshot hint after the {kind}:", *_tail(self._log))
        with source.paused():
            source.start_generation()

    def _record(self, kind: str, detail: str = "") -> None:
        self.faults += 1
        self.fault_kinds[kind] += 1
        self._say(f"{kind}: {detail}" if detail else kind)

    # ---------------------------------------------------------------------------- checks

    def _check_history(self) -> None:
        """Check each version of the lake table that was committed since the last call."""
        for version in self._mirror.versions()[self._checked_versions :]:
            rows = self._mirror.read(version, HISTORY_COLUMNS)
            if problems := list(self._history.problems(rows, version.is_compaction)):
                raise _TrialFailedError(*[f"version {version.id}: {text}" for text in problems])
            self._checked_versions += 1

    def _is_copied(self) -> bool:
        """Return whether the lake table contains the current job's snapshot."""
        backlog = len(self._mirror.versions()) - self._checked_versions
        with self._source.paused() if backlog > _MAX_BACKLOG else nullcontext():
            self._check_history()
        return self._history.generation == self._source.generation

    def _compare(self) -> None:
        """Pause the writers, and wait until the lake table equals the database."""
        names = self._source.column_names
        differences, read_count = ["the table has no version"], 0

        def is_equal() -> bool:
            nonlocal differences, read_count
            self._check_history()
            versions = self._mirror.versions()
            if len(versions) > read_count:
                read_count, rows = len(versions), self._mirror.read(versions[-1], names)
                differences = list(row_differences(names, expected, rows))
            return not differences

        with self._source.paused():
            expected = self._source.rows()
            try:
                self._await("the mirror equaled the database", is_equal, _POLL_S)
            except _TrialFailedError as error:
                raise _TrialFailedError(*error.args, *differences[:EXAMPLES]) from None
        self._check_history()
        checked = self._mirror.versions()[: self._checked_versions]
        compactions = sum(version.is_compaction for version in checked)
        self._say(
            f"{len(expected)} rows are equal; {self._checked_versions} versions checked, "
            f"including {compactions} compactions"
        )


def row_differences(names: list[str], expected: Rows, actual: Rows) -> Iterator[str]:
    """Yield the differences between two tables whose first column is the key."""
    counts = Counter(row[0] for row in actual)
    counts.subtract(row[0] for row in expected)
    for problem, keys in (("missing", -counts), ("unexpected", +counts)):
        if keys:
            yield f"{keys.total()} {problem} keys, for example {sorted(keys)[:EXAMPLES]}"
    by_key = {row[0]: row for row in actual}
    for row in expected:
        for name, value, mirrored in zip(names, row, by_key.get(row[0], row), strict=True):
            if repr(value) != repr(mirrored):  # NaN is unequal to itself, and 1 equals True
                yield f"key {row[0]}: {name} is {mirrored!r:.100} instead of {value!r:.100}"


def _with(options: Mapping[str, str]) -> str:
    pairs = ", ".join(f"'{key}' = '{value}'" for key, value in options.items())
    return f"WITH ({pairs})"


def _tail(log: Path) -> list[str]:
    return log.read_text().splitlines()[-20:]
