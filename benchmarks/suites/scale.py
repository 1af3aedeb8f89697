"""CPU time of the JobManager by job size, with its real core and fake TaskManagers.

The fake TaskManagers only reply to messages. No slots run and no time passes, but messages are
serialized as usual. The peak memory includes the TaskManagers' replies.
"""

from __future__ import annotations

import resource
import time
from collections.abc import Iterator
from functools import partial
from itertools import pairwise

from fake_cluster import FakeCluster, line_of

from benchmarks import measure
from benchmarks.options import Options
from benchmarks.results import FLOWYARN, BenchmarkError, Section, Series

_SLOTS_PER_TASK_MANAGER = 10
_PHASES = ("submission (s)", "deployment (s)", "checkpoint (s)", "restart (s)")
_BLOCKED = "longest time without a response (s)"
_MAX_BLOCKED_S = 0.5
#: Shorter phases are too noisy to extrapolate from.
_MIN_COMPARED_S = 0.02
_TIMEOUT_S = 600


def run(options: Options) -> Iterator[Series]:
    """Measure each job size in a separate process, to isolate its memory usage."""
    sizes = options.cases(["10", "100", "1000", "10000"], quick=["10", "100"])
    for subtasks in map(int, sizes if options.includes(FLOWYARN) else ()):
        series = Series(f"{subtasks:,} subtasks", FLOWYARN, records=subtasks)
        for _ in range(options.rounds):
            outcome = measure.forked(partial(_costs, subtasks), _TIMEOUT_S)
            if outcome.error:
                raise BenchmarkError(outcome.error)
            for metric, value in outcome.value.items():
                series.values.setdefault(metric, []).append(value)
        yield series


def missed_targets(section: Section) -> Iterator[str]:
    """Yield each long block, and each phase that costs twice its linear extrapolation."""
    for series in section.series:
        if (blocked_s := series.median(_BLOCKED) or 0) > _MAX_BLOCKED_S:
            yield f"the JobManager is blocked for {blocked_s:.1f} s with {series.case}"
    for small, large in pairwise(section.series):
        for phase in _PHASES:
            small_s, large_s = small.median(phase) or 0, large.median(phase) or 0
            if large_s > 2 * large.records / small.records * max(small_s, _MIN_COMPARED_S):
                yield f"{phase}: {large_s:.2f} with {large.case}, {small_s:.2f} with {small.case}"


def _costs(subtasks: int) -> dict[str, float]:
    """Run a job of two vertices through all phases, and return the metrics."""
    slots = subtasks // 2
    cluster = FakeCluster(-(-slots // _SLOTS_PER_TASK_MANAGER), _SLOTS_PER_TASK_MANAGER)
    cluster.longest_s = 0.0
    graph = line_of(2, slots)
    times = [time.process_time()]
    master = cluster.submit(graph)
    times.append(time.process_time())
    cluster.settle()
    times.append(time.process_time())
    sent_mb = cluster.bytes_sent / 1e6
    cluster.take_checkpoint(master)
    times.append(time.process_time())
    cluster.fail(master, next(master.executions.subtasks()).current.attempt)
    times.append(time.process_time())
    return {
        **{
            phase: end - start for phase, (start, end) in zip(_PHASES, pairwise(times), strict=True)
        },
        _BLOCKED: cluster.longest_s,
        "sent for the deployment (MB)": sent_mb,
        "peak memory (MiB)": resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024,
    }
