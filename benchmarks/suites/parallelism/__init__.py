"""CPU usage of one slot as the parallelism grows, compared with version 0.2.0 and with Flink.

Two cores cannot run hundreds of slots. One real slot therefore runs against mirrored peers (see
program/mirrored_slot.py). The result is a lower bound, because mirrored peers are never slower than
the slot. The case `real` checks the method against real slots.
"""

from __future__ import annotations

import json
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks import measure, systems
from benchmarks.options import Options
from benchmarks.results import BASELINE, FLINK, FLOWYARN, Section, Series
from benchmarks.suites.regression import install_commit

_RELEASE_0_2_0 = "a236a7c8"
_PROGRAM = Path(__file__).with_name("program")
_JOBS = {"keyed": "Keyed Python job", "window": "Window", "join": "Join"}
_RATE, _SKEW_MS, _PIPELINES = 1_000, 30, 50
#: The parallelisms of the runs with real slots, which must fit the machine.
_REAL_PARALLELISM, _FLINK_PARALLELISM = 8, 32

#: The highest acceptable ratios, by parallelism and job. The steady rate is compared with 0.2.0,
#: and the backlog with parallelism 2.
_STEADY_TARGETS = {
    128: {"keyed": 0.6, "window": 0.5, "join": 0.5},
    512: {"keyed": 0.25, "window": 0.25, "join": 0.5},
}
_BACKLOG_TARGETS = {
    128: {"keyed": 1.5, "window": 1.5, "join": 2},
    512: {"keyed": 1.7, "window": 1.7, "join": 2.5},
}
_FLINK_TARGETS = {"keyed": 2, "join": 8}


def run(options: Options) -> Iterator[Series]:
    """Measure each run in a new process, alternating between the two versions."""
    cases = options.cases([*_JOBS, "pipelines", "real"], quick=["keyed"])
    # The baseline cannot be named, so it runs unless `--systems` excludes it.
    versions = {
        system: [str(install_commit(_RELEASE_0_2_0))] if system == BASELINE else []
        for system in options.included(FLOWYARN, BASELINE)
    }
    for case in cases:
        for settings in _runs(case, options.quick) if versions else ():
            title = _title(**settings)
            results = {system: Series(title, system) for system in versions}
            for _ in range(options.rounds):
                for system, path in versions.items():
                    for metric, value in _measure(settings, path, options.quick).items():
                        results[system].values.setdefault(metric, []).append(value)
            yield from results.values()
        if case in _JOBS and options.includes(FLINK):
            yield _measure_flink(case, options)


def _runs(case: str, is_quick: bool) -> Iterator[dict[str, Any]]:
    """Yield the attributes of `program.counters.Run` for each run of a case."""
    if case == "pipelines":
        yield from ({"job": "window", "parallelism": 1, "copies": n} for n in (1, _PIPELINES))
    elif case == "real":
        for job in _JOBS:
            for is_mirrored in (True, False):
                yield {"job": job, "parallelism": _REAL_PARALLELISM, "is_mirrored": is_mirrored}
    else:
        for parallelism in (2, 16) if is_quick else (2, 32, 128, 512):
            yield {"job": case, "parallelism": parallelism}
            if parallelism > 2:
                yield {"job": case, "parallelism": parallelism, "skew_ms": _SKEW_MS}


def _title(
    job: str, parallelism: int, is_mirrored: bool = True, skew_ms: int = 0, copies: int = 1
) -> str:
    parts = (
        f"{_JOBS[job]}, parallelism {parallelism}",
        not is_mirrored and "real slots",
        skew_ms and f"peers {skew_ms} ms apart",
        copies > 1 and f"{copies} pipelines",
    )
    return ", ".join(part for part in parts if part)


def _measure(settings: dict[str, Any], path: list[str], is_quick: bool) -> dict[str, float]:
    """Return the metrics of one run. Only synchronized mirrored peers get a backlog."""
    has_backlog = settings.get("is_mirrored", True) and not settings.get("skew_ms")
    phases = {"phases": [_RATE, None] if has_backlog else [_RATE], "phase_s": 2 if is_quick else 10}
    command = [sys.executable, str(_PROGRAM / "driver.py"), json.dumps(settings | phases)]
    output = measure.run(command, PYTHONPATH=":".join([str(_PROGRAM), *path])).output
    return {name: value for line in output.splitlines() for name, value in json.loads(line).items()}


def _measure_flink(job: str, options: Options) -> Series:
    """Measure real slots of Flink at the steady rate."""
    systems.install([FLINK])
    parallelism, phase_s = (2, 1) if options.quick else (_FLINK_PARALLELISM, 10)
    arguments = map(str, (job, parallelism, _RATE, phase_s, options.rounds))
    with tempfile.TemporaryDirectory() as directory:
        command = [
            *systems.flink_command("Parallelism", f"-Djava.io.tmpdir={directory}"),
            *arguments,
        ]
        cores = map(float, measure.run(command, **systems.FLINK_ENVIRON).output.split())
    return Series(_title(job, parallelism), FLINK, {"cores": list(cores)})


def missed_targets(section: Section) -> Iterator[str]:
    """Yield the ratios that exceed their targets."""

    def check(metric: str, case: str, other: str, system: str, target: float) -> Iterator[str]:
        pair = section.find(case, FLOWYARN), section.find(other, system)
        value, reference = (series and series.median(metric) for series in pair)
        if value and reference and value > target * reference:
            yield (
                f"{case}: {metric} is {value / reference:.2f} times that of {other} on {system}; "
                f"the target is {target:.2g}"
            )

    for job in _JOBS:
        for parallelism, targets in _STEADY_TARGETS.items():
            case = _title(job, parallelism)
            for steady in (case, _title(job, parallelism, skew_ms=_SKEW_MS)):
                yield from check("cores", steady, steady, BASELINE, targets[job])
            yield from check(
                "cpu", case, _title(job, 2), FLOWYARN, _BACKLOG_TARGETS[parallelism][job]
            )
    for job, target in _FLINK_TARGETS.items():
        case = _title(job, _FLINK_PARALLELISM)
        yield from check("cores", case, case, FLINK, target)
    yield from check("checkpoint", _title("join", 512), _title("join", 512), BASELINE, 0.1)
    many = _title("window", 1, copies=_PIPELINES)
    yield from check("cpu", many, _title("window", 1), FLOWYARN, 2)
    yield from check("cores", many, many, BASELINE, 1 / 3)
