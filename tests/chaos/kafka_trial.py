"""Chaos run of a Kafka-to-Kafka job, with faults in the brokers too."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Event, Thread
from typing import Any, Final

from confluent_kafka import KafkaError, Producer
from kafka_server import KafkaCluster, KafkaServer
from services import service_directory
from standalone import StandaloneCluster

from tests.chaos.faults import Faults
from tests.chaos.kafka_answers import copied
from tests.chaos.records import PARTITIONS, partition_of, records
from tests.chaos.trial import Trial

#: The input rate in records per second, and the number of records written at a time.
_PER_SECOND: Final = 1_000
_CHUNK: Final = 20
#: Range of a broker's downtime in seconds. Other brokers take over after 2 s.
_AWAY_S: Final = (0.0, 5.0)


class KafkaFaults(Faults):
    """A fault injector that also kills and suspends Kafka brokers.

    Args:
        brokers: The brokers of the Kafka cluster.
        arguments: Passed to `Faults`.
    """

    def __init__(self, brokers: list[KafkaServer], *arguments: Any) -> None:
        super().__init__(*arguments)
        self._brokers = brokers

    def _break_something(self) -> None:
        if self._chance.random() < 0.7:
            super()._break_something()
            return
        broker, killed = self._chance.choice(self._brokers), self._chance.random() < 0.7
        with suppress(ProcessLookupError):  # the broker is already down
            broker.signal(signal.SIGKILL if killed else signal.SIGSTOP)
            recover = (
                Thread(target=_start, args=[broker]).start if killed else partial(_wake, broker)
            )
            away_s = self._later(_AWAY_S, recover)
            fault = "killed and down" if killed else "suspended"
            self._record_fault(f"broker on port {broker.port} {fault} for {away_s:.1f} s")


def _start(broker: KafkaServer) -> None:
    """Start a broker. This is slow, so other faults may occur in the meantime."""
    with suppress(AssertionError):  # the broker was killed again before it became ready
        broker.start()


def _wake(broker: KafkaServer) -> None:
    with suppress(ProcessLookupError):
        broker.signal(signal.SIGCONT)


class KafkaTrial(Trial):
    """A run that copies a topic while the topic is being written."""

    intervals = ("300 ms",)

    def __init__(self, seed: int, **others: bool) -> None:
        super().__init__(seed, **others)
        self._job = "kafka_job.py"

    def run(self) -> list[str]:
        with service_directory() as directory:
            self._cluster = KafkaCluster("kafka", directory)
            self._kafka = self._cluster.brokers[0]
            try:
                self._cluster.start()
                self._input = self._kafka.new_topic(PARTITIONS)
                self._output = self._kafka.new_topic(3)
                return super().run()
            finally:
                self._cluster.stop()

    def _arguments(self, out: Path) -> list[Any]:
        topics = ["--input", self._input, "--output", self._output]
        return ["--records", self.count, "--servers", self._kafka.address, *topics]

    def _faults(self, cluster: StandaloneCluster, spare: str) -> Faults:
        arguments = cluster, self._checkpoints, self._chance, self._say, spare
        return KafkaFaults(self._cluster.brokers, *arguments)

    def _disturb(self, cluster: StandaloneCluster) -> list[str]:
        with self._growing_input():
            return super()._disturb(cluster)

    def _problems(self, out: Path) -> list[str]:
        self._cluster.start()  # the last broker that was killed may still be down
        rows = (map(int, message.value().split()) for message in self._kafka.read(self._output))
        return list(copied(records(self.count), [(key, *others) for key, *others in rows]))

    @contextmanager
    def _growing_input(self) -> Iterator[None]:
        """Write the input in a background thread, each record exactly once and in order."""
        ended, fatal = Event(), []

        def on_error(error: KafkaError) -> None:
            if error.fatal():
                fatal.append(error)

        def write() -> None:
            settings = {"enable.idempotence": True, "message.timeout.ms": 0, "log_level": 0}
            servers = {"bootstrap.servers": self._kafka.address}
            producer = Producer({**servers, **settings, "error_cb": on_error})
            for record in records(self.count):
                if record.number % _CHUNK == 0:
                    producer.poll(0)
                    if ended.wait(_CHUNK / _PER_SECOND):
                        break
                value = f"{record.key} {record.number}"
                producer.produce(self._input, value, partition=partition_of(record))
            while producer.flush(0.1) and not ended.is_set():
                pass  # brokers are unavailable

        writer = Thread(target=write)
        writer.start()
        try:
            yield
        finally:
            ended.set()
            writer.join()
        assert not fatal, f"the input could not be written: {fatal}"
