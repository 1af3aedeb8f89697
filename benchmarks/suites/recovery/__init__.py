"""Time of recovery, checkpoints, JobManager failover and rescaling."""

from __future__ import annotations

from collections.abc import Iterator

from benchmarks import systems
from benchmarks.options import Options
from benchmarks.results import FLINK, FLOWYARN, Series
from benchmarks.suites.recovery import checkpoints, failover


def run(options: Options) -> Iterator[Series]:
    """Measure recovery in each round, and the other cases once."""
    cases = options.cases(["recovery", "checkpoint", "rocksdb", "failover", "rescaling"])
    included = options.included(FLOWYARN, FLINK)
    systems.install(included)
    keys, seconds = (20_000, 4) if options.quick else (500_000, 10)

    def series(title: str, system: str, *times_s: float, keys: int = keys) -> Series:
        return Series(f"{title}, {keys:,} keys", system, {"time": list(times_s)})

    with systems.cluster() as cluster:

        def recoveries(system: str, backend: str, count: int) -> list[float]:
            rounds = range(options.rounds)
            return [checkpoints.recovery_s(system, backend, count, cluster) for _ in rounds]

        for system in included:
            for count in (1_000, keys) if "recovery" in cases else ():
                yield series("Recovery", system, *recoveries(system, "hashmap", count), keys=count)
            if "checkpoint" in cases:
                duration_s, cpu_s = checkpoints.checkpoint_cost(system, keys, seconds, cluster)
                yield series("Checkpoint duration", system, duration_s)
                yield series("Checkpoint CPU time", system, cpu_s)
        if FLOWYARN not in included:
            return
        if "rocksdb" in cases:
            yield series("Recovery with RocksDB", FLOWYARN, *recoveries(FLOWYARN, "rocksdb", keys))
    if "failover" in cases:
        yield series("JobManager failover", FLOWYARN, failover.takeover_s(keys))
    if "rescaling" in cases:
        yield series("Rescaling from 2 to 3", FLOWYARN, failover.rescaling_s(keys))
