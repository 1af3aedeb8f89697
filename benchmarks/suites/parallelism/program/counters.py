"""The settings of a run, and the counters that its driver shares with the slots."""

from __future__ import annotations

import ctypes
import json
import mmap
import os
from dataclasses import dataclass
from functools import cache
from pathlib import Path

#: The environment variable that contains the `Run` as JSON.
VARIABLE = "FLOW_BENCH_RUN"
#: The steady rate in records per second and slot, and the skew of peers that are not synchronized.
RATE, SKEW_MS = 1_000, 30


@dataclass(frozen=True)
class Run:
    """One job on one set of slots.

    Attributes:
        parallelism: The number of channels of each exchange.
        is_mirrored: Whether only one slot is real.
        copies: The number of independent pipelines, among which the records are divided.
        writes_files: Whether a SQL job writes Parquet files. Otherwise, it discards its results.
        phases: The names of the `Driver` methods that measure the job, in order.
        phase_s: The checkpoint interval, and the duration of a measurement at the steady rate.
        keys: The number of keys per slot.
    """

    job: str
    parallelism: int
    is_mirrored: bool = True
    copies: int = 1
    writes_files: bool = False
    phases: tuple[str, ...] = ("steady", "backlog")
    phase_s: float = 5
    keys: int = 10_000
    directory: str = ""
    echo_port: int = 0

    @property
    def slots(self) -> int:
        return 1 if self.is_mirrored else self.parallelism


class Counters(ctypes.Structure):
    """The state of one slot. The driver sets the first three fields, and the slot sets the others.

    A record is `checkpointed` when a checkpoint has completed that contains its results.
    `skew_s` is the delay of the last mirrored peer. The delays of the others are evenly lower.
    """

    _fields_ = (
        ("rate", ctypes.c_double),
        ("skew_s", ctypes.c_double),
        ("stops_at_barrier", ctypes.c_bool),
        ("pid", ctypes.c_int64),
        ("records", ctypes.c_int64),
        ("checkpointed", ctypes.c_int64),
        ("longest_checkpoint_s", ctypes.c_double),
        ("longest_barrier_s", ctypes.c_double),
        ("results", ctypes.c_int64),
        ("latency_sum_ms", ctypes.c_double),
    )


@cache
def current_run() -> Run:
    """Return the run to which this process belongs."""
    return Run(**json.loads(os.environ[VARIABLE]))


@cache
def counters() -> list[Counters]:
    """Return the counters of all slots, which are stored in a memory-mapped file."""
    run = current_run()
    table = Counters * run.slots
    with Path(run.directory, "counters").open("a+b") as file:
        file.truncate(ctypes.sizeof(table))
        return list(table.from_buffer(mmap.mmap(file.fileno(), 0)))
