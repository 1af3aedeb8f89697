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


@dataclass(frozen=True)
class Run:
    """One job on one set of slots.

    Attributes:
        parallelism: The number of channels of each exchange.
        is_mirrored: Whether only one slot is real.
        skew_ms: The delay of the last mirrored peer. The delays of the others are evenly lower.
        copies: The number of independent pipelines, among which the records are divided.
        phases: The records per second and slot of each phase, or None for a backlog.
        phase_s: The duration of a phase.
        keys: The number of keys per slot.
    """

    job: str
    parallelism: int
    is_mirrored: bool = True
    skew_ms: float = 0
    copies: int = 1
    phases: tuple[int | None, ...] = (1_000, None)
    phase_s: float = 10
    keys: int = 10_000
    directory: str = ""
    echo_port: int = 0

    @property
    def slots(self) -> int:
        return 1 if self.is_mirrored else self.parallelism


class Counters(ctypes.Structure):
    """The state of one slot. The driver sets `rate`, and the slot sets the other fields.

    A record is `checkpointed` when a checkpoint has completed that contains its results.
    """

    _fields_ = (
        ("pid", ctypes.c_int64),
        ("rate", ctypes.c_double),
        ("records", ctypes.c_int64),
        ("checkpointed", ctypes.c_int64),
        ("longest_checkpoint_s", ctypes.c_double),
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
