"""Kafka-to-Kafka throughput and latency, compared with a bare confluent-kafka loop.

    scripts/bench kafka [--records 2000000] [--rounds 5] [--parallelism 1 2]
        [--only latency|copy|window]

One broker runs on this machine. Each record of a topic (a 100-byte string) is read, passed to a
function and written to another topic. The baseline ("floor") runs one process per subtask. Each
process loops over `consume(1000)`, the function and `produce_batch`, without state or commits.
flowyarn runs with at-least-once and with exactly-once delivery, and checkpoints every second.

CPU time covers the whole process tree except the broker, minus the same run with ten records. The
contenders alternate within each round, and ratios are computed per round.

Latency: one process writes 1,000 timestamped records per second, an at-least-once job copies them,
and another process reads the copies. The first 40% of a run is warm-up. The job alternates with a
copy loop on the bare client, which shows the latency of the machine and the broker.

Windows: see kafka_window.py. That benchmark installs Flink.
"""

from __future__ import annotations

import argparse
import multiprocessing
import os
import random
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

#: The same producer settings as the sink uses.
PRODUCER = {
    "enable.idempotence": True,
    "delivery.report.only.error": True,
    "partitioner": "murmur2_random",
}
CONSUMER = {"group.id": "bench", "auto.offset.reset": "error", "enable.auto.commit": False}
TO_THE_END = {**CONSUMER, "enable.partition.eof": True}
COPIES = ("at-least-once", "exactly-once")


def change(text: str) -> str:
    """Swap the case of a string; this is the user function of every contender."""
    return text.swapcase()


def copy_bare(servers: str, source: str, target: str, partitions: list[int]) -> None:
    """Copy the partitions with the bare client, as one process of the baseline."""
    from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition

    producer = Producer({"bootstrap.servers": servers, **PRODUCER})
    consumer = Consumer({"bootstrap.servers": servers, **TO_THE_END})
    consumer.assign([TopicPartition(source, number, 0) for number in partitions])
    ended = 0
    while ended < len(partitions):
        messages = consumer.consume(1000, 0.1)
        outputs = []
        for message in messages:
            if message.error() is None:
                outputs.append({"value": change(message.value().decode())})
            else:
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                ended += 1
        while len(producer) > 90_000:
            producer.poll(0.05)
        accepted = producer.produce_batch(target, outputs)
        assert accepted == len(outputs), outputs
        producer.poll(0)
    assert producer.flush(60) == 0
    consumer.close()


def copy(servers: str, source: str, target: str, guarantee: str, parallelism: int) -> None:
    """Run the flowyarn copy job, which is unbounded if `guarantee` is `endless`."""
    from flowyarn.common import SimpleStringSchema, Types, WatermarkStrategy
    from flowyarn.datastream import StreamExecutionEnvironment
    from flowyarn.datastream.connectors.base import DeliveryGuarantee
    from flowyarn.datastream.connectors.kafka import (
        KafkaOffsetsInitializer,
        KafkaRecordSerializationSchema,
        KafkaSink,
        KafkaSource,
    )

    text = SimpleStringSchema()
    reader = KafkaSource.builder().set_bootstrap_servers(servers).set_topics(source)
    reader.set_value_only_deserializer(text)
    endless = guarantee == "endless"
    if not endless:
        reader.set_bounded(KafkaOffsetsInitializer.latest())
    schema = KafkaRecordSerializationSchema.builder().set_topic(target)
    writer = KafkaSink.builder().set_bootstrap_servers(servers).set_transactional_id_prefix(target)
    writer.set_record_serializer(schema.set_value_serialization_schema(text).build())
    writer.set_delivery_guarantee(DeliveryGuarantee("at-least-once" if endless else guarantee))

    env = StreamExecutionEnvironment.create_local_environment(parallelism)
    env.set_parallelism(parallelism)
    env.enable_checkpointing(1000)
    stream = env.from_source(reader.build(), WatermarkStrategy.no_watermarks(), "Kafka")
    stream.map(change, output_type=Types.STRING()).sink_to(writer.build())
    env.execute("copy")


def contend(kafka: Any, name: str, topic: str, parallelism: int) -> tuple[float, float]:
    """Run a contender once in separate processes and return its CPU and wall seconds."""
    import measure

    target = kafka.new_topic(2)
    command = [sys.executable, __file__, "--run", name, kafka.address, topic, target]
    measured = measure.run([*command, "--parallelism", str(parallelism)])
    assert count(kafka, target) == count(kafka, topic), f"{name} lost or duplicated records"
    kafka.admin.delete_topics([target])
    return measured.cpu_s, measured.wall_s


def count(kafka: Any, topic: str) -> int:
    """Return the number of committed records in a topic."""
    from confluent_kafka import Consumer, TopicPartition

    consumer = Consumer({"bootstrap.servers": kafka.address, **TO_THE_END})
    consumer.assign([TopicPartition(topic, number, 0) for number in (0, 1)])
    total = ended = 0
    while ended < 2:
        ends = [message.error() is not None for message in consumer.consume(10_000, 0.1)]
        total += ends.count(False)
        ended += ends.count(True)
    consumer.close()
    return total


def compare_copies(kafka: Any, records: int, rounds: int, parallelisms: list[int]) -> None:
    import measure

    topic, small_topic = kafka.new_topic(2), kafka.new_topic(2)
    text = "".join(random.Random(1).choices("abcdefgh", k=88))
    for target, count in ((topic, records), (small_topic, 10)):
        for number in range(2):
            half = (f"{i:012}{text}" for i in range(count // 2))
            kafka.write(target, half, partition=number)
    for parallelism in parallelisms:
        names = ("floor", *COPIES)
        timings: dict[str, list[tuple[float, float]]] = {name: [] for name in names}
        for _ in range(rounds):
            for name in names:
                base = contend(kafka, name, small_topic, parallelism)
                full = contend(kafka, name, topic, parallelism)
                timings[name].append((full[0] - base[0], full[1] - base[1]))
        for name in names:
            for metric, index in (("CPU", 0), ("wall", 1)):
                spent = [timing[index] / records * 1e6 for timing in timings[name]]
                against = "floor" if name != "exactly-once" else "at-least-once"
                ratios = [
                    theirs[index] / ours[index]
                    for theirs, ours in zip(timings[against], timings[name], strict=True)
                ]
                print(
                    f"p{parallelism} {name:14} {metric:4} {measure.spread(spread_of(spent))} "
                    f"us/record; speed relative to {against}: {measure.spread(ratios)}",
                    flush=True,
                )


def spread_of(values: list[float]) -> list[float]:
    return [round(value, 3) for value in values]


# ------------------------------------------------------------------------------------- latency


def write_paced(servers: str, topic: str, rate: int, seconds: float) -> None:
    """Write records at a fixed rate, each containing its scheduled send time."""
    from confluent_kafka import Producer

    # With few requests in flight, delayed records are batched together. Otherwise the broker, which
    # handles a connection's requests sequentially, would never catch up.
    producer = Producer({"bootstrap.servers": servers, "linger.ms": 0, **PRODUCER})
    begin = time.perf_counter_ns()
    for number in range(int(rate * seconds)):
        due = begin + number * 1_000_000_000 // rate
        time.sleep(max(0, due - time.perf_counter_ns()) / 1e9)
        producer.produce(topic, str(due))
        producer.poll(0)
    producer.flush(10)


def relay_bare(servers: str, source: str, target: str) -> None:
    """Copy messages one at a time indefinitely, as the latency baseline."""
    from confluent_kafka import Consumer, Producer, TopicPartition

    producer = Producer({"bootstrap.servers": servers, "linger.ms": 2, **PRODUCER})
    consumer = Consumer({"bootstrap.servers": servers, **CONSUMER})
    consumer.assign([TopicPartition(source, 0, 0)])
    while True:
        message = consumer.poll(1)
        if message is not None:
            producer.produce(target, change(message.value().decode()))
        producer.poll(0)


def latencies(kafka: Any, name: str, rate: int, seconds: float) -> list[float]:
    """Return the milliseconds from each record's scheduled time until its copy was read."""
    from confluent_kafka import Consumer, TopicPartition

    source, target = kafka.new_topic(1), kafka.new_topic(1)
    command = [sys.executable, __file__, "--run", name, kafka.address, source, target]
    with subprocess.Popen(command) as job:
        consumer = Consumer({"bootstrap.servers": kafka.address, **CONSUMER})
        consumer.assign([TopicPartition(target, 0, 0)])
        kafka.write(source, ["0"])
        assert consumer.poll(60) is not None, "the job did not copy any record"
        writer = multiprocessing.Process(
            target=write_paced, args=(kafka.address, source, rate, seconds)
        )
        writer.start()
        latencies_ms: list[float] = []
        while len(latencies_ms) < int(rate * seconds):
            message = consumer.poll(20)
            assert message is not None, f"received only {len(latencies_ms)} records"
            latencies_ms.append((time.perf_counter_ns() - int(message.value())) / 1e6)
        writer.join()
        consumer.close()
        job.terminate()
    return latencies_ms[len(latencies_ms) * 4 // 10 :]


def measure_latency(kafka: Any, rounds: int, seconds: float) -> None:
    names = {"relay": "bare loop", "endless": "flowyarn"}
    percentiles: dict[str, list[tuple[float, float]]] = {name: [] for name in names}
    for _ in range(rounds):
        for name, label in names.items():
            sorted_ms = sorted(latencies(kafka, name, 1000, seconds))
            p50, p99 = sorted_ms[len(sorted_ms) // 2], sorted_ms[len(sorted_ms) * 99 // 100]
            percentiles[name].append((p50, p99))
            print(
                f"  {label}: p50 {p50:.2f}, p99 {p99:.2f}, max {sorted_ms[-1]:.1f} ms", flush=True
            )
    for name, label in names.items():
        p50s, p99s = zip(*percentiles[name], strict=True)
        print(
            f"1000 records/s, {label}: p50 {statistics.median(p50s):.2f} ms, "
            f"p99 best {min(p99s):.2f} ms (median {statistics.median(p99s):.2f})"
        )


# ---------------------------------------------------------------------------------------- main


def run(name: str, servers: str, source: str, target: str, parallelism: int) -> None:
    """Run one contender in the process that was started for it."""
    if name == "relay":
        relay_bare(servers, source, target)
    if name != "floor":
        copy(servers, source, target, name, parallelism)
        return
    loops = [
        multiprocessing.Process(
            target=copy_bare,
            args=(
                servers,
                source,
                target,
                [partition for partition in (0, 1) if partition % parallelism == index],
            ),
        )
        for index in range(parallelism)
    ]
    for loop in loops:
        loop.start()
    for loop in loops:
        loop.join()
        assert loop.exitcode == 0


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--records", type=int, default=2_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--parallelism", type=int, nargs="+", default=[1, 2])
    parser.add_argument(
        "--seconds", type=float, default=20, help="duration of a latency run in seconds"
    )
    parser.add_argument("--only", choices=["copy", "latency", "window"])
    parser.add_argument("--run", nargs=4, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.run:
        run(*options.run, options.parallelism[0])
        return
    sys.path.append(str(Path(__file__).parents[1] / "tests" / "support"))
    from kafka_server import KafkaServer
    from services import service_directory

    with service_directory() as directory:
        kafka = KafkaServer("kafka", directory)
        kafka.start()
        try:
            print(f"load {os.getloadavg()[0]:.1f}")
            if options.only in (None, "copy"):
                compare_copies(kafka, options.records, options.rounds, options.parallelism)
            if options.only in (None, "latency"):
                measure_latency(kafka, options.rounds, options.seconds)
            if options.only in (None, "window"):
                from kafka_window import compare_windows

                compare_windows(kafka, options.records, options.rounds, options.parallelism)
            print(f"load {os.getloadavg()[0]:.1f}")
        finally:
            kafka.stop()


if __name__ == "__main__":
    main()
