"""Kafka-to-Kafka JSON window job, compared with Flink Java and PyFlink.

Run this benchmark through kafka_copy.py. All contenders use the same broker and input, checkpoint
every second, and must produce the same results.
"""

from __future__ import annotations

import json
import random
import subprocess
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import measure
from run import JAVA_OPENS, PYFLINK, pyflink_environ

HERE = Path(__file__).parent
SENSORS = 1_000
#: Readings per second of event time.
PER_SECOND = 1_000

#: CPU seconds, wall seconds and output topic of a run.
Run = tuple[float, float, str]


def readings(count: int, partition: int) -> Any:
    """Yield the readings of a partition (every second reading) in timestamp order."""
    rng = random.Random(partition)
    for number in range(partition, count, 2):
        yield json.dumps(
            {
                "id": f"sensor_{rng.randrange(SENSORS)}",
                "ts": 1_700_000_000_000 + number * 1000 // PER_SECOND,
                "temp": round(rng.gauss(20, 8), 2),
            }
        )


def compare_windows(kafka: Any, records: int, rounds: int, parallelisms: list[int]) -> None:
    """Print the CPU time and wall time per record of each contender."""
    subprocess.run([HERE / "peers" / "install", "flink", "pyflink"], check=True)
    topic, few = kafka.new_topic(2), kafka.new_topic(2)
    for target, count in ((topic, records), (few, 1000)):  # small, but read like a large input
        for partition in range(2):
            kafka.write(target, readings(count, partition), partition=partition)

    def python(
        *options: str,
        interpreter: str = sys.executable,
        program: Path = HERE / "json_window.py",
        environ: Mapping[str, str] = {},
    ) -> Callable[[int], Run]:
        def once(source: str, parallelism: int) -> Run:
            target = kafka.new_topic(2)
            job = [str(program), kafka.address, source, target, str(parallelism)]
            measured = measure.run([interpreter, *job, *options], **environ)
            return measured.cpu_s, measured.wall_s, target

        def run(parallelism: int) -> Run:
            base, full = once(few, parallelism), once(topic, parallelism)
            return full[0] - base[0], full[1] - base[1], full[2]

        return run

    def java(parallelism: int) -> Run:
        """Measure the third run in one JVM, which is warm by then."""
        pairs = [(source, kafka.new_topic(2)) for _ in range(3) for source in (few, topic)]
        libraries = f"{HERE}/peers/flink/target/classes:{HERE}/peers/flink/target/lib/*"
        command = ["java", *JAVA_OPENS, "-Xmx1g", "-cp", libraries, "bench.KafkaWindow"]
        topics = [name for pair in pairs for name in pair]
        measured = measure.run([*command, kafka.address, str(parallelism), *topics])
        base, full = map(json.loads, measured.output.splitlines()[-2:])
        return full["cpu"] - base["cpu"], full["wall"] - base["wall"], pairs[-1][1]

    contenders = {
        "flowyarn, fields": python(),
        "flowyarn, functions": python("--functions"),
        "Flink Java 1.20": java,
        "PyFlink, thread mode": python(
            "--functions",
            interpreter=PYFLINK,
            program=HERE / "peers" / "pyflink_json_window.py",
            environ=pyflink_environ(),
        ),
    }
    for parallelism in parallelisms:
        runs_by_name: dict[str, list[Run]] = {name: [] for name in contenders}
        results = None
        for _ in range(rounds):
            for name, run in contenders.items():
                runs_by_name[name].append(run(parallelism))
                actual = sorted(
                    (reading["id"], reading["temp"])
                    for reading in map(
                        json.loads, (m.value() for m in kafka.read(runs_by_name[name][-1][2]))
                    )
                )
                results = results or actual
                assert actual == results, (
                    f"{name}: expected {len(results)} matching results, got {len(actual)}"
                )
        ours = runs_by_name["flowyarn, fields"]
        for name, runs in runs_by_name.items():
            for metric, index in (("CPU", 0), ("wall", 1)):
                spent = [run[index] / records * 1e6 for run in runs]
                ratios = [
                    run[index] / our_run[index] for run, our_run in zip(runs, ours, strict=True)
                ]
                print(
                    f"p{parallelism} {name:20} {metric:4} {measure.spread(spent)} us/record; "
                    f"relative to flowyarn with fields: {measure.spread(ratios)}",
                    flush=True,
                )
