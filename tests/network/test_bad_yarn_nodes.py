"""A job on YARN leaves a bad node, although YARN prefers that node for every new container."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Final

import pytest
from endless_output import JOB, Output, committed_files
from hadoop_hosts import START_TIMEOUT_S, Hdfs, Yarn
from hosts import Host, Network
from processes import await_condition
from requirements import require_java

pytestmark = pytest.mark.extended

_SORTING: Final = "yarn.scheduler.capacity.multi-node-sorting.policy"
#: Makes the scheduler place each container on the node with the most free memory.
EMPTIEST_NODE_FIRST: Final = {
    "yarn.scheduler.capacity.multi-node-placement-enabled": "true",
    _SORTING: "usage",
    f"{_SORTING}.names": "usage",
    f"{_SORTING}.usage.class": "org.apache.hadoop.yarn.server.resourcemanager.scheduler."
    "placement.ResourceUsageMultiNodeLookupPolicy",
    f"{_SORTING}.usage.sorting-interval.ms": 100,
}
#: The two nodes have 16 GiB. The queue `tight` has 4 GiB, which a job occupies completely.
QUEUES: Final = {"default": (75, 100), "tight": (25, 25)}


@pytest.fixture(scope="module")
def two_nodes() -> Iterator[Yarn]:
    require_java()
    with Network() as network:
        yield Yarn(Hdfs(network, data_nodes=1), 2, QUEUES, EMPTIEST_NODE_FIRST)


@contextmanager
def job_on_broken_node(yarn: Yarn, queue: str, attempts: int) -> Iterator[tuple[str, Output, Host]]:
    """Run a job whose JobManager makes the other node the fuller one, and break the job's node."""
    path = yarn.network.directory / f"output-{queue}"
    options = {
        "yarn.application.queue": queue,
        "jobmanager.memory.process.size": "3g",
        "taskmanager.memory.process.size": "1g",
        "execution.checkpointing.interval": "1 s",
        "resourcemanager.taskmanager-timeout": "10 s",
        "execution.state-recovery.lost-job": "ignore",  # an earlier test has killed this job
        "restart-strategy.type": "fixed-delay",
        "restart-strategy.fixed-delay.attempts": attempts,
    }
    flags = [f"-D{key}={value}" for key, value in options.items()]
    command = ["flow", "run", "-d", "-t", "yarn-per-job", "-p", 1, *flags, JOB, "--sources", 1]
    # The first submission also packs the environment and unpacks it on a node.
    submission = yarn.client.run(
        [*command, "--files", f"file://{path}"], timeout_s=2 * START_TIMEOUT_S
    )
    application_id = re.findall(r"application_\d+_\d+", submission.stdout)[0]
    try:
        with closing(Output(committed_files(path), 1)) as output:
            assert output.wait(timeout_s=START_TIMEOUT_S) is not None, "the job has no output"
            [bad] = worker_nodes(yarn)
            assert bad is not yarn.master_node(application_id)
            bad.run("touch /tmp/broken")
            yield application_id, output, bad
    finally:
        print(job_manager_log(yarn, application_id))  # shown if the test fails
        for node in yarn.nodes:
            node.run("rm -f /tmp/broken")
        yarn.reset()


def worker_nodes(yarn: Yarn) -> list[Host]:
    return [node for node in yarn.nodes if node.processes("yarn.task_manager")]


def job_manager_log(yarn: Yarn, application_id: str) -> str:
    return "".join(path.read_text() for path in yarn.logs(application_id, "jobmanager.log"))


def containers(yarn: Yarn, application_id: str) -> int:
    return int(yarn.get(f"apps/{application_id}")["app"]["runningContainers"])


def test_job_with_three_attempts_leaves_the_emptiest_node(two_nodes: Yarn) -> None:
    yarn = two_nodes
    with job_on_broken_node(yarn, "default", attempts=3) as (application_id, output, bad):
        await_condition(lambda: "host excluded" in job_manager_log(yarn, application_id))
        output.progress()
        assert output.problems() == []
        assert f"not needed on {bad.name}" in job_manager_log(yarn, application_id)
        await_condition(lambda: containers(yarn, application_id) == 2, pause_s=0.5)
        assert worker_nodes(yarn) == [yarn.master_node(application_id)]


def test_job_in_a_full_queue_keeps_trying_on_its_node(two_nodes: Yarn) -> None:
    yarn = two_nodes
    with job_on_broken_node(yarn, "tight", attempts=1_000) as (application_id, output, bad):
        await_condition(lambda: job_manager_log(yarn, application_id).count("job restarting") > 5)
        assert containers(yarn, application_id) == 2
        bad.run("rm /tmp/broken")
        output.progress()
        assert worker_nodes(yarn) == [bad]
        assert output.problems() == []
