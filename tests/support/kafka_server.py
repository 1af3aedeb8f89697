"""A real Kafka broker for tests, started by scripts/services in a directory of its own."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from pathlib import Path
from typing import Any
from uuid import uuid4

from deadline import DEADLINE_S
from services import Service


class KafkaServer(Service):
    """A broker, alone or in a `KafkaCluster`.

    Attributes:
        address: of the listener in the clear; in a cluster, those of all brokers.
    """

    def __init__(self, name: str, directory: Path) -> None:
        super().__init__(name, directory)
        self.address = f"127.0.0.1:{self.port}"
        self._tls_address = f"127.0.0.1:{self.port + 2}"
        self._certificate = str(self.directory / "data" / "ca.pem")
        self._replicas = 1
        # Some tests make ACLs.
        self._environ["KAFKA_SUPERUSER"] = "User:ANONYMOUS"

    @property
    def secure(self) -> dict[str, str]:
        """Properties of a client for the other listener: TLS, and a password."""
        return {
            "bootstrap.servers": self._tls_address,
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "flow",
            "sasl.password": self.password,
            "ssl.ca.location": self._certificate,
        }

    def join(self, ports: Sequence[int]) -> None:
        """Belong to a cluster of brokers with these ports. Before it is started."""
        self._environ["KAFKA_CLUSTER"] = " ".join(map(str, ports))
        self.address = ",".join(f"127.0.0.1:{port}" for port in ports)
        self._replicas = min(len(ports), 3)

    def trust(self, realm: Path) -> dict[str, str]:
        """Let users of a Kerberos realm in, by its directory. Before it is started.

        Returns:
            What Flink's programs have as properties of such a user.
        """
        self._environ["KAFKA_KERBEROS"] = str(realm)
        login = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true"
        return {
            "bootstrap.servers": self._tls_address,
            "security.protocol": "SASL_SSL",
            "sasl.mechanism": "GSSAPI",
            "sasl.kerberos.service.name": "kafka",
            "sasl.jaas.config": f'{login} keyTab="{realm}/flow.keytab" principal="flow@FLOW.TEST";',
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self._certificate,
        }

    @cached_property
    def admin(self) -> Any:
        """(One that nobody holds takes its answers with it.)"""
        from confluent_kafka.admin import AdminClient

        return AdminClient({"bootstrap.servers": self.address, "log_level": 0})

    def new_topic(self, partitions: int = 1, **config: str) -> str:
        """An empty topic with a name of its own."""
        from confluent_kafka import KafkaError, KafkaException
        from confluent_kafka.admin import NewTopic

        name = f"t{uuid4().hex[:12]}"
        # Some tests write records that are decades old.
        wanted = NewTopic(name, partitions, self._replicas, config={"retention.ms": "-1", **config})
        try:
            self.admin.create_topics([wanted])[name].result(DEADLINE_S)
        except KafkaException as error:
            # The client drops the first server that it asked when it learns who the others are.
            if error.args[0].code() != KafkaError._DESTROY_BROKER:
                raise
            return self.new_topic(partitions, **config)
        return name

    def write(self, topic: str, values: Iterable[str | None], **fields: Any) -> None:
        """Messages, in order; `fields` are those of `Producer.produce`."""
        from confluent_kafka import Producer

        # Idempotence keeps the order.
        settings = {"linger.ms": 5, "enable.idempotence": True, "queue.buffering.max.messages": 0}
        producer = Producer({"bootstrap.servers": self.address, **settings})
        for value in values:
            producer.produce(topic, value, **fields)
        assert producer.flush(DEADLINE_S) == 0

    def read(self, topic: str) -> list[Any]:
        """The committed messages, each partition's in order; up to the first open transaction."""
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
            assert time.monotonic() < deadline, f"Kafka tells no end of {topic}"
            for message in consumer.consume(1000, 1):
                if message.error() is None:
                    messages.append(message)
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    ended += 1
        consumer.close()
        return messages

    def committed(self, group: str, topic: str, partitions: int = 1) -> list[int]:
        """The offsets of a group; -1001 where it has none."""
        from confluent_kafka import Consumer, TopicPartition

        consumer = Consumer({"bootstrap.servers": self.address, "group.id": group})
        wanted = [TopicPartition(topic, number) for number in range(partitions)]
        offsets = [one.offset for one in consumer.committed(wanted, timeout=DEADLINE_S)]
        consumer.close()
        return offsets


class KafkaCluster:
    """Three brokers, each with a copy of everything; two of them have to be there to write.

    Attributes:
        brokers: any of them can be asked for topics and their content.
    """

    def __init__(self, name: str, directory: Path) -> None:
        self.brokers = [KafkaServer(name, directory / str(number)) for number in range(3)]
        for broker in self.brokers:
            broker.join([one.port for one in self.brokers])

    def start(self) -> None:
        """Start those that do not run. They wait for each other."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(KafkaServer.start, self.brokers))

    def stop(self) -> None:
        """Stop all at once: the last one alone could not say goodbye."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(KafkaServer.stop, self.brokers))
