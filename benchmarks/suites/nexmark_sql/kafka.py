"""A Kafka topic with the nested events as JSON."""

from __future__ import annotations

import duckdb
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from .events import Events

PARTITIONS = 2
_TIMEOUT_S = 120


def fill_topic(address: str, events: Events) -> None:
    """Create the topic `events.name`, and distribute the events round-robin."""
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
