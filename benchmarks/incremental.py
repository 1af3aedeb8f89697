"""CPU cost and size of incremental RocksDB checkpoints, measured without a cluster.

    scripts/bench incremental [cpu] [stored] [--keys 1000000] [--checkpoints 20]

    cpu     CPU time of the task thread to snapshot and restore all state, as files and as
            entries. 5% of the keys change between snapshots.
    stored  Total size of the checkpoints, as a multiple of the changed data. Between two
            checkpoints, a random 1% of the keys get a new value of 100 random bytes.

CPU time and sizes are largely independent of other load on the machine.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

from flowyarn.common.typeinfo import Types
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.system.clock import SystemClock
from flowyarn_engine.checkpoint.shared import StoredFiles
from flowyarn_engine.state.rocks.backend import RocksDBStateBackend
from flowyarn_engine.state.rocks.store import LinkedFiles
from flowyarn_engine.state.snapshot import Piece

T = TypeVar("T")
OPTIONS = {"execution.checkpointing.incremental": "true"}
#: Seconds that RocksDB gets for compaction between two checkpoints.
PAUSE_S = 0.3


class State:
    """A RocksDB state backend with one value per key."""

    def __init__(self, directory: Path) -> None:
        self.backend = RocksDBStateBackend(128, SystemClock(), OPTIONS, str(directory))

    def open(self) -> Any:
        descriptor = ValueStateDescriptor("value", Types.PICKLED_BYTE_ARRAY())
        return self.backend.get_state(descriptor)

    def put(self, keys: Any, value_of: Callable[[int], Any]) -> None:
        value, backend = self.open(), self.backend
        for backend.key in keys:
            value.update(value_of(backend.key))


def timed(label: str, call: Callable[[], T]) -> T:
    """Run `call`, print this thread's CPU time for it, and return its result."""
    start_s = time.thread_time()
    result = call()
    print(f"| {label} | {time.thread_time() - start_s:.3f} s |", flush=True)
    return result


def cpu(directory: Path, keys: int, checkpoints: int) -> None:
    """Measure the CPU time of taking and restoring snapshots."""
    state, rng = State(directory), random.Random(1)
    timed(f"{keys:,} counts written", lambda: state.put(range(keys), int))

    def restored(pieces: list[Piece]) -> None:
        other = State(directory)
        for piece in pieces:
            other.backend.restore(piece)
        value = other.open()
        other.backend.key = keys - 1
        assert value.value() is not None, "state was not restored"
        other.backend.close()

    for _ in range(3):
        for name, as_files in (("files", True), ("entries", False)):
            state.put(rng.sample(range(keys), keys // 20), int)
            pieces = timed(f"snapshot as {name}", lambda: list(state.backend.snapshot(as_files)))  # noqa: B023
            timed(f"restored from {name}", lambda: restored(pieces))  # noqa: B023
            pieces.clear()
    state.backend.close()


def stored(directory: Path, keys: int, checkpoints: int) -> None:
    """Measure the size of incremental checkpoints relative to the changed data."""
    state, rng, files = State(directory), random.Random(1), StoredFiles(0)
    state.put(range(keys), lambda _: rng.randbytes(100))
    new_bytes = []
    state_bytes = 0
    for number in range(1, checkpoints + 2):
        linked_files = next(iter(state.backend.snapshot(as_files=True))).files
        assert isinstance(linked_files, LinkedFiles)
        sizes = {name: os.path.getsize(path) for name, path in linked_files.paths.items()}
        new_bytes.append(
            sum(sizes[file_name] for file_name in files.take(number, number - 1, sizes).new)
        )
        state_bytes = state_bytes or sum(sizes.values())
        state.put((rng.randrange(keys) for _ in range(keys // 100)), lambda _: rng.randbytes(100))
        time.sleep(PAUSE_S)
    ratio = sum(new_bytes[1:]) / (state_bytes / 100 * checkpoints)
    print(f"| state | {state_bytes / 1e6:.0f} MB |")
    print(f"| size of {checkpoints} checkpoints / changed data | {ratio:.2f} |")
    state.backend.close()


SUITES = {"cpu": cpu, "stored": stored}


def main() -> None:
    """Run the selected suites (all by default)."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("suites", nargs="*", help=", ".join(SUITES))
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--checkpoints", type=int, default=20)
    arguments = parser.parse_args()
    for suite in arguments.suites or SUITES:
        directory = Path(tempfile.mkdtemp(prefix="fy-bench-"))
        try:
            print(f"\n{time.strftime('%H:%M')}, load {os.getloadavg()}\n\n| {suite} | |\n|---|---|")
            SUITES[suite](directory, arguments.keys, arguments.checkpoints)
        finally:
            shutil.rmtree(directory, ignore_errors=True)


if __name__ == "__main__":
    main()
