"""Differential testing of random DataStream programs against plain Python.

    python tests/support/random_jobs.py --seed 1 --jobs 100

A program is a sequence of transformations, some of which have nested branches (joins, unions). Each
transformation is implemented both for a stream and for a list of timestamped records. The results
do not depend on record order, so they are the same at any parallelism.

Jobs run with random configurations. In some jobs, functions fail or processes are killed. Some jobs
are stopped with a savepoint and resumed with a different configuration. Differences from the
expected results are printed. The same seed generates the same jobs.
"""

from __future__ import annotations

import argparse
import ast
import os
import random
import signal
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from random_job_functions import (
    DISORDER_MS,
    FACTORS,
    RECORD,
    SIDE,
    Asked,
    Counted,
    Delayed,
    Multiplied,
    OfWindow,
    Paired,
    Parted,
    Record,
    Sorted,
    Stamped,
    Total,
    Window,
)

from flowyarn.common import (
    Configuration,
    Duration,
    Encoder,
    RestartStrategies,
    Time,
    Types,
    WatermarkStrategy,
)
from flowyarn.datastream import (
    AsyncDataStream,
    DataStream,
    RuntimeExecutionMode,
    StreamExecutionEnvironment,
)
from flowyarn.datastream.connectors.file_system import FileSink
from flowyarn.datastream.window import (
    EventTimeSessionWindows,
    SlidingEventTimeWindows,
    TumblingEventTimeWindows,
)
from flowyarn.errors import FlowyarnError

#: Records with their timestamps.
Timed = list[tuple[int, Record]]
#: Window contents: (key, (start, end)) -> values.
Windows = dict[tuple[str, tuple[int, int]], list[int]]

KEYS: Final = ["a", "b", "", "é", "日本", "k" * 50, "\t", "z0"]
#: Joins can multiply records, so programs that produce more than this number are skipped.
RECORDS_MAX: Final = 30_000


@dataclass(frozen=True)
class Step:
    """A transformation, implemented both for a stream and for a list.

    Attributes:
        timed: Whether the output timestamps are known. If not, no time-based transformation
            follows.
    """

    text: str
    apply: Callable[[DataStream], DataStream]
    expect: Callable[[Timed], Timed]
    timed: bool = True


def applied(steps: Iterable[Step], stream: DataStream) -> DataStream:
    for step in steps:
        stream = step.apply(stream)
    return stream


def expected(steps: Iterable[Step], records: Timed) -> Timed:
    for step in steps:
        records = step.expect(records)
        if len(records) > RECORDS_MAX:
            raise OverflowError
    return records


def text_of(steps: Iterable[Step]) -> str:
    return " | ".join(step.text for step in steps)


def by_key(records: Timed) -> dict[str, Timed]:
    groups = defaultdict(list)
    for record in records:
        groups[record[1][0]].append(record)
    return groups


def numbered(records: Timed) -> Timed:
    """Return one record per input record, numbered from 1 within each key."""
    return [
        (0, (key, n + 1, 0)) for key, of_key in by_key(records).items() for n in range(len(of_key))
    ]


def running_totals(records: Timed) -> Timed:
    result = []
    for key, of_key in by_key(records).items():
        total = 0
        for at, (_, number, value) in sorted(of_key):
            total += value
            result.append((at, (key, number, total)))
    return result


def sliding(records: Timed, size: int, slide: int) -> Timed:
    """Return the expected results of sliding windows."""
    windows: Windows = defaultdict(list)
    for at, (key, _, value) in records:
        for start in range(at - at % slide, at - size, -slide):
            windows[key, (start, start + size)].append(value)
    return results_of(windows)


def sessions(records: Timed, gap: int) -> Timed:
    windows: Windows = {}
    for key, of_key in by_key(records).items():
        start, end, values = 0, -1, list[int]()
        for at, (_, _, value) in sorted(of_key):
            if at > end:  # adjacent sessions are merged
                start, values = at, []
            windows.pop((key, (start, end)), None)
            end = at + gap
            values.append(value)
            windows[key, (start, end)] = values
    return results_of(windows)


def results_of(windows: Windows) -> Timed:
    """Return the expected output of `Window` and `OfWindow`."""
    return [
        (end - 1, result)
        for (key, (start, end)), values in windows.items()
        for result in ((key, start, sum(values)), (key, end, len(values)))
    ]


class Programs:
    """Generator of random transformations. The same seed generates the same sequence.

    Args:
        batch: Whether to generate for BATCH mode, where rolling aggregates emit only their final
            result.
    """

    def __init__(self, chance: random.Random, batch: bool) -> None:
        self._pick: Callable[[Sequence[Any]], Any] = chance.choice
        self._chance = chance
        self._batch = batch

    def records(self) -> list[Record]:
        """Return source records in approximate timestamp order."""
        count = self._pick([0, 1, 10, 200, 200, 1000, 1000, 3000])
        times = [max(0, n * 10 - self._chance.randrange(DISORDER_MS)) for n in range(count)]
        return [(self._pick(KEYS), at, self._chance.randrange(-20, 100)) for at in times]

    def steps(self, depth: int, timed: bool = True) -> list[Step]:
        """Return a random sequence of transformations.

        Args:
            depth: The maximum nesting depth of branches.
            timed: Whether the timestamps of the input records are known.
        """
        steps: list[Step] = []
        for _ in range(self._chance.randrange(1, 5)):
            steps.append(self._step(depth, timed and all(step.timed for step in steps)))
        return steps

    def _step(self, depth: int, timed: bool) -> Step:
        makers = [self._map, self._filter, self._flat_map, self._exchange, self._count]
        makers += [self._count_windows, self._part, self._ask]
        if not self._batch:
            makers.append(self._sum)
        if timed:
            makers += [self._windows, self._sessions, self._sort, self._delay]
        if depth > 0:
            makers += [self._broadcast, lambda: self._union(depth, timed)]
            makers.append(lambda: self._pairs(depth, timed))
            if timed:
                makers += [lambda: self._interval_join(depth), lambda: self._window_join(depth)]
        step: Step = self._pick(makers)()
        return step

    def _type(self) -> Any:
        return self._pick([RECORD, None])

    # ------------------------------------------------------------------------------ one stream

    def _map(self) -> Step:
        kind = self._type()
        text, function = self._pick(
            [
                ("v * 3 + 1", lambda r: (r[0], r[1], r[2] * 3 + 1)),
                ("v // 2", lambda r: (r[0], r[1], r[2] // 2)),
                ("v % 7", lambda r: (r[0], r[1], -r[2] % 7)),
                ("upper", lambda r: (r[0].upper(), r[1], r[2])),
                ("k[:1] + !", lambda r: (r[0][:1] + "!", r[1], r[2])),
                ("len", lambda r: (r[0], r[1], len(r[0]))),
                ("if", lambda r: (r[0], r[1], 1 if r[2] > 5 and r[0] else 2)),
            ]
        )
        return Step(
            f"map({text}, {kind})",
            lambda stream: stream.map(function, output_type=kind),
            lambda records: [(at, function(value)) for at, value in records],
        )

    def _filter(self) -> Step:
        text, function = self._pick(
            [
                ("v > 10", lambda r: r[2] > 10),
                ("odd", lambda r: r[2] % 2 == 1),
                ("in", lambda r: r[0] in ("a", "b", "é")),
                ("truth", lambda r: r[0] and r[2]),
            ]
        )
        return Step(
            f"filter({text})",
            lambda stream: stream.filter(function),
            lambda records: [record for record in records if function(record[1])],
        )

    def _flat_map(self) -> Step:
        def repeated(record: Record) -> Iterator[Record]:
            for n in range(record[2] % 3):
                yield record[0], record[1], n

        kind = self._type()
        text, function = self._pick(
            [
                ("generator", repeated),
                ("list", lambda r: [(r[0], r[1], r[2]), (r[0], r[1], 0)]),
                ("letters", lambda r: [(letter, r[1], 1) for letter in r[0][:3]]),
            ]
        )
        return Step(
            f"flat_map({text}, {kind})",
            lambda stream: stream.flat_map(function, output_type=kind),
            lambda records: [(at, new) for at, value in records for new in function(value)],
        )

    def _exchange(self) -> Step:
        text, function = self._pick(
            [
                ("rebalance", lambda s: s.rebalance()),
                ("rescale", lambda s: s.rescale()),
                ("shuffle", lambda s: s.shuffle()),
                ("at 1", lambda s: s.map(lambda r: r).set_parallelism(1)),
                ("disable_chaining", lambda s: s.map(lambda r: r).disable_chaining()),
                ("custom", lambda s: s.partition_custom(lambda k, n: len(k) % n, lambda r: r[0])),
            ]
        )
        return Step(text, function, lambda records: records)

    def _count(self) -> Step:
        state, kind = self._pick(["list", "reducing", "aggregating"]), self._type()
        return Step(
            f"count by {state} state, {kind}",
            lambda s: s.key_by(lambda r: r[0], Types.STRING()).process(Counted(state), kind),
            numbered,
            timed=False,
        )

    def _sum(self) -> Step:
        by = self._pick([0, lambda r: r[0]])
        text, total = self._pick(
            [
                ("sum", lambda keyed: keyed.sum(1)),
                ("reduce", lambda keyed: keyed.reduce(lambda a, b: (a[0], a[1] + b[1], 0))),
            ]
        )
        return Step(
            f"{text} by {'field' if by == 0 else 'function'}",
            lambda s: total(s.map(lambda r: (r[0], 1, 0), output_type=RECORD).key_by(by)),
            numbered,
            timed=False,
        )

    def _count_windows(self) -> Step:
        size, kind = self._pick([1, 2, 5]), self._type()

        def apply(stream: DataStream) -> DataStream:
            counts = stream.map(lambda r: (r[0], 1, 0), output_type=kind).key_by(lambda r: r[0])
            return counts.count_window(size).reduce(lambda a, b: (a[0], a[1] + b[1], 0))

        def expect(records: Timed) -> Timed:
            counts = Counter(value[0] for _, value in records)
            return [(0, (key, size, 0)) for key, n in counts.items() for _ in range(n // size)]

        return Step(f"count_window({size}), {kind}", apply, expect, timed=False)

    def _part(self) -> Step:
        def apply(stream: DataStream) -> DataStream:
            parted = stream.process(Parted(), RECORD)
            return parted.union(parted.get_side_output(SIDE))

        return Step(
            "side output",
            apply,
            lambda records: [(at, (k, n, v if v % 3 else v + 1)) for at, (k, n, v) in records],
        )

    def _ask(self) -> Step:
        wait = self._pick([AsyncDataStream.ordered_wait, AsyncDataStream.unordered_wait])
        capacity, kind = self._pick([1, 3, 100]), self._type()
        return Step(
            f"{wait.__name__}({capacity}, {kind})",
            lambda stream: wait(stream, Asked(), Time.seconds(60), capacity, kind),
            lambda records: [record for record in records for _ in range(record[1][2] % 3)],
        )

    def _windowed(self, text: str, assigner: Any, expect: Callable[[Timed], Timed]) -> Step:
        lateness, kind = self._pick([0, 100]), self._type()  # no record is late
        method, result = self._pick(
            [
                ("process", lambda w: w.process(Window(), kind)),
                ("aggregate", lambda w: w.aggregate(Total(), OfWindow(), output_type=kind)),
                (
                    "reduce",
                    lambda w: w.reduce(lambda a, b: (a[0], a[1] + b[1], a[2] + b[2]), OfWindow()),
                ),
            ]
        )

        def apply(stream: DataStream) -> DataStream:
            if method == "reduce":
                stream = stream.map(lambda r: (r[0], 1, r[2]))
            windows = stream.key_by(lambda r: r[0]).window(assigner)
            return result(windows.allowed_lateness(lateness))

        return Step(f"{text}.{method}({kind}), lateness {lateness}", apply, expect)

    def _windows(self) -> Step:
        size, slide = self._pick([(100, 100), (1000, 1000), (100, 50), (100, 30), (30, 70)])
        sizes = [Time.milliseconds(ms) for ms in (size, slide)]
        assigner: Any = SlidingEventTimeWindows.of(*sizes)
        if size == slide:
            assigner = TumblingEventTimeWindows.of(sizes[0])
        text = f"windows({size}, {slide})"
        return self._windowed(text, assigner, lambda records: sliding(records, size, slide))

    def _sessions(self) -> Step:
        gap = self._pick([15, 60, 300])
        assigner = EventTimeSessionWindows.with_gap(Time.milliseconds(gap))
        return self._windowed(f"sessions({gap})", assigner, lambda records: sessions(records, gap))

    def _sort(self) -> Step:
        kind = self._type()
        return Step(
            f"totals by time, {kind}",
            lambda stream: stream.key_by(lambda r: r[0]).process(Sorted(), kind),
            running_totals,
        )

    def _delay(self) -> Step:
        by_ms, kind = self._pick([0, 10, 500]), self._type()

        def apply(stream: DataStream) -> DataStream:
            return stream.process(Stamped(), kind).key_by(lambda r: r[0]).process(Delayed(by_ms))

        return Step(
            f"delay({by_ms}), {kind}",
            apply,
            lambda records: [(at + by_ms, (k, at + by_ms, v)) for at, (k, _, v) in records],
        )

    # ---------------------------------------------------------------------------- multiple streams

    def _union(self, depth: int, timed: bool) -> Step:
        branch = self.steps(depth - 1, timed)
        return Step(
            f"union({text_of(branch)})",
            lambda stream: stream.union(applied(branch, stream)),
            lambda records: records + expected(branch, records),
            timed=all(step.timed for step in branch),
        )

    def _broadcast(self) -> Step:
        """Multiply each value by the length of its key, taken from a broadcast stream."""

        def apply(stream: DataStream) -> DataStream:
            factors = stream.map(lambda r: (r[0], 0, len(r[0])), output_type=RECORD)
            both = stream.key_by(lambda r: r[0]).connect(factors.broadcast(FACTORS))
            return both.process(Multiplied(), RECORD)

        return Step(
            "broadcast",
            apply,
            lambda records: [(0, (k, n, v * len(k))) for _, (k, n, v) in records],
            timed=False,
        )

    def _pairs(self, depth: int, timed: bool) -> Step:
        branch, kind = self.steps(depth - 1, timed), self._type()

        def apply(stream: DataStream) -> DataStream:
            few = stream.filter(lambda r: r[2] % 5 == 0)
            others = applied(branch, few).filter(lambda r: r[1] % 50 == 0)
            both = few.key_by(lambda r: r[0]).connect(others.key_by(lambda r: r[0]))
            return both.process(Paired(), kind)

        def expect(records: Timed) -> Timed:
            few = [record for record in records if record[1][2] % 5 == 0]
            others = by_key([record for record in expected(branch, few) if record[1][1] % 50 == 0])
            return [
                (0, (key, n - m, v * 2 + w))
                for _, (key, n, v) in few
                for _, (_, m, w) in others.get(key, ())
            ]

        return Step(f"pairs({text_of(branch)}), {kind}", apply, expect, timed=False)

    def _timed_branch(self, depth: int) -> list[Step]:
        while True:
            branch = self.steps(depth - 1)
            if all(step.timed for step in branch):
                return branch

    def _interval_join(self, depth: int) -> Step:
        branch = self._timed_branch(depth)

        def apply(stream: DataStream) -> DataStream:
            others = applied(branch, stream).key_by(lambda r: r[0])
            near = stream.key_by(lambda r: r[0]).interval_join(others)
            near = near.between(Time.milliseconds(-10), Time.milliseconds(20))
            return near.process(lambda a, b: (a[0], a[1], a[2] - b[2]))

        return Step(
            f"interval_join({text_of(branch)})",
            apply,
            lambda records: joined(records, branch, lambda at, then: -10 <= then - at <= 20, max),
        )

    def _window_join(self, depth: int) -> Step:
        branch = self._timed_branch(depth)

        def apply(stream: DataStream) -> DataStream:
            both = stream.join(applied(branch, stream)).where(lambda r: r[0])
            windows = both.equal_to(lambda r: r[0]).window(
                TumblingEventTimeWindows.of(Time.milliseconds(50))
            )
            return windows.apply(lambda a, b: (a[0], a[1], a[2] - b[2]))

        return Step(
            f"window join({text_of(branch)})",
            apply,
            lambda records: joined(
                records,
                branch,
                lambda at, then: at // 50 == then // 50,
                lambda at, _: at // 50 * 50 + 49,
            ),
        )


def joined(
    records: Timed,
    branch: list[Step],
    are_near: Callable[[int, int], bool],
    time_of: Callable[[int, int], int],
) -> Timed:
    others = by_key(expected(branch, records))
    return [
        (time_of(at, then), (key, number, value - other))
        for at, (key, number, value) in records
        for then, (_, _, other) in others.get(key, ())
        if are_near(at, then)
    ]


# ------------------------------------------------------------------------------------- jobs


class Job:
    """A random program with its expected output and its injected failures and restarts."""

    def __init__(self, seed: int, directory: str) -> None:
        self._chance = chance = random.Random(seed)
        self._directory = directory
        self._batch = chance.random() < 0.25
        programs = Programs(chance, self._batch)
        while True:
            self.records, self.steps = programs.records(), programs.steps(2)
            try:
                timed = expected(self.steps, [(record[1], record) for record in self.records])
            except OverflowError:
                continue
            break
        self.expected = Counter(value for _, value in timed)
        self._source = chance.choice(["collection", "typed", "rebalanced", "text"])
        self._interval_ms = 0 if self._batch else chance.choice([0, 10, 50])
        self._moves = 0 if self._batch else chance.choice([0, 0, 1, 2])
        #: Record number at which a function fails once -> whether its process is also killed.
        self._failures: dict[int, bool] = {}
        if self._interval_ms and self.records:
            for _ in range(chance.randrange(3)):
                self._failures[chance.choice(self.records)[1]] = chance.random() < 0.5
        self.text = (
            f"{text_of(self.steps)}\n  {len(self.records)} records, {self._source}, "
            f"{'BATCH' if self._batch else 'STREAMING'}, "
            f"checkpoints: {self._interval_ms}, failures: {self._failures}"
        )

    def run(self) -> Counter[Record]:
        """Run the job and return its output."""
        if not self._moves:
            with self._program().execute_and_collect() as results:
                return Counter(results)
        savepoint: str | None = None
        for moves_left in range(self._moves, -1, -1):
            lines = self._program(savepoint).map(repr, output_type=Types.STRING())
            sink = FileSink.for_row_format(
                f"{self._directory}/out", Encoder.simple_string_encoder()
            )
            lines.sink_to(sink.build())
            client = lines.get_execution_environment().execute_async()
            if not moves_left or not (savepoint := self._stop(client)):
                client.get_job_execution_result().result()
                break
        written = [path for path in Path(self._directory, "out").rglob("*") if path.is_file()]
        assert not [path for path in written if path.name.startswith(".")], (
            "hidden files remain in the output"
        )
        return Counter(
            ast.literal_eval(line) for path in written for line in path.read_text().splitlines()
        )

    def _stop(self, client: Any) -> str | None:
        """Stop the job and return the savepoint path, or `None` if the job finished first."""
        after_s = self._chance.random() / 2
        while client.get_job_status().result().name != "FINISHED":
            time.sleep(after_s)
            try:
                savepoint: str = client.stop_with_savepoint(False, self._directory).result()
                return savepoint
            except FlowyarnError:
                continue  # the job is not running yet, is restarting or is finishing
        return None

    def _program(self, savepoint: str | None = None) -> DataStream:
        """Build the program with a new random configuration."""
        pick, options = self._chance.choice, Configuration()
        parallelism = pick([1, 1, 2, 2, 3])
        for key, values in {
            "state.backend.type": ["hashmap", "rocksdb"],
            "python.vectorization.enabled": ["true", "false"],
            "pipeline.object-reuse": ["false", "false", "true"],
            "execution.buffer-timeout.interval": ["0 ms", "100 ms"],
            "pipeline.operator-chaining.enabled": ["true", "true", "false"],
        }.items():
            options.set_string(key, pick(values))
        self.text += f"\n  at {parallelism}: {options.to_dict()}"
        if savepoint:
            options.set_string("execution.state-recovery.path", savepoint)
        env = StreamExecutionEnvironment.get_execution_environment(options)
        env.set_parallelism(parallelism)
        if self._batch:
            env.set_runtime_mode(RuntimeExecutionMode.BATCH)
        if self._interval_ms:
            env.enable_checkpointing(self._interval_ms)
            env.set_restart_strategy(RestartStrategies.fixed_delay_restart(5, 1))
        times = WatermarkStrategy.for_bounded_out_of_orderness(Duration.of_millis(DISORDER_MS))
        times = times.with_timestamp_assigner(lambda record, _: record[1])
        stream = self._read(env).assign_timestamps_and_watermarks(times)
        if self._failures or self._moves:
            stream = stream.map(self._accident(dies=parallelism > 1), output_type=RECORD)
        return applied(self.steps, stream)

    def _read(self, env: StreamExecutionEnvironment) -> DataStream:
        if self._source != "text":
            kind = None if self._source == "collection" else RECORD
            stream = env.from_collection(self.records, kind)
            return stream.rebalance() if self._source == "rebalanced" else stream
        path = Path(self._directory, "records")
        path.write_text("".join(f"{k},{n},{v}\n" for k, n, v in self.records))
        return env.read_text_file(str(path)).map(
            lambda line: (line.split(",")[0], int(line.split(",")[1]), int(line.split(",")[2]))
        )

    def _accident(self, dies: bool) -> Callable[[Record], Record]:
        """Return an identity function that injects the failures and slows the stream down."""
        directory, failures = self._directory, self._failures

        def accident(record: Record) -> Record:
            number = record[1]
            if number in failures and not (tried := Path(directory, f"tried {number}")).exists():
                tried.touch()
                if dies and failures[number]:
                    os.kill(os.getpid(), signal.SIGKILL)
                raise ValueError("not yet")
            if number % 7 == 0:
                time.sleep(0.001)
            return record

        return accident


def differences(seed: int, jobs: int) -> Iterator[str]:
    """Run random jobs and yield a description of each failure or wrong result."""
    for number in range(seed, seed + jobs):
        with tempfile.TemporaryDirectory() as directory:
            job = Job(number, directory)
            try:
                actual = job.run()
            except FlowyarnError as error:
                yield f"seed {number}: {job.text}\n  {error}"
                continue
        if actual != job.expected:
            more, less = actual - job.expected, job.expected - actual
            yield (
                f"seed {number}: {job.text}\n  too many: {more.total()}, as {more.most_common(5)}\n"
                f"  missing: {less.total()}, as {less.most_common(5)}"
            )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--jobs", type=int, default=100)
    failures = 0
    for difference in differences(**vars(parser.parse_args())):
        failures += 1
        print(difference, flush=True)
    print(f"{failures} differ or fail")
