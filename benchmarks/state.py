"""Benchmark of keyed state and timers against equivalent plain Python loops.

    python benchmarks/state.py [values] [rocksdb] [timers] [memory] [--rounds 3] [--keys N]

The suites are:

    values   A KeyedProcessFunction counts per key in ValueState (1 M keys, 2 M records in
             random order). The baseline calls the same function in a loop, with a dict as state.
    rocksdb  The same function on the RocksDB backend. The baseline runs get + pickle + put on
             rocksdict for each record. Both use 64 MB for the cache and write buffers.
    timers   1 M event-time timers are registered and fired. The baseline only calls the callback.
    memory   Resident memory of 10 M small keys in ValueState. The baseline is a plain dict.

Times are CPU time per record or timer, and ratios are computed per round. Each case runs in a
separate process. The operator is driven as in a task, with sub-batches of 1,000 records and the
garbage collection threshold of a slot. Its output is discarded.
"""

from __future__ import annotations

import argparse
import gc
import os
import pickle
import random
import resource
import shutil
import sys
import tempfile
import time
from collections.abc import Callable
from typing import Any

import measure

SUB_BATCH = 1_000
MEMORY_BYTES = 64 << 20


def cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_SELF)
    return usage.ru_utime + usage.ru_stime


def records(keys: int) -> list[tuple[str, int]]:
    """Return `2 * keys` records whose keys are drawn at random from `keys` distinct values."""
    rng = random.Random(1)
    names = [f"key_{number}" for number in range(keys)]
    return [(names[rng.randrange(keys)], 1) for _ in range(2 * keys)]


class Count:
    """The user function that counts records per key, without its flowyarn base class."""

    def process_element(self, value: Any, ctx: Any) -> Any:
        count = (self.state.value() or 0) + value[1]  # type: ignore[attr-defined]
        self.state.update(count)  # type: ignore[attr-defined]
        return [(value[0], count)]


def harness(function: Any, kind: str) -> Any:
    """Return a harness that runs `function` on the state backend `kind` and discards output."""
    from flowyarn.datastream.transformations import FieldKey
    from flowyarn.testing import OperatorHarness

    class Dropping(OperatorHarness):
        def __init__(self, *args: Any, **options: Any) -> None:
            super().__init__(*args, **options)
            self.output.emit = lambda batch: None  # type: ignore[method-assign]

    return Dropping.keyed_process(
        function,
        FieldKey((0,)),
        configuration={
            "state.backend.type": kind,
            "state.backend.rocksdb.memory.fixed-per-slot": f"{MEMORY_BYTES}b",
        },
    )


def counted(kind: str, rows: list[tuple[str, int]]) -> float:
    """Return the CPU seconds that the counting operator uses on the state backend `kind`."""
    from flowyarn.common import Types
    from flowyarn.datastream import KeyedProcessFunction
    from flowyarn.datastream.state import ValueStateDescriptor
    from flowyarn.records.batch import RecordBatch

    class Counting(Count, KeyedProcessFunction):
        def open(self, runtime_context: Any) -> None:
            descriptor = ValueStateDescriptor("count", Types.LONG())
            self.state = runtime_context.get_state(descriptor)

    with harness(Counting(), kind) as operator:
        start_s = cpu_s()
        for first in range(0, len(rows), SUB_BATCH):
            operator.process_batch(RecordBatch.from_rows(rows[first : first + SUB_BATCH]))
        return cpu_s() - start_s


def operator_hashmap(keys: int) -> float:
    return counted("hashmap", records(keys))


def operator_rocksdb(keys: int) -> float:
    return counted("rocksdb", records(keys))


class DictState:
    """A dict-backed replacement for ValueState in the baseline loop."""

    def __init__(self) -> None:
        self.values: dict[str, int] = {}
        self.key = ""

    def value(self) -> int | None:
        return self.values.get(self.key)

    def update(self, value: int) -> None:
        self.values[self.key] = value


def bare_dict(keys: int) -> float:
    """Return the CPU seconds of calling `Count` in a loop that collects and discards its output."""
    rows = records(keys)
    function, state = Count(), DictState()
    function.state = state  # type: ignore[attr-defined]
    start_s = cpu_s()
    out: list[Any] = []
    for row in rows:
        state.key = row[0]
        out.extend(function.process_element(row, None))
        if len(out) >= SUB_BATCH:
            out = []
    return cpu_s() - start_s


def bare_rocksdict(keys: int) -> float:
    """Return the CPU seconds of running get, pickle and put on rocksdict for each record."""
    from rocksdict import BlockBasedOptions, Cache, Options, Rdict, WriteBufferManager, WriteOptions

    rows = records(keys)
    directory = tempfile.mkdtemp()
    options, table, cache = Options(raw_mode=True), BlockBasedOptions(), Cache(MEMORY_BYTES)
    options.create_if_missing(True)
    table.set_block_cache(cache)
    table.set_bloom_filter(10, False)
    options.set_block_based_table_factory(table)
    options.set_write_buffer_manager(
        WriteBufferManager.new_write_buffer_manager_with_cache(MEMORY_BYTES // 2, False, cache)
    )
    without_log = WriteOptions()
    without_log.disable_wal = True  # type: ignore[assignment,method-assign]
    database = Rdict(directory, options)
    database.set_write_options(without_log)
    start_s = cpu_s()
    out: list[Any] = []
    for row in rows:
        key = row[0].encode()
        data = database.get(key)
        count = (0 if data is None else pickle.loads(data)) + row[1]
        database[key] = pickle.dumps(count, 5)
        out.append((row[0], count))
        if len(out) >= SUB_BATCH:
            out = []
    used = cpu_s() - start_s
    database.close()
    shutil.rmtree(directory)
    return used


def timers_of(keys: int, register: bool) -> float:
    """Return the CPU seconds of registering a timer per key and firing all with one watermark.

    If `register` is false, measure only the callbacks.
    """
    from flowyarn.datastream import KeyedProcessFunction
    from flowyarn.records.batch import RecordBatch

    class Remind(KeyedProcessFunction):
        fired = 0

        def process_element(self, value: Any, ctx: Any) -> None:
            ctx.timer_service().register_event_time_timer(value[1])

        def on_timer(self, timestamp: int, ctx: Any) -> None:
            Remind.fired += 1

    rng = random.Random(1)
    rows = [(f"key_{number}", rng.randrange(1_000_000)) for number in range(keys)]
    if not register:
        function = Remind()
        start_s = cpu_s()
        for row in rows:
            function.on_timer(row[1], None)
        return cpu_s() - start_s
    with harness(Remind(), "hashmap") as operator:
        start_s = cpu_s()
        for first in range(0, len(rows), SUB_BATCH):
            operator.process_batch(RecordBatch.from_rows(rows[first : first + SUB_BATCH]))
        operator.process_watermark(1_000_000)
        return cpu_s() - start_s


def operator_timers(keys: int) -> float:
    return timers_of(keys, register=True)


def bare_timers(keys: int) -> float:
    return timers_of(keys, register=False)


def resident_mb() -> float:
    with open("/proc/self/statm") as file:
        return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE") / (1 << 20)


def operator_memory(keys: int) -> float:
    """Return the resident memory of a ValueState with `keys` keys, in MiB."""
    from flowyarn.common import Types
    from flowyarn.datastream.state import ValueStateDescriptor
    from flowyarn.system.clock import ManualClock
    from flowyarn_engine.state.factory import create_keyed_backend

    backend = create_keyed_backend({}, 128, ManualClock())
    state: Any = backend.get_state(ValueStateDescriptor("count", Types.LONG()))
    before = resident_mb()
    for number in range(keys):
        backend.key = number
        state.update(number + 1)
    return resident_mb() - before


def bare_memory(keys: int) -> float:
    before = resident_mb()
    values = {}
    for number in range(keys):
        values[number] = number + 1
    used = resident_mb() - before
    assert len(values) == keys
    return used


#: Suite name -> (flowyarn case, baseline case, default number of keys, unit).
Case = tuple[Callable[[int], float], Callable[[int], float], int, str]
SUITES: dict[str, Case] = {
    "values": (operator_hashmap, bare_dict, 1_000_000, "us/record"),
    "rocksdb": (operator_rocksdb, bare_rocksdict, 1_000_000, "us/record"),
    "timers": (operator_timers, bare_timers, 1_000_000, "us/timer"),
    "memory": (operator_memory, bare_memory, 10_000_000, "bytes/key"),
}


def figure(case: Callable[[int], float], keys: int, unit: str) -> float:
    """Run a case in a separate process and return its result in `unit`."""
    measured = measure.run([sys.executable, __file__, "--case", case.__name__, "--keys", str(keys)])
    value = float(measured.output)
    if unit == "bytes/key":
        return value * (1 << 20) / keys
    return value * 1e6 / (keys if unit == "us/timer" else 2 * keys)


def main() -> None:
    """Run the selected suites, or all suites by default, and print the results table."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("suites", nargs="*", help=", ".join(SUITES))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--keys", type=int)
    parser.add_argument("--case", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.case:
        if arguments.case.startswith("operator"):
            from flowyarn_engine.taskmanager.process.slot import GC_THRESHOLD

            gc.set_threshold(GC_THRESHOLD, *gc.get_threshold()[1:])
        print(globals()[arguments.case](arguments.keys))
        return
    start_s = time.perf_counter()
    print("| | flowyarn | baseline | flowyarn / baseline |\n|---|---|---|---|")
    for suite in arguments.suites or SUITES:
        ours, bare, keys, unit = SUITES[suite]
        keys = arguments.keys or keys
        rounds = [
            (figure(ours, keys, unit), figure(bare, keys, unit)) for _ in range(arguments.rounds)
        ]
        cells = [measure.spread([result[i] for result in rounds]) for i in (0, 1)]
        ratio = measure.spread([result / other for result, other in rounds])
        print(f"| {suite}, {keys} keys, {unit} | {' | '.join(cells)} | {ratio} |", flush=True)
    print(f"\nload {os.getloadavg()}, {time.perf_counter() - start_s:.0f} s in total")


if __name__ == "__main__":
    main()
