"""A Kafka broker with nested events as JSON, and a counter of completed checkpoints."""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import duckdb

from .events import Events

PARTITIONS = 2
_TIMEOUT_S = 120
_POLL_INTERVAL_S = 0.5


@contextmanager
def broker() -> Iterator[str]:
    """Run a broker with `scripts/services`, and yield its address."""
    sys.path.append(str(Path(__file__).parents[2] / "tests" / "support"))
    from kafka_server import KafkaServer

    with KafkaServer.running("kafka") as server:
        yield server.address


def fill_topic(address: str, events: Events) -> None:
    """Create the topic `events.name`, and distribute the events round-robin."""
    from confluent_kafka import Producer
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": address})
    admin.create_topics([NewTopic(events.name, PARTITIONS)])[events.name].result(_TIMEOUT_S)
    errors: list[object] = []
    producer = Producer(
        {
            "bootstrap.servers": address,
            "enable.idempotence": True,
            "delivery.report.only.error": True,
            "on_delivery": lambda error, _: errors.append(error),
        }
    )
    path = events.directory / "events" / "data.parquet"
    with duckdb.connect(config={"threads": 1}) as database:
        cursor = database.execute(f"SELECT to_json(event) FROM '{path}' AS event")
        while rows := cursor.fetchmany(50_000):
            for number, (message,) in enumerate(rows):
                producer.produce(events.name, message, partition=number % PARTITIONS)
            if producer.flush(_TIMEOUT_S) or errors:
                raise RuntimeError(f"cannot write to topic {events.name}: {errors[:1]}")


@contextmanager
def completed_checkpoints(directory: Path) -> Iterator[set[Path]]:
    """Yield a set that collects the periodic checkpoints below a directory during the block.

    A checkpoint must exist at two consecutive polls. This excludes the final checkpoint of a
    bounded job, which is deleted at once.
    """
    completed: set[Path] = set()
    stopped = threading.Event()

    def poll() -> None:
        previous: set[Path] = set()
        while not stopped.wait(_POLL_INTERVAL_S):
            try:
                current = set(directory.glob("*/chk-*/_metadata"))
            except FileNotFoundError:
                continue
            completed.update(previous & current)
            previous = current

    thread = threading.Thread(target=poll)
    thread.start()
    try:
        yield completed
    finally:
        stopped.set()
        thread.join()
