"""The cost of running models in a job, compared with direct calls of their libraries.

    forest     A random forest of scikit-learn, with 1,000 rows per call.
    embedding  all-MiniLM-L6-v2 on ONNX Runtime, with 32 rows per call.
    steady     The forest between two Kafka topics, at 1,000 rows per second and parallelism 2.
    async      An async function that waits 20 ms, at the default concurrency of 10.
    kill       Each API at parallelism 2, with SIGKILL for a slot after the first commit.

The other jobs read CSV and write JSON at parallelism 1. Their CPU time includes that work and all
processes, except for a JIT compiler. It is measured from the call that completes the first fifth of
the rows to the last call, which excludes startup. Every output is compared with the direct calls.
"""

from __future__ import annotations

import json
import os
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
from confluent_kafka import Producer
from processes import await_condition

from benchmarks import ROOT, measure, systems
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, LIBRARY, PYFLINK, WRONG, BenchmarkError, Section, Series
from benchmarks.suites.production.contenders import stop

_JOBS = Path(__file__).with_name("jobs")
_PYTHON = str(systems.PEERS / ".venv-models" / "bin" / "python")
_FLOW = str(ROOT / ".venv" / "bin" / "flow")
_TITLES = {"forest": "Random forest", "embedding": "Text embedding"}
_APIS = ("pandas", "arrow", "map_batches", "ML_PREDICT")
_RATE, _WARM_UP_S, _ROUND_S = 1_000, 5, 10
_WORDS = "the parcel arrived late but support was quick and I would order this lamp again"

#: Microseconds per row, their ratio to the library's, and milliseconds.
_CPU, _RATIO, _P99 = "cpu", "ratio", "p99"
_CALLS, _ROWS = "calls per second", "rows per second"
_MAXIMUMS, _MIN_ROWS_PER_S = {_RATIO: 1.5, _CALLS: 25, _P99: 300}, 400


@dataclass(frozen=True)
class _Request:
    """One run of jobs/predict.py. `kafka` has the brokers, the input topic and the output topic."""

    model: str
    input: str
    rows: int
    batch_size: int
    api: str = LIBRARY
    kills: bool = False
    kafka: Sequence[str] = ()


def run(options: Options) -> Iterator[Series]:
    """Measure the selected cases."""
    cases = options.cases(["forest", "embedding", "steady", "async", "kill"])
    peers = [system.lower() for system in options.included(PYFLINK)]
    subprocess.run([systems.PEERS / "install", *peers, "models"], check=True)
    scale = 10 if options.quick else 1
    with tempfile.TemporaryDirectory() as inputs:

        def request(model: str, rows: int, batch_size: int = 1_000) -> _Request:
            path = Path(inputs, f"{model}-{rows}.csv")
            path.write_text("".join(f"{n},{line}\n" for n, line in enumerate(_lines(model, rows))))
            return _Request(model, str(path), rows, batch_size)

        if "forest" in cases:
            yield from _backlog(request("forest", 200_000 // scale), _APIS, options)
        if "embedding" in cases:
            apis = "pandas", "ML_PREDICT"
            yield from _backlog(request("embedding", 960 // scale, 32), apis, options)
        if not options.includes(FLOWYARN):
            return
        if "steady" in cases:
            yield _steady(request("forest", _RATE * (_WARM_UP_S + options.rounds * _ROUND_S)))
        if "async" in cases:
            yield _async(request("service", 2_000 // scale), options.rounds)
        if "kill" in cases:
            yield from _killed(request("forest", 20_000), _APIS)
            yield from _killed(request("service", 1_000), ["async"])


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each figure of flowyarn that is beyond its limit."""
    for series in (series for series in section.series if series.system == FLOWYARN):
        for metric, maximum in _MAXIMUMS.items():
            if (value := series.median(metric) or 0) > maximum:
                yield f"{series.case}: {metric} is {value:.3g} (max {maximum})"
        if (value := series.median(_ROWS) or _MIN_ROWS_PER_S) < _MIN_ROWS_PER_S:
            yield f"{series.case}: {value:.0f} {_ROWS} (min {_MIN_ROWS_PER_S})"


def _lines(model: str, rows: int) -> list[str]:
    rng = np.random.default_rng(1)
    if model == "embedding":
        return [" ".join(rng.choice(_WORDS.split(), rng.integers(5, 25))) for _ in range(rows)]
    return [",".join(map(str, row)) for row in rng.random((rows, 8)).round(4).tolist()]


@contextmanager
def _job(request: _Request, system: str) -> Iterator[tuple[Path, list[str], dict[str, str]]]:
    """Yield the directory, the command and the additional environment variables of a run."""
    with tempfile.TemporaryDirectory() as directory:
        hosts = ("rest.bind-address", "jobmanager.bind-host", "taskmanager.bind-host")
        configuration = dict.fromkeys(hosts if system == PYFLINK else (), "127.0.0.1") | {
            "parallelism.default": "2" if request.kills or request.kafka else "1",
            "python.fn-execution.arrow.batch.size": str(request.batch_size),
            "execution.checkpointing.interval": "200 ms" if request.kills else "5 s",
            "execution.checkpointing.dir": f"file://{directory}/checkpoints",
            "restart-strategy.type": "fixed-delay" if request.kills else "none",
        }
        environ = {"OMP_NUM_THREADS": "1"}
        command = [_PYTHON] if system == LIBRARY else [_PYTHON, _FLOW, "run"]
        if system == PYFLINK:
            command = [systems.PYFLINK_PYTHON]
            environ |= systems.FLINK_ENVIRON | systems.pyflink_environ()
            configuration["pipeline.object-reuse"] = "true"
            configuration["python.fn-execution.bundle.size"] = "100000"
        environ["PYTHONPATH"] = f"{_JOBS}:{ROOT}"
        document = asdict(request) | {"configuration": configuration}
        Path(directory, "request.json").write_text(json.dumps(document))
        yield Path(directory), [*command, str(_JOBS / "predict.py"), directory], environ


def _calls(directory: Path) -> list[Any]:
    """Return the time, the subtask's rows so far and the job's CPU time (or None) of each call."""
    logs = [path.read_text() for path in directory.glob("calls-*")]
    return [json.loads(line) for log in logs for line in log.splitlines()]


def _bounded(request: _Request, system: str) -> tuple[Any, float, float]:
    """Run a job, and return its predictions, its CPU microseconds per row and its row rate."""
    with _job(request, system) as (directory, command, environ):
        measure.run(command, **environ)
        if system == LIBRARY:
            results = np.load(directory / "results.npy")
        else:
            parts = [path.read_bytes() for path in directory.glob("output/part-*")]
            results = _predictions(b"".join(parts).splitlines(), request.rows)
        if request.kills:
            if not (directory / "killed").exists():
                raise BenchmarkError(f"{request.api}: the job ended before a slot was killed")
            return results, 0, 0
        first, last = np.array([call for call in _calls(directory) if call[2] is not None])
        wall_s, rows, cpu_s = (last - first).tolist()
        return results, cpu_s / rows * 1e6, rows / wall_s


def _predictions(lines: Iterable[bytes], count: int) -> Any:
    """Return the predictions in input order, or None unless every row occurs exactly once."""
    rows = sorted(map(json.loads, lines), key=lambda row: row["id"])
    is_exact = [row["id"] for row in rows] == list(range(count))
    return np.array([row["prediction"] for row in rows]) if is_exact else None


def _check(series: Series, results: Any, expected: Any) -> None:
    # The rounding of an embedding depends on the padding of its batch.
    tolerance = 1e-5 if expected.ndim > 1 else 0
    if results is None:
        series.error = f"{WRONG}rows are missing or duplicated"
    elif not np.allclose(results, expected, rtol=0, atol=tolerance):
        series.error = f"{WRONG}the predictions differ from the direct calls"
    series.is_checked = not series.error


def _backlog(request: _Request, apis: Sequence[str], options: Options) -> list[Series]:
    title = _TITLES[request.model]
    library = Series(title, LIBRARY, {_CPU: []}, request.rows)
    jobs = [
        (api, Series(f"{title}, {api}", system, {_CPU: [], _RATIO: []}, request.rows))
        for system in options.included(FLOWYARN, PYFLINK)
        for api in (apis if system == FLOWYARN else ["pandas"])
    ]
    for _ in range(options.rounds):
        expected, library_us, _ = _bounded(request, LIBRARY)
        library.values[_CPU].append(library_us)
        for api, series in jobs:
            results, us, _ = _bounded(replace(request, api=api), series.system)
            _check(series, results, expected)
            series.values[_CPU].append(us)
            series.values[_RATIO].append(us / library_us)
    return [library, *[series for _, series in jobs]]


def _expected(request: _Request) -> Any:
    return _bounded(replace(request, batch_size=request.rows // 5), LIBRARY)[0]


def _async(request: _Request, rounds: int) -> Series:
    series = Series("Async function", FLOWYARN, {_ROWS: []}, request.rows)
    expected = _expected(request)
    for _ in range(rounds):
        results, _, rate = _bounded(replace(request, api="async"), FLOWYARN)
        _check(series, results, expected)
        series.values[_ROWS].append(rate)
    return series


def _killed(request: _Request, apis: Sequence[str]) -> Iterator[Series]:
    expected = _expected(request)
    for api in apis:
        series = Series(f"Killed slot, {api}", FLOWYARN, {"exact rows": [request.rows]})
        _check(series, _bounded(replace(request, api=api, kills=True), FLOWYARN)[0], expected)
        yield series


def _steady(request: _Request) -> Series:
    expected, lines = _expected(request), Path(request.input).read_text().splitlines()
    with systems.kafka_broker() as broker:
        source = broker.new_topic(2)
        sink = broker.new_topic(2, **{"message.timestamp.type": "LogAppendTime"})
        request = replace(request, api="ML_PREDICT", kafka=(broker.address, source, sink))
        producer = Producer({"bootstrap.servers": broker.address, "linger.ms": 5, "log_level": 0})
        with _job(request, FLOWYARN) as (directory, command, environ):
            process = subprocess.Popen(command, env=os.environ | environ, text=True)
            try:
                await_condition(lambda: any(directory.glob("checkpoints/*/chk-*/_metadata")))
                start_s = time.time()
                for index, line in enumerate(lines):
                    time.sleep(max(0.0, start_s + index / _RATE - time.time()))
                    producer.produce(source, line, partition=index % 2)
                producer.flush()
                await_condition(lambda: len(broker.read(sink)) >= len(lines))
            finally:
                stop(process)
            calls_s = [call[0] - start_s for call in _calls(directory)]
        messages = broker.read(sink)
    case = f"{_TITLES[request.model]}, {_RATE:,} rows/s"
    series = Series(case, FLOWYARN, {_CALLS: [], _P99: []}, len(lines))
    _check(series, _predictions([message.value() for message in messages], len(lines)), expected)
    # From the scheduled time, so that a stalled producer cannot hide a delay.
    appended_s = {
        json.loads(message.value())["id"] / _RATE: message.timestamp()[1] / 1000 - start_s
        for message in messages
    }
    for first_s in range(_WARM_UP_S, len(lines) // _RATE, _ROUND_S):
        delays_s = [
            end_s - due_s for due_s, end_s in appended_s.items() if 0 <= due_s - first_s < _ROUND_S
        ]
        series.values[_P99].append(statistics.quantiles(delays_s, n=100)[-1] * 1000)
        series.values[_CALLS].append(sum(0 <= s - first_s < _ROUND_S for s in calls_s) / _ROUND_S)
    return series
