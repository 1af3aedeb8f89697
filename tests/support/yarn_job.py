"""The endless job in a per-job cluster on `hadoop_hosts.Yarn`, from Kafka to Kafka."""

from __future__ import annotations

import itertools
import re
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from typing import Final, Self

import psutil
from confluent_kafka import Producer
from endless_output import JOB, KEYS, Output, committed_messages
from hadoop_hosts import START_TIMEOUT_S, Kafka, Yarn
from hosts import Host
from processes import await_condition

#: Limits a node to one TaskManager and the ApplicationMaster, so that the job spans two nodes.
NODE_SITE: Final = {"yarn.nodemanager.resource.memory-mb": 3072}

_PARALLELISM: Final = 2
_INPUT_INTERVAL_S: Final = 0.1


class YarnJob:
    """Writes the input topic, runs the job, and reads its committed output, until `close`.

    The producer and the consumer are on the switch, so no fault affects them.
    """

    def __init__(
        self, yarn: Yarn, kafka: Kafka, heartbeat_timeout_s: float, restart_delay_s: float
    ) -> None:
        self._yarn = yarn
        self._closed = threading.Event()
        input_topic, output_topic = kafka.new_topic(_PARALLELISM), kafka.new_topic()
        options = {
            "heartbeat.timeout": f"{heartbeat_timeout_s:g} s",
            "heartbeat.interval": f"{heartbeat_timeout_s * 200:.0f} ms",
            "execution.checkpointing.interval": "1 s",
            "restart-strategy.type": "fixed-delay",
            "restart-strategy.fixed-delay.attempts": 1_000_000,
            "restart-strategy.fixed-delay.delay": f"{restart_delay_s:g} s",
            # Send even small state to HDFS, so that the TaskManagers depend on it too.
            "execution.checkpointing.data-inline-threshold": 0,
            "execution.state-recovery.lost-job": "ignore",
        }
        command = [
            *("flow", "run", "-d", "-t", "yarn-per-job", "-p", _PARALLELISM),
            *(f"-D{key}={value}" for key, value in options.items()),
            *(JOB, "--sources", _PARALLELISM),
            *("--input", kafka.address, input_topic, "--kafka", kafka.address, output_topic),
        ]
        submission = yarn.client.run(command, timeout_s=START_TIMEOUT_S).stdout
        self.application_id: str = re.findall(r"application_\d+_\d+", submission)[0]
        with ExitStack() as stack, yarn.network.switch.entered():
            writer = threading.Thread(target=self._write, args=(kafka.address, input_topic))
            writer.start()
            stack.callback(writer.join)
            stack.callback(self._closed.set)
            read = committed_messages(kafka.address, output_topic, 1)
            self.output = stack.enter_context(closing(Output(read, _PARALLELISM)))
            assert self.output.wait(timeout_s=START_TIMEOUT_S) is not None, "the job has no output"
            self._stack = stack.pop_all()

    def master_node(self) -> Host:
        """Return the node of the current ApplicationMaster."""
        node = self._yarn.master_node(self.application_id)
        assert node is not None, "the latest attempt has no ApplicationMaster"
        return node

    def worker_nodes(self) -> list[Host]:
        """Return the nodes that run a TaskManager."""
        return [node for node in self._yarn.nodes if node.processes("yarn.task_manager")]

    def attempts_with_processes(self) -> set[int]:
        """Return the numbers of the attempts whose containers still run on any node."""
        name = re.compile(self.application_id.replace("application", "") + r"_(\d+)_\d+")
        commands = (line for node in self._yarn.nodes for line in _command_lines(node))
        return {int(number) for command in commands for number in name.findall(command)}

    def await_end_of_earlier_attempts(self) -> None:
        """Wait until only the latest attempt has processes."""

        def is_alone() -> bool:
            latest = self._yarn.attempts(self.application_id)[-1]["id"]
            return self.attempts_with_processes() == {latest}

        await_condition(is_alone, pause_s=0.5)

    def close(self) -> None:
        self._stack.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _write(self, servers: str, topic: str) -> None:
        producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True})
        for first in itertools.count(step=KEYS):
            if self._closed.wait(_INPUT_INTERVAL_S):
                return
            now_ms = int(time.monotonic() * 1000)
            for source, number in itertools.product(
                range(_PARALLELISM), range(first, first + KEYS)
            ):
                producer.produce(topic, f"{source} {number} {now_ms}", partition=source)
            producer.poll(0)


def _command_lines(node: Host) -> Iterator[str]:
    for process in node.processes("container_"):
        with suppress(psutil.Error):
            yield " ".join(process.cmdline())
