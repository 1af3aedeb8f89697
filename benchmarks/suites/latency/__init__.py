"""Latency of a source, a map, a keyed sum and a sink across two slot processes.

The first 40% of a run is warm-up. The CPU time of a run without records is subtracted.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Iterator
from itertools import product
from pathlib import Path

from benchmarks import measure
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, Series
from flowyarn.common.configuration import Configuration
from flowyarn.config.options import BUFFER_TIMEOUT


def run(options: Options) -> Iterator[Series]:
    """Measure the latency in milliseconds and the cores in use at two rates and three timeouts."""
    seconds = 1 if options.quick else 6
    rates = map(int, options.cases(["1000", "20000"]) if options.includes(FLOWYARN) else ())
    default_ms = Configuration().get(BUFFER_TIMEOUT).to_millis()
    for rate, timeout_ms in product(rates, (default_ms, 5, 0)):
        values: dict[str, list[float]] = {"p50": [], "p99": [], "cores": []}
        for _ in range(options.rounds):
            startup_s = _run_job(rate, 0, timeout_ms)[1]
            latencies, cpu_s = _run_job(rate, seconds, timeout_ms)
            assert len(latencies) == rate * seconds, len(latencies)
            steady = sorted(latencies[len(latencies) * 4 // 10 :])
            values["p50"].append(steady[len(steady) // 2] / 1e6)
            values["p99"].append(steady[len(steady) * 99 // 100] / 1e6)
            values["cores"].append((cpu_s - startup_s) / seconds)
        setting = f"buffer timeout {timeout_ms} ms" + (
            " (default)" if timeout_ms == default_ms else ""
        )
        yield Series(f"{rate:,} records per second, {setting}", FLOWYARN, values)


def _run_job(rate: int, seconds: int, timeout_ms: int) -> tuple[list[int], float]:
    """Return the latencies in nanoseconds and the CPU seconds of one job."""
    with tempfile.NamedTemporaryFile() as result:
        program = Path(__file__).with_name("job.py")
        arguments = [str(rate), str(seconds), str(timeout_ms), result.name]
        cost = measure.run([sys.executable, program, *arguments])
        return json.loads(result.read() or "[]"), cost.cpu_s
