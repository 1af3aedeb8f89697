"""Execution of many queries in one job, because starting a job costs more than a query."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from pathlib import Path
from random import Random
from typing import Any
from unittest.mock import patch

from flowyarn.common import Configuration, RestartStrategies
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import MapFunction
from flowyarn.errors import FlowyarnError
from flowyarn.table import EnvironmentSettings, StreamTableEnvironment
from flowyarn.table.plan.relations import Relation
from flowyarn.table.runtime.stateful.function import BatchFunction, Signature
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.translation import local_aggregation
from flowyarn.table.translation.deferred_errors import DeferredErrors
from flowyarn_engine.operators.functions import calc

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
    """The settings with which queries run.

    Attributes:
        streaming: Whether to use streaming mode instead of batch mode.
        accepts: The name of the sinks' `SinkChangelogMode`. With UPSERTS or REPLACED, only the
            latest row of each key is compared.
        mini_batch: Whether several changes to a key may be combined.
        shared: Whether common subplans of the queries are computed only once.
        accident: The disruption of the job: `failure`, `savepoint`, or empty for none.
        proven: Whether to verify the traits of relations at run time. See `promises`.
        disabled_rules: The names of the optimizer rules to turn off.
        merges_small_batches: Whether `mini_batch` applies to batches of any size.
        vectorizes_small_batches: Whether projections and filters keep columnar batches of any size
            columnar. This affects only jobs with parallelism 1, which run in this process.
        phases: The `table.optimizer.agg-phase-strategy` of the job, and the one with which it
            resumes from a savepoint.
        distinct_buckets: The number of buckets of split DISTINCT aggregates, or 0 for no split.
        options: Additional table options, as pairs of a key and a value.
    """

    streaming: bool = True
    parallelism: int = 1
    accepts: str = "CHANGES"
    mini_batch: bool = True
    shared: bool = True
    accident: str = ""
    proven: bool = False
    disabled_rules: tuple[str, ...] = ()
    merges_small_batches: bool = False
    vectorizes_small_batches: bool = False
    options: tuple[tuple[str, str], ...] = ()
    phases: tuple[str, str] = ("AUTO", "AUTO")
    distinct_buckets: int = 0


def run(
    tables: Sequence[Table],
    views: Mapping[str, Piece],
    queries: Sequence[Query],
    setting: Setting,
    sinks: Sinks | None = None,
) -> list[Outcome]:
    """Run queries in one job and return their outcomes. If the job fails, bisect the queries.

    Args:
        tables: The source tables.
        views: The view definitions by name.
        queries: The queries, each of which is written to its own sink table.
        setting: The execution settings.
        sinks: Provides the sink tables. By default, they are written to files.
    """
    try:
        return run_together(tables, views, queries, setting, sinks)
    except Exception as error:  # an invalid query or a flowyarn bug can raise anything
        if len(queries) == 1:
            return [Outcome(failed=f"{type(error).__name__}: {error}")]
        half = len(queries) // 2
        parts = queries[:half], queries[half:]
        return [outcome for part in parts for outcome in run(tables, views, part, setting, sinks)]


def run_together(
    tables: Sequence[Table],
    views: Mapping[str, Piece],
    queries: Sequence[Query],
    setting: Setting,
    sinks: Sinks | None = None,
) -> list[Outcome]:
    """Like `run`, but raise if the job fails instead of isolating the failing query."""
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
        written = sinks or Lines(Path(directory, "out"), setting.accepts)
        job = _Job(tables, views, queries, setting, written, Path(directory))
        vectorizing = patch.object(calc, "COLUMN_ROWS_MIN", 1)
        with vectorizing if setting.vectorizes_small_batches else nullcontext():
            job.run()
        return [
            outcome or written.outcome(number, query)
            for number, (query, outcome) in enumerate(zip(queries, job.refused, strict=True))
        ]


@contextmanager
def planning_session(
    tables: Sequence[Table], views: Mapping[str, Piece], setting: Setting
) -> Iterator[StreamTableEnvironment]:
    """Provide a table environment in which queries are planned as in `run`."""
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
        sinks = Lines(Path(directory, "out"), setting.accepts)
        job = _Job(tables, views, (), setting, sinks, Path(directory))
        yield job.session(StreamExecutionEnvironment.get_execution_environment())


@contextmanager
def _merging_small_batches() -> Iterator[None]:
    """Make the functions that are created in a `with` block emit net changes for every batch.

    Their local phases then combine groups of any size.
    """
    initialize = BatchFunction.__init__

    def merging(self: Any, signature: Signature) -> None:
        initialize(self, signature)
        if signature.merges_changes:
            # Unlike a patched constant, an attribute is shipped to tasks in other processes.
            self.merges_changes = _always

    with (
        patch.object(BatchFunction, "__init__", merging),
        patch.object(local_aggregation, "NET_CHANGES_ROWS_MIN", 2),
    ):
        yield


def _always(rows: Changelog) -> bool:
    return True


@contextmanager
def _checking_deferred_errors() -> Iterator[None]:
    """Check the invariants of `DeferredErrors` for each query that a `with` block plans."""
    rewritten = DeferredErrors.rewritten

    def checked(self: DeferredErrors, query: Relation) -> Relation:
        plan = rewritten(self, query)
        self.check_invariants()
        return plan

    with patch.object(DeferredErrors, "rewritten", checked):
        yield


class _Job:
    """A job of several queries that may be stopped with a savepoint and resumed.

    Attributes:
        refused: The outcome of each query that could not be planned, and `None` for the others.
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
        """Run the job to completion."""
        savepoint: str | None = None
        if self._setting.accident == "savepoint":
            client = self._program(0, None).execute_async()
            savepoint = stopped(client, self._directory, Random(len(self._queries)))
            if savepoint is None:
                client.get_job_execution_result().result()
                return
            # Resume with a different parallelism.
            parallelism = self._setting.parallelism % 3 + 1
            phases = self._setting.phases[::-1]
            self._setting = replace(self._setting, parallelism=parallelism, phases=phases)
        env = self._program(1, savepoint)
        if not all(self.refused):
            env.execute()

    def _program(self, part: int, savepoint: str | None) -> StreamExecutionEnvironment:
        """Build the job. `part` is 0 for the run before the savepoint and 1 for the final run."""
        setting, options = self._setting, Configuration()
        if savepoint is not None:
            options.set_string("execution.state-recovery.path", savepoint)
        env = StreamExecutionEnvironment.get_execution_environment(options)
        env.set_parallelism(setting.parallelism)
        if setting.accident:
            env.enable_checkpointing(200)
            env.set_restart_strategy(RestartStrategies.fixed_delay_restart(3, 1))
        session = self.session(env)
        # The trait checks require rows to be ahead of the watermark.
        has_late_rows = any(
            part.text.startswith("late_") for query in self._queries for part in query.sql.all()
        )
        is_proven = setting.proven and not has_late_rows
        with (
            proven(self._directory / "proofs") if is_proven else nullcontext(),
            _merging_small_batches() if setting.merges_small_batches else nullcontext(),
            _checking_deferred_errors(),
        ):
            self._insert(session)
        self._sinks.complete(part)
        return env

    def _slowly(self, count: int) -> MapFunction | None:
        """Return a throttling function for a source of `count` records if the job is disrupted."""
        if not self._setting.accident:
            return None
        fails_at = count // 2 if self._setting.accident == "failure" else 0
        return Slowly(count, self._directory, fails_at, dies=self._setting.parallelism > 1)

    def session(self, env: StreamExecutionEnvironment) -> StreamTableEnvironment:
        """Return a table environment with the job's settings, tables and views."""
        mode = EnvironmentSettings.in_streaming_mode
        if not self._setting.streaming:
            mode = EnvironmentSettings.in_batch_mode
        session = StreamTableEnvironment.create(env, mode())
        config = session.get_config()
        config.set("table.exec.mini-batch.enabled", str(self._setting.mini_batch).lower())
        config.set("table.optimizer.agg-phase-strategy", self._setting.phases[0])
        if buckets := self._setting.distinct_buckets:
            config.set("table.optimizer.distinct-agg.split.enabled", "true")
            config.set("table.optimizer.distinct-agg.split.bucket-num", str(buckets))
        for key, value in self._setting.options:
            config.set(key, value)
        # Keys may be NULL in intermediate results. Only the final result is compared.
        config.set("table.exec.sink.not-null-enforcer", "DROP")
        if rules := self._setting.disabled_rules:
            config.set("flowyarn.table.optimizer.disabled-rules", ";".join(rules))
        functions.declare(session)
        for table in self._tables:
            table.declare(env, session, self._directory, self._slowly)
        for name, query in self._views.items():
            session.execute_sql(f"CREATE VIEW {name} AS SELECT * FROM {query.sql()}")
        return session

    def _insert(self, session: StreamTableEnvironment) -> None:
        """Insert the result of each accepted query into its sink table."""
        if self._setting.shared:  # as if the queries were in one statement set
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
            except Exception as error:  # a bug in flowyarn
                message = f"{type(error).__name__} during planning: {error}"
                self.refused[number] = Outcome(failed=message)
