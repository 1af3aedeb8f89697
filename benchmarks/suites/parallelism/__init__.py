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
from dataclasses import asdict, replace
from pathlib import Path

from benchmarks import measure, systems
from benchmarks.options import Options
from benchmarks.results import BASELINE, FLINK, FLOWYARN, BenchmarkError, Section, Series
from benchmarks.suites.parallelism.program.counters import RATE, SKEW_MS, Run
from benchmarks.suites.regression import install_commit

_RELEASE_0_2_0 = "a236a7c8"
_PROGRAM = Path(__file__).with_name("program")
_JOBS = {"keyed": "Keyed Python job", "window": "Window", "join": "Join"}
_TITLES = _JOBS | {"slow": "Slow function"}
#: Pipelines share a thread only if their sinks cannot block, so both kinds of sink are measured.
_MANY_PIPELINES = [Run("window", 1, copies=50, writes_files=files) for files in (False, True)]
_STEADY, _BACKLOG = ("steady", "skewed"), ("backlog",)
#: The parallelisms of the runs with real slots, which must fit the machine.
_REAL_PARALLELISM, _FLINK_PARALLELISM = 8, 32
#: One JVM holds the state of all slots, which is large for the join.
_FLINK_HEAPS = {"join": ("-Xms12g", "-Xmx12g", "-Xmn4g")}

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
    """Measure each run in a new process. The runs of a case take turns."""
    for case in options.cases([*_TITLES, "pipelines", "real"], quick=["keyed"]):
        results: dict[tuple[str, str], Series] = {}
        # The baseline cannot be named, so it runs unless `--systems` excludes it.
        runs = [pair for pair in _runs(case, options.quick) if options.includes(pair[0])]
        for system, settings in runs * (1 if case == "real" else options.rounds):
            for phase, metrics in _measure(system, settings, options.quick).items():
                key = _title(settings, is_skewed=phase == "skewed"), system
                values = results.setdefault(key, Series(*key)).values
                for metric, value in metrics.items():
                    values.setdefault(metric, []).append(value)
        yield from results.values()
        if case in _JOBS and options.includes(FLINK):
            yield _measure_flink(case, options)


def _runs(case: str, is_quick: bool) -> Iterator[tuple[str, Run]]:
    """Yield the system and the settings of each run of a case."""
    if case == "pipelines":
        for many in _MANY_PIPELINES:
            yield from ((FLOWYARN, replace(many, copies=1)), (FLOWYARN, many))
            yield BASELINE, replace(many, phases=("steady",))
    elif case == "real":
        for job in _JOBS:
            for is_mirrored in (True, False):
                yield FLOWYARN, Run(job, _REAL_PARALLELISM, is_mirrored, phases=("steady",))
    elif case == "slow":
        yield from ((FLOWYARN, Run(case, slots, phases=_BACKLOG, phase_s=2)) for slots in (2, 512))
    else:
        yield FLOWYARN, Run(case, 2)
        for slots in (16,) if is_quick else (32, 128, 512):
            yield FLOWYARN, Run(case, slots, phases=_STEADY + _BACKLOG * (slots != 32))
            has_checkpoint_target = (case, slots) == ("join", 512)
            yield BASELINE, Run(case, slots, phases=_STEADY + _BACKLOG * has_checkpoint_target)


def _title(settings: Run, is_skewed: bool = False) -> str:
    parts = (
        f"{_TITLES[settings.job]}, parallelism {settings.parallelism}",
        not settings.is_mirrored and "real slots",
        is_skewed and f"peers {SKEW_MS} ms apart",
        settings.copies > 1 and f"{settings.copies} pipelines",
        settings.writes_files and "file sink",
    )
    return ", ".join(part for part in parts if part)


def _measure(system: str, settings: Run, is_quick: bool) -> dict[str, dict[str, float]]:
    """Return the metrics of each phase of one run."""
    paths = [_PROGRAM, install_commit(_RELEASE_0_2_0)] if system == BASELINE else [_PROGRAM]
    argument = json.dumps(asdict(replace(settings, phase_s=1) if is_quick else settings))
    command = [sys.executable, str(_PROGRAM / "driver.py"), argument]
    output = measure.run(command, PYTHONPATH=":".join(map(str, paths))).output
    return dict(zip(settings.phases, map(json.loads, output.splitlines()), strict=True))


def _measure_flink(job: str, options: Options) -> Series:
    """Measure real slots of Flink at the steady rate."""
    systems.install([FLINK])
    parallelism, phase_s = (2, 1) if options.quick else (_FLINK_PARALLELISM, 10)
    arguments = map(str, (job, parallelism, RATE, phase_s, options.rounds))
    heap = _FLINK_HEAPS.get(job, ())
    with tempfile.TemporaryDirectory() as directory:
        command = [
            *systems.flink_command("Parallelism", *heap, f"-Djava.io.tmpdir={directory}"),
            *arguments,
        ]
        try:
            values = list(map(float, measure.run(command, **systems.FLINK_ENVIRON).output.split()))
        except BenchmarkError as error:
            return Series(_title(Run(job, parallelism)), FLINK, error=str(error))
    metrics = {"cores": values[::2], "share": values[1::2]}
    return Series(_title(Run(job, parallelism)), FLINK, metrics)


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
            case = _title(Run(job, parallelism))
            for steady in (case, _title(Run(job, parallelism), is_skewed=True)):
                yield from check("cores", steady, steady, BASELINE, targets[job])
            yield from check(
                "cpu", case, _title(Run(job, 2)), FLOWYARN, _BACKLOG_TARGETS[parallelism][job]
            )
    for job, target in _FLINK_TARGETS.items():
        case = _title(Run(job, _FLINK_PARALLELISM))
        yield from check("cores", case, case, FLINK, target)
    widest_join = _title(Run("join", 512))
    yield from check("checkpoint", widest_join, widest_join, BASELINE, 0.1)
    for settings in _MANY_PIPELINES:
        many = _title(settings)
        yield from check("cpu", many, _title(replace(settings, copies=1)), FLOWYARN, 2)
        yield from check("cores", many, many, BASELINE, 1 / 3)
