"""Fault injection for a Kafka-to-Kafka job, and checks of its output topic."""

from __future__ import annotations

import os
import random
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil
from deadline import DEADLINE_S
from kafka_server import KafkaServer
from processes import await_condition, forked_by
from standalone import StandaloneCluster

from flowyarn.common import RestartStrategies, SimpleStringSchema, Types, WatermarkStrategy
from flowyarn.datastream import DataStream, StreamExecutionEnvironment
from flowyarn.datastream.connectors.base import DeliveryGuarantee
from flowyarn.datastream.connectors.kafka import (
    KafkaOffsetsInitializer,
    KafkaRecordSerializationSchema,
    KafkaSink,
    KafkaSource,
)
from flowyarn.datastream.functions import KeyedProcessFunction, RuntimeContext
from flowyarn.datastream.state import ValueStateDescriptor
from flowyarn.io.discard import DiscardingSink

#: The number of keys. Records have the form `key:number`, and each key has its own input partition.
KEYS = 3


class KeyOf(SimpleStringSchema):
    """A schema that serializes only the key of a record."""

    def serialize(self, element: str) -> bytes:
        return element.partition(":")[0].encode()


class Slow:
    """A value that is slow to pickle, which delays the completion of a checkpoint.

    Meanwhile, the sink has flushed its transaction and continues to write in the next transaction.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        time.sleep(random.uniform(0, 0.2))
        return Slow, ()


class Remembers(KeyedProcessFunction):
    def open(self, runtime_context: RuntimeContext) -> None:
        described = ValueStateDescriptor("slow", Types.PICKLED_BYTE_ARRAY())
        self._state = runtime_context.get_state(described)

    def process_element(self, value: str, ctx: KeyedProcessFunction.Context) -> Any:
        if self._state.value() is None:
            self._state.update(Slow())
        yield value


def sink(kafka: KafkaServer, topic: str, guarantee: DeliveryGuarantee) -> KafkaSink:
    """Return a sink that writes `key:...` strings with `key` as the message key."""
    schema = KafkaRecordSerializationSchema.builder().set_topic(topic)
    schema.set_key_serialization_schema(KeyOf())
    schema.set_value_serialization_schema(SimpleStringSchema())
    builder = KafkaSink.builder().set_bootstrap_servers(kafka.address)
    builder.set_delivery_guarantee(guarantee).set_transactional_id_prefix(topic)
    return builder.set_record_serializer(schema.build()).build()


def read(kafka: KafkaServer, topic: str, keys: bool = True) -> dict[str, list[int]]:
    """Return each key's committed numbers in order, up to the first open transaction, if any.

    Args:
        kafka: The broker.
        topic: The topic to read.
        keys: Whether the messages are expected to have keys.
    """
    by_key: dict[str, list[int]] = defaultdict(list)
    for message in kafka.read(topic):
        key, _, number = message.value().decode().partition(":")
        assert message.key() == (key.encode() if keys else None)
        by_key[key].append(int(number))
    return by_key


#: The processes to kill, in rotation. A killed TaskManager or broker is restarted, the broker after
#: a pause.
FAULTS = ("slot", "coordinators", "task manager", "broker")


class Trial:
    """A test run that kills processes at random times while a job copies a topic.

    Args:
        kafka: The broker, which is also killed.
        cluster: The standalone cluster that runs the job.
        count: The number of records per key.
        directory: The directory for the marker file that signals the end of the faults.
    """

    def __init__(
        self, kafka: KafkaServer, cluster: StandaloneCluster, count: int, directory: Path
    ) -> None:
        self._kafka, self._cluster, self._count = kafka, cluster, count
        self.topic = kafka.new_topic(2)
        self._input = kafka.new_topic(KEYS)
        for key in range(KEYS):
            kafka.write(self._input, (f"{key}:{i}" for i in range(count)), partition=key)
        self._calm = directory / "calm"

    def submit(self, guarantee: DeliveryGuarantee = DeliveryGuarantee.EXACTLY_ONCE) -> None:
        env = self._cluster.environment()
        env.enable_checkpointing(300)
        env.set_restart_strategy(RestartStrategies.fixed_delay_restart(10_000, 50))
        records = self._records(env)
        records.sink_to(sink(self._kafka, self.topic, guarantee))
        slow = records.key_by(lambda value: value[0]).process(Remembers(), Types.STRING())
        slow.sink_to(DiscardingSink())
        self._client = env.execute_async("copy")

    def _records(self, env: StreamExecutionEnvironment) -> DataStream:
        source = KafkaSource.builder().set_bootstrap_servers(self._kafka.address)
        source.set_topics(self._input).set_value_only_deserializer(SimpleStringSchema())
        source.set_bounded(KafkaOffsetsInitializer.latest())
        stream = env.from_source(source.build(), WatermarkStrategy.no_watermarks(), "Kafka")
        calm = str(self._calm)

        def pace(value: str) -> str:
            if int(value[2:]) % 10 == 0 and not os.path.exists(calm):
                time.sleep(0.02)
            return value

        return stream.map(pace, output_type=Types.STRING())

    def run(self, kills: int, chance: random.Random, say: Callable[[str], None] = print) -> None:
        """Kill `kills` processes, wait for the submitted job to finish, and check its output."""
        for number in range(kills):
            fault = FAULTS[number % len(FAULTS)]
            restarts, completed = self._restarts(), self._completed()
            # Some kills happen during recovery from the previous fault, some before the first
            # checkpoint, and most after a few checkpoints.
            moment = chance.randrange(4)
            if moment:
                await_condition(self._runs)
            if moment > 1:
                target = completed + chance.randint(1, 3)
                await_condition(lambda target=target: self._completed() >= target)
            time.sleep(chance.uniform(0, 0.5))
            say(f"{number}: {restarts} restarts, {completed} checkpoints: kills a {fault}")
            self._kill(fault, chance)
            if fault != "broker":
                with suppress(AssertionError):  # the killed process may have been about to exit
                    await_condition(lambda before=restarts: self._restarts() > before)
        self._calm.touch()
        self._client.get_job_execution_result().result(DEADLINE_S)
        self._compare()

    def _compare(self) -> None:
        by_key = read(self._kafka, self.topic)
        expected = {str(key): list(range(self._count)) for key in range(KEYS)}
        for key, numbers in expected.items():
            lost, twice = set(numbers) - set(by_key[key]), len(by_key[key]) - len(set(by_key[key]))
            assert not lost and not twice, f"key {key}: {len(lost)} lost, {twice} duplicated"
        assert by_key == expected, "the order is wrong"

    def _status(self) -> dict[str, Any]:
        details: dict[str, Any] = self._client._rest.get(f"/jobs/{self._client.get_job_id()}")
        return details

    def _restarts(self) -> int:
        return int(self._status()["restarts"])

    def _runs(self) -> bool:
        return {vertex["status"] for vertex in self._status()["vertices"]} == {"RUNNING"}

    def _completed(self) -> int:
        path = f"/jobs/{self._client.get_job_id()}/checkpoints"
        return int(self._client._rest.get(path)["counts"]["completed"])

    def _kill(self, fault: str, chance: random.Random) -> None:
        if fault == "broker":
            self._kafka.kill()
            time.sleep(chance.uniform(0, 1))
            self._kafka.start()
        elif fault == "task manager":
            victim = chance.choice(self._cluster.task_managers())
            victim.kill()
            victim.wait()
            self._cluster.start_task_manager()
        else:
            managers = self._cluster.task_managers()
            if fault == "coordinators":
                managers = [self._cluster.job_manager]
            forked = [process for manager in managers for process in forked_by(manager)]
            with suppress(psutil.NoSuchProcess, IndexError):  # the job is restarting
                chance.choice(forked).kill()
