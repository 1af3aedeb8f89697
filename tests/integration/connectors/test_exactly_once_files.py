"""Exactly-once delivery with monitored directories, compaction and a hybrid source."""

from __future__ import annotations

import itertools
import signal
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from kafka_server import KafkaServer
from processes import await_condition, forked_by

from flowyarn.common import (
    Duration,
    Encoder,
    RestartStrategies,
    SimpleStringSchema,
    Time,
    Types,
    WatermarkStrategy,
)
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.file_system import (
    BucketAssigner,
    FileCompactor,
    FileCompactStrategy,
    FileSink,
    FileSource,
    RollingPolicy,
    StreamFormat,
)
from flowyarn.datastream.connectors.hybrid_source import HybridSource
from flowyarn.datastream.connectors.kafka import KafkaSource
from flowyarn.datastream.functions import ProcessWindowFunction
from flowyarn.datastream.window import TumblingEventTimeWindows

pytestmark = pytest.mark.integration


def restarting(env: StreamExecutionEnvironment) -> StreamExecutionEnvironment:
    env.enable_checkpointing(50)
    env.set_restart_strategy(RestartStrategies.fixed_delay_restart(20, 50))
    return env


def compacted(directory: Path) -> FileSink:
    builder = FileSink.for_row_format(str(directory), Encoder.simple_string_encoder())
    builder.with_bucket_assigner(BucketAssigner.base_path_bucket_assigner())
    builder.with_rolling_policy(RollingPolicy.on_checkpoint_rolling_policy())
    strategy = FileCompactStrategy.builder().enable_compaction_on_checkpoint(3).build()
    return builder.enable_compact(strategy, FileCompactor.concat_file_compactor()).build()


class Reader(threading.Thread):
    """A thread that polls the visible files in a directory and records duplicate lines."""

    def __init__(self, directory: Path) -> None:
        super().__init__(daemon=True)
        self.directory = directory
        self.twice: list[str] = []
        self.stopped = threading.Event()

    def lines(self) -> list[str]:
        files = self.directory.glob("[!.]*") if self.directory.exists() else []
        return [line for path in files for line in path.read_text().splitlines()]

    def has(self, count: int) -> bool:
        return len(self.lines()) >= count

    def run(self) -> None:
        while not self.stopped.wait(0.01):
            lines = self.lines()
            self.twice += {line for line in lines if lines.count(line) > 1} if lines else ()

    def stop(self) -> None:
        self.stopped.set()
        self.join()


def test_monitored_directory_is_copied_exactly_once_by_a_compacting_file_sink(
    start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    cluster = start_cluster(task_managers=2, slots=1)
    watched, out = tmp_path / "in", tmp_path / "out"
    watched.mkdir()

    def drop(number: int) -> None:
        (tmp_path / str(number)).write_text("".join(f"{number}:{i}\n" for i in range(3)))
        (tmp_path / str(number)).rename(watched / str(number))

    env = restarting(cluster.environment())
    env.set_parallelism(2)
    lines = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(watched))
    source = lines.monitor_continuously(Duration.of_millis(30)).build()
    stream = env.from_source(source, WatermarkStrategy.no_watermarks(), "lines")
    stream.rebalance().sink_to(compacted(out))
    client = env.execute_async("compacted")
    reader = Reader(out)
    reader.start()

    def restarted(times: int) -> bool:
        return int(client._rest.get(f"/jobs/{client.get_job_id()}")["restarts"]) >= times

    numbers = itertools.count()
    expected: list[str] = []
    victims = [cluster.job_manager, *cluster.processes[1:3]]  # coordinators first, then slots
    for kills, victim in enumerate(victims, 1):
        seen = len(expected)
        for number in itertools.islice(numbers, 10):
            drop(number)
            expected += [f"{number}:{i}" for i in range(3)]
        await_condition(partial(reader.has, seen + 1))
        forked_by(victim)[0].send_signal(signal.SIGKILL)
        await_condition(partial(restarted, kills))
    await_condition(partial(reader.has, len(expected)))
    client.cancel().result()
    reader.stop()
    assert sorted(reader.lines()) == sorted(expected)
    assert reader.twice == []
    assert not list(out.glob(".*")), "no hidden files should remain"
    assert len(list(out.iterdir())) < next(numbers), "files should have been compacted"


class Window(ProcessWindowFunction):  # type: ignore[type-arg]
    def process(self, key: Any, context: Any, elements: Any) -> Any:
        yield f"{context.window().start}: {len(list(elements))}"


def hybrid(env: StreamExecutionEnvironment, directory: Path, topic: KafkaSource) -> DataStream:
    files = FileSource.for_record_stream_format(StreamFormat.text_line_format(), str(directory))
    source = HybridSource.builder(files.build()).add_source(topic).build()
    times = WatermarkStrategy.for_monotonous_timestamps()
    times = times.with_timestamp_assigner(lambda value, _: int(value))
    return env.from_source(source, times, "orders")


@pytest.mark.extended
def test_hybrid_file_and_kafka_source_is_exactly_once(
    kafka: KafkaServer, start_cluster: Callable[..., Any], tmp_path: Path
) -> None:
    history, out, go = tmp_path / "history", tmp_path / "out", tmp_path / "go"
    history.mkdir()
    for begin in range(0, 1000, 250):
        (history / f"{begin:04}").write_text("\n".join(map(str, range(begin, begin + 250))))
    topic = kafka.new_topic(2)
    builder = KafkaSource.builder().set_bootstrap_servers(kafka.address).set_topics(topic)
    live = builder.set_value_only_deserializer(SimpleStringSchema()).build()
    cluster = start_cluster(task_managers=2, slots=1)
    env = restarting(cluster.environment())
    env.set_parallelism(2)

    def slow(value: str) -> str:
        import time

        if not go.exists():
            time.sleep(0.002)
        return value

    stream = hybrid(env, history, live).map(slow, output_type=Types.STRING())
    hundreds = TumblingEventTimeWindows.of(Time.milliseconds(100))
    windows = stream.key_by(lambda _: 0).window(hundreds)
    windows.process(Window(), output_type=Types.STRING()).sink_to(compacted(out))
    client = env.execute_async("hybrid")
    reader = Reader(out)

    def restarts() -> int:
        return int(client._rest.get(f"/jobs/{client.get_job_id()}")["restarts"])

    # Kill one slot while the job reads the files, and another while it reads the topic.
    await_condition(lambda: reader.lines())
    forked_by(cluster.processes[1])[0].send_signal(signal.SIGKILL)
    await_condition(lambda: restarts() == 1)
    go.touch()
    for partition in (0, 1):
        values = [str(1000 + i) for i in range(500) if i % 2 == partition]
        kafka.write(topic, values, partition=partition)
    await_condition(lambda: "1300: 100" in reader.lines())
    forked_by(cluster.processes[2])[0].send_signal(signal.SIGKILL)
    await_condition(lambda: restarts() == 2)
    for partition in (0, 1):
        kafka.write(topic, [str(2000 + partition)], partition=partition)
    await_condition(lambda: "1400: 100" in reader.lines())
    client.cancel().result()
    assert sorted(reader.lines()) == sorted(f"{begin}: 100" for begin in range(0, 1500, 100))
