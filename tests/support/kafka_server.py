"""A real Kafka broker for tests, run by scripts/services in its own directory."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path
from typing import Any
from uuid import uuid4

import psutil
from deadline import DEADLINE_S
from services import Service


class KafkaServer(Service):
    """A Kafka broker, either standalone or part of a `KafkaCluster`.

    Attributes:
        address: The address of the plaintext listener. In a cluster, the comma-separated addresses
            of all brokers.
    """

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(name, directory)
        self.address = f"127.0.0.1:{self.port}"
        self._tls_address = f"127.0.0.1:{self.port + 2}"
        self._certificate = str(self.directory / "data" / "ca.pem")
        self._replicas = 1
        # Some tests create ACLs.
        self._environ["KAFKA_SUPERUSER"] = "User:ANONYMOUS"

    @property
    def secure(self) -> dict[str, str]:
        """The client properties for the listener that requires TLS and a password."""
        return {
            "bootstrap.servers": self._tls_address,
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "flow",
            "sasl.password": self.password,
            "ssl.ca.location": self._certificate,
        }

    def join(self, ports: Sequence[int]) -> None:
        """Join the cluster of brokers with these ports. Call this before starting the broker."""
        self._environ["KAFKA_CLUSTER"] = " ".join(map(str, ports))
        self.address = ",".join(f"127.0.0.1:{port}" for port in ports)
        self._replicas = min(len(ports), 3)

    def use_version(self, version: str) -> None:
        """Select the broker's version. Call this before `trust` and before starting the broker."""
        self._environ["KAFKA_VERSION"] = version

    def limit_sessions(self, lifetime_ms: int) -> None:
        """Set `connections.max.reauth.ms` for a broker with Kerberos. Call this before starting."""
        self._environ["KAFKA_REAUTH_MS"] = str(lifetime_ms)

    def trust(self, realm: Path) -> dict[str, str]:
        """Accept users of the Kerberos realm in directory `realm`. Call this before starting.

        Returns:
            The Java client properties that a Flink program would use, without credentials.
        """
        self._environ["KAFKA_KERBEROS"] = str(realm)
        properties = {
            "bootstrap.servers": self._tls_address,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
        }
        if self._environ.get("KAFKA_VERSION", "").startswith("2."):
            return properties
        return properties | {
            "security.protocol": "SASL_SSL",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self._certificate,
        }

    @cached_property
    def admin(self) -> Any:
        """The admin client. It is cached because garbage collection cancels its pending
        requests.
        """
        from confluent_kafka.admin import AdminClient

        return AdminClient({"bootstrap.servers": self.address, "log_level": 0})

    def new_topic(self, partitions: int = 1, *, name: str = "", **config: str) -> str:
        """Create an empty topic and return its name, which is random by default."""
        from confluent_kafka import KafkaError, KafkaException
        from confluent_kafka.admin import NewTopic

        topic = name or f"t{uuid4().hex[:12]}"
        # Some tests write records that are decades old.
        request = NewTopic(
            topic, partitions, self._replicas, config={"retention.ms": "-1", **config}
        )
        try:
            self.admin.create_topics([request])[topic].result(DEADLINE_S)
        except KafkaException as error:
            # The client drops its bootstrap connection once it discovers the other brokers.
            if error.args[0].code() != KafkaError._DESTROY_BROKER:
                raise
            return self.new_topic(partitions, name=name, **config)
        return topic

    def write(self, topic: str, values: Iterable[str | bytes | None], **fields: Any) -> None:
        """Produce messages in order, passing `fields` to `Producer.produce`."""
        from confluent_kafka import Producer

        # Idempotence preserves the message order.
        settings = {"linger.ms": 5, "enable.idempotence": True, "queue.buffering.max.messages": 0}
        producer = Producer({"bootstrap.servers": self.address, **settings})
        for value in values:
            producer.produce(topic, value, **fields)
        assert producer.flush(DEADLINE_S) == 0

    def read(self, topic: str) -> list[Any]:
        """Return the committed messages up to the first open transaction, in partition order."""
        from confluent_kafka import Consumer, KafkaError, TopicPartition

        settings = {
            "group.id": "reader",
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
        }
        consumer = Consumer({"bootstrap.servers": self.address, **settings})
        partitions = consumer.list_topics(topic, DEADLINE_S).topics[topic].partitions
        consumer.assign([TopicPartition(topic, number, 0) for number in partitions])
        messages, ended = [], 0
        deadline = time.monotonic() + DEADLINE_S
        while ended < len(partitions):
            assert time.monotonic() < deadline, f"timed out before reaching the end of {topic}"
            for message in consumer.consume(1000, 1):
                if message.error() is None:
                    messages.append(message)
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    ended += 1
        consumer.close()
        return messages

    def read_with_java(self, topic: str, count: int) -> list[str]:
        """Return the first `count` committed values of partition 0, as a 2.x broker's own consumer
        reads them.
        """
        command = psutil.Process(self._started).cmdline()
        consumer = [
            *command[: command.index("kafka.Kafka")],
            *("kafka.tools.ConsoleConsumer", "--bootstrap-server", self.address, "--topic", topic),
            *("--partition", "0", "--offset", "earliest", "--max-messages", str(count)),
            *("--isolation-level", "read_committed"),
        ]
        return subprocess.run(
            consumer, capture_output=True, text=True, check=True, timeout=DEADLINE_S
        ).stdout.split()

    def committed(self, group: str, topic: str, partitions: int = 1) -> list[int]:
        """Return a group's committed offset per partition, or -1001 where it has none."""
        from confluent_kafka import Consumer, TopicPartition

        consumer = Consumer({"bootstrap.servers": self.address, "group.id": group})
        topic_partitions = [TopicPartition(topic, number) for number in range(partitions)]
        offsets = [
            partition.offset
            for partition in consumer.committed(topic_partitions, timeout=DEADLINE_S)
        ]
        consumer.close()
        return offsets


class KafkaCluster:
    """Three brokers that each replicate all data. Writes require two available brokers.

    Attributes:
        brokers: The brokers. Any of them can be used to access topics and their messages.
    """

    def __init__(self, name: str, directory: Path) -> None:
        self.brokers = [KafkaServer(name, directory / str(number)) for number in range(3)]
        for broker in self.brokers:
            broker.join([broker.port for broker in self.brokers])

    def start(self) -> None:
        """Start the stopped brokers concurrently, because they wait for each other."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(KafkaServer.start, self.brokers))

    def stop(self) -> None:
        """Stop all brokers concurrently, because the last broker cannot shut down cleanly alone."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(KafkaServer.stop, self.brokers))
