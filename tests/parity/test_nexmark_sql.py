"""The queries of `scripts/bench nexmark-sql`, compared with DuckDB, and the benchmark's verdicts.

q12 is omitted, because its windows fire only after up to 10 s of processing time.
"""

from __future__ import annotations

import importlib
import os
import pickle
import subprocess
import sys
from argparse import Namespace
from pathlib import Path

import pytest

from benchmarks.nexmark_sql import reference, statements
from benchmarks.nexmark_sql.events import Events
from benchmarks.nexmark_sql.report import Report, Result
from flowyarn.common import Row
from flowyarn.datastream import SinkFunction, StreamExecutionEnvironment
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.slow

_BENCHMARKS = Path(__file__).parents[2] / "benchmarks"
_MODES = {
    "streaming": EnvironmentSettings.in_streaming_mode,
    "batch": EnvironmentSettings.in_batch_mode,
}
_QUERIES = [query for query in statements.QUERIES if query != "q12"]


class _Recorder(SinkFunction):
    """Pickles the changelog to a file. Unlike `collect()`, this starts no process."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._changes: list[reference.Change] = []

    def invoke(self, value: Row, context: SinkFunction.Context) -> None:
        self._changes.append((str(value.get_row_kind()), tuple(value)))

    def close(self) -> None:
        self._path.write_bytes(pickle.dumps(self._changes))


@pytest.fixture(scope="module")
def events(tmp_path_factory: pytest.TempPathFactory) -> Events:
    events = Events(3000, rate=30, root=tmp_path_factory.mktemp("nexmark"))
    events.generate()
    return events


@pytest.mark.parametrize("query", _QUERIES)
@pytest.mark.parametrize("mode", _MODES)
def test_query_results_match_duckdb(mode: str, query: str, events: Events, tmp_path: Path) -> None:
    # Ties in q18 and q19 are resolved by the order of arrival.
    env = StreamExecutionEnvironment.create_local_environment(1)
    tables = StreamTableEnvironment.create(env, _MODES[mode]())
    count_char = udf(lambda text, letter: text.count(letter), result_type=DataTypes.BIGINT())
    tables.create_temporary_function("count_char", count_char)
    *definitions, _ = statements.query_statements(query, events, tmp_path)
    for statement in [*statements.source_statements(events), *definitions]:
        tables.execute_sql(statement)

    changelog = tables.to_changelog_stream(tables.sql_query(statements.select(query)))
    changelog.add_sink(_Recorder(tmp_path / "changes"))
    env.execute()

    changes = pickle.loads((tmp_path / "changes").read_bytes())
    assert reference.difference(query, events, changes) is None
    assert reference.difference(query, events, changes[:-1]) is not None


def test_benchmark_saves_its_measurements(tmp_path: Path) -> None:
    saved = tmp_path / "results.json"
    options = ["--on=flowyarn", "--queries=q10", "--events=1000", "--check-events=1000"]

    subprocess.run(
        [sys.executable, "-m", "nexmark_sql", *options, "--rounds=1", f"--save={saved}"],
        cwd=_BENCHMARKS,
        env={**os.environ, "XDG_CACHE_HOME": str(tmp_path)},
        check=True,
    )

    result = Report.load([saved]).results["flowyarn"]["q10"]
    assert (result.is_checked, len(result.rounds_us)) == (True, 1)


def test_benchmark_grows_the_input_after_a_later_fast_round(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.syspath_prepend(_BENCHMARKS)
    main = importlib.import_module("benchmarks.nexmark_sql.__main__")
    benchmark = main._Benchmark(Namespace(variant="flat", events=None, rounds=3), None)
    costs_us = iter([0.7, 0, 0.5, 0, *[0.3, 0] * 3])  # the second run of a round is tiny
    benchmark._cost = lambda engine, query, count: (next(costs_us) * count / 1e6, 0)
    result = Result(1_000_000)

    benchmark._measure(None, "q0", 0, result)

    assert (result.events, result.rounds_us) == (5_000_000, pytest.approx([0.3] * 3, rel=0.01))


@pytest.mark.parametrize(
    ("q5_us", "other_us", "flink_us", "problem_count"),
    [(3.9, 1.0, 2.0, 0), (4.1, 1.0, 2.0, 1), (0.9, 0.1, 0.2, 0), (1.7, 1.7, 2.0, 1)],
)
def test_report_lists_missed_targets(
    q5_us: float, other_us: float, flink_us: float, problem_count: int
) -> None:
    def results(us: float) -> dict[str, Result]:
        return {query: Result(rounds_us=[us]) for query in statements.QUERIES}

    flowyarn = results(other_us) | {"q5": Result(rounds_us=[q5_us])}
    report = Report("flat", {"flowyarn": flowyarn, "flink": results(flink_us)})

    assert len(report.problems()) == problem_count
