"""The queries of `scripts/bench sql-flat`, compared with DuckDB, and the benchmark's verdicts.

q12 is omitted, because its windows fire only after up to 10 s of processing time.
"""

from __future__ import annotations

import os
import pickle
import subprocess
import sys
from pathlib import Path

import pytest

from benchmarks import ROOT
from benchmarks.options import Options
from benchmarks.results import Section, Series
from benchmarks.suites import nexmark_sql
from benchmarks.suites.nexmark_sql import reference, statements
from benchmarks.suites.nexmark_sql.events import Events
from flowyarn.common import Row
from flowyarn.datastream import SinkFunction, StreamExecutionEnvironment
from flowyarn.table import DataTypes, EnvironmentSettings, StreamTableEnvironment
from flowyarn.table.udf import udf

pytestmark = pytest.mark.slow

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


@pytest.mark.extended(except_for=["streaming-q0"])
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


def _run_benchmark(cache: Path, *options: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "benchmarks", "sql-flat", "--quick", "--systems=flowyarn", *options],
        cwd=ROOT,
        env={**os.environ, "XDG_CACHE_HOME": str(cache)},
        capture_output=True,
        text=True,
        check=False,
    )


@pytest.mark.extended
def test_benchmark_prints_its_measurements(tmp_path: Path) -> None:
    process = _run_benchmark(tmp_path, "--only=q10")

    assert process.returncode == 0, process.stdout + process.stderr
    assert "1 round per case, 1 of 1 results verified" in process.stdout


def test_query_file_is_split_and_its_variables_are_resolved(events: Events, tmp_path: Path) -> None:
    (tmp_path / "q2.sql").write_text(
        "-- A comment; with a semicolon.\n"
        "CREATE FUNCTION count_char AS 'org.example.Count';\n"
        "CREATE TABLE a (x INT) WITH ('path' = '${FLINK_HOME}/in');\n"
        "CREATE TABLE b (x INT) WITH ('path' = '${NEXMARK_DIR}/${SUBMIT_TIME}', 'p' = '$dt');\n"
        "INSERT INTO b\nSELECT x FROM a;"
    )

    assert statements.query_statements("q2", events, Path("/out"), tmp_path) == [
        f"CREATE TABLE a (x INT) WITH ('path' = '{events.directory}/in')",
        "CREATE TABLE b (x INT) WITH ('path' = '/out/run', 'p' = '$dt')",
        "INSERT INTO b\nSELECT x FROM a",
    ]
    assert statements.select("q2", tmp_path) == "SELECT x FROM a"


@pytest.mark.extended
def test_benchmark_runs_and_checks_the_files_of_a_query_directory(tmp_path: Path) -> None:
    for query in ("q0", "q1"):  # the text is correct only for q0
        (tmp_path / f"{query}.sql").write_text(
            "CREATE TABLE ignored (a BIGINT, b BIGINT, c BIGINT, d TIMESTAMP(3), e STRING)\n"
            "WITH ('connector' = 'blackhole');\n"
            "CREATE VIEW bids AS SELECT * FROM bid;\n"
            "INSERT INTO ignored SELECT auction, bidder, price, `dateTime`, extra FROM bids;"
        )

    process = _run_benchmark(tmp_path, f"--queries={tmp_path}", "--only", "q0", "q1")

    assert process.returncode == 1
    assert "q0 on flowyarn: done" in process.stdout
    assert "1 round per case, 1 of 2 results verified" in process.stdout
    assert "missing rows" in process.stdout.partition("FAILED: sql-flat, q1: wrong")[2]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("subdirectory", "query", "message"),
    [
        ("absent", "q0", "query directory {}/absent does not exist"),
        ("", "q1", "query file {}/q1.sql does not exist"),
        ("", "q0", "query file {}/q0.sql must end with an INSERT INTO statement"),
    ],
)
def test_benchmark_rejects_an_unusable_query_directory(
    subdirectory: str, query: str, message: str, tmp_path: Path
) -> None:
    (tmp_path / "q0.sql").write_text("SELECT 1;")

    process = _run_benchmark(tmp_path, f"--queries={tmp_path / subdirectory}", f"--only={query}")

    assert process.returncode == 2
    assert message.format(tmp_path) in process.stderr


def test_benchmark_grows_the_input_after_a_later_fast_round() -> None:
    benchmark = nexmark_sql._Benchmark(Options(rounds=3), nexmark_sql._VARIANTS["flat"], None)
    costs_us = iter([0.7, 0, 0.5, 0, *[0.3, 0] * 3])  # the second run of a round is tiny
    benchmark._cpu_s = lambda engine, query, count: next(costs_us) * count / 1e6
    series = Series("q0", "flowyarn", {"cpu": []}, 1_000_000)

    benchmark._measure(None, series)

    assert (series.records, series.values["cpu"]) == (5_000_000, pytest.approx([0.3] * 3, rel=0.01))


@pytest.mark.parametrize(
    ("q5_us", "other_us", "flink_us", "problem_count"),
    [(3.9, 1.0, 2.0, 0), (4.1, 1.0, 2.0, 1), (0.9, 0.1, 0.2, 0), (1.7, 1.7, 2.0, 1)],
)
def test_benchmark_lists_missed_targets(
    q5_us: float, other_us: float, flink_us: float, problem_count: int
) -> None:
    series = [
        Series(query, system, {"cpu": [us]})
        for query in statements.QUERIES
        for system, us in {
            "flowyarn": q5_us if query == "q5" else other_us,
            "Flink": flink_us,
        }.items()
    ]
    section = Section(series, "a" * 40, False, False, "2030-01-01", 60, {}, 0, [])

    assert len(list(nexmark_sql.missed_targets(section, "flat"))) == problem_count
