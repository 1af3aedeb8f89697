"""Runs many queries in one job: starting a job costs more than a query."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random

from flowyarn.common import Configuration, RestartStrategies
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import MapFunction
from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment

from . import functions
from .accidents import Slowly, stopped
from .of_table_api import table_of
from .pieces import Piece
from .promises import proven
from .results import Outcome
from .sinks import Lines, Query, Sinks
from .tables import Table


@dataclass(frozen=True)
class Setting:
    """How queries are run.

    Attributes:
        streaming: in streaming mode; else in batch mode.
        accepts: the name of what their tables take, see `Accepts`: of those that take UPSERTS or
            REPLACED only the latest row of each key counts.
        mini_batch: several changes of a key may be told as one.
        shared: what queries have in common is computed once.
        accident: `failure` or `savepoint`: what happens meanwhile; or nothing.
        proven: steps between look whether relations keep their promises, see `promises`.
    """

    streaming: bool = True
    parallelism: int = 1
    accepts: str = "CHANGES"
    mini_batch: bool = True
    shared: bool = True
    accident: str = ""
    proven: bool = False


def run(
    tables: Sequence[Table],
    views: Mapping[str, Piece],
    queries: Sequence[Query],
    setting: Setting,
    sinks: Sinks | None = None,
) -> list[Outcome]:
    """What becomes of queries: of all in one job, or in parts of it if that fails.

    Args:
        tables, views: what they ask.
        queries: all are written to tables of their own.
        setting: how they run.
        sinks: has these tables; usually they are files.
    """
    try:
        return run_together(tables, views, queries, setting, sinks)
    except Exception as error:  # whatever a wrong query or a fault of ours leads to
        if len(queries) == 1:
            return [Outcome(failed=f"{type(error).__name__}: {error}")]
        half = len(queries) // 2
        parts = queries[:half], queries[half:]
        return [one for part in parts for one in run(tables, views, part, setting, sinks)]


def run_together(
    tables: Sequence[Table],
    views: Mapping[str, Piece],
    queries: Sequence[Query],
    setting: Setting,
    sinks: Sinks | None = None,
) -> list[Outcome]:
    """See `run`; if one query fails, all do."""
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
        written = sinks or Lines(Path(directory, "out"), setting.accepts)
        job = _Job(tables, views, queries, setting, written, Path(directory))
        job.run()
        return [
            outcome or written.outcome(number, query)
            for number, (query, outcome) in enumerate(zip(queries, job.refused, strict=True))
        ]


class _Job:
    """Queries as one job, which may be stopped and go on.

    Attributes:
        refused: what became of queries that are not carried out.
    """

    def __init__(
        self,
        tables: Sequence[Table],
        views: Mapping[str, Piece],
        queries: Sequence[Query],
        setting: Setting,
        sinks: Sinks,
        directory: Path,
    ) -> None:
        self._tables = tables
        self._views = views
        self._queries = queries
        self._setting = setting
        self._sinks = sinks
        self._directory = directory
        self.refused: list[Outcome | None] = [None] * len(queries)

    def run(self) -> None:
        """Run it to its end."""
        savepoint: str | None = None
        if self._setting.accident == "savepoint":
            client = self._program(0, None).execute_async()
            savepoint = stopped(client, self._directory, Random(len(self._queries)))
            if savepoint is None:
                client.get_job_execution_result().result()
                return
            # It goes on in another parallelism.
            parallelism = self._setting.parallelism % 3 + 1
            self._setting = replace(self._setting, parallelism=parallelism)
        env = self._program(1, savepoint)
        if not all(self.refused):
            env.execute()

    def _program(self, part: int, savepoint: str | None) -> StreamExecutionEnvironment:
        """The job up to its savepoint, which is part 0, or from there on."""
        setting, options = self._setting, Configuration()
        if savepoint is not None:
            options.set_string("execution.state-recovery.path", savepoint)
        env = StreamExecutionEnvironment.get_execution_environment(options)
        env.set_parallelism(setting.parallelism)
        if setting.accident:
            env.enable_checkpointing(200)
            env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 1))
        session = self._session(env)
        for table in self._tables:
            table.declare(env, session, self._directory, self._slowly)
        for name, query in self._views.items():
            session.execute_sql(f"CREATE VIEW {name} AS SELECT * FROM {query.sql()}")
        with proven(self._directory / "proofs") if setting.proven else nullcontext():
            self._insert(session)
        self._sinks.complete(part)
        return env

    def _slowly(self, count: int) -> MapFunction | None:
        """What records of a source go through, of which there are so many."""
        if not self._setting.accident:
            return None
        fails_at = count // 2 if self._setting.accident == "failure" else 0
        return Slowly(count, self._directory, fails_at, dies=self._setting.parallelism > 1)

    def _session(self, env: StreamExecutionEnvironment) -> StreamTableEnvironment:
        mode = EnvironmentSettings.in_streaming_mode
        if not self._setting.streaming:
            mode = EnvironmentSettings.in_batch_mode
        session = StreamTableEnvironment.create(env, mode())
        config = session.get_config()
        config.set("table.exec.mini-batch.enabled", str(self._setting.mini_batch).lower())
        # Keys may be NULL meanwhile: what counts is the end.
        config.set("table.exec.sink.not-null-enforcer", "DROP")
        functions.declare(session)
        return session

    def _insert(self, session: StreamTableEnvironment) -> None:
        """Write each query that is not refused to its table."""
        if self._setting.shared:  # as if all were of one statement set
            translation = session._session.translation()
            session._session.translation = lambda: translation  # type: ignore[method-assign]
        for number, query in enumerate(self._queries):
            if self.refused[number]:
                continue
            try:
                table = table_of(session, query.sql)
                sink = self._sinks.table(number, table.get_schema(), query.key)
                session.create_temporary_table(f"sink{number}", sink)
                insert = session.create_statement_set().add_insert(f"sink{number}", table)
                insert.attach_as_datastream()
            except FlowyarnError as error:
                self.refused[number] = Outcome(refused=str(error))
            except Exception as error:  # a fault of ours
                told = f"{type(error).__name__} while it is planned: {error}"
                self.refused[number] = Outcome(failed=told)
