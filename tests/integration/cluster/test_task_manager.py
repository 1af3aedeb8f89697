"""TaskManager processes: jobs on a standalone cluster, and process failures."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import await_condition, forked_by, has_exited

from flowyarn.common.job_status import JobStatus
from flowyarn.errors import FlowyarnError, JobFailedError

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster(start_cluster: Callable[..., Any]) -> Any:
    """A JobManager and one TaskManager with two slots, as processes."""
    # A killed process must be detected without the heartbeat timeout.
    return start_cluster(task_managers=1, slots=2, options="heartbeat.timeout: 1 h")


def sleeper(cluster: Any) -> Any:
    """Start a job that blocks in a user function, and return its client."""
    env = cluster.environment()
    env.from_collection([1, 2, 3, 4]).rebalance().map(lambda n: time.sleep(HOUR_S) or n).print()
    client = env.execute_async("sleeper")
    started = ("RUNNING", "FINISHED")
    await_condition(lambda: all(v.status in started for v in client.progress().vertices))
    return client


@pytest.mark.extended
def test_job_output_is_tagged_with_job_name(cluster: Any) -> None:
    env = cluster.environment()
    env.from_collection(list(range(10))).rebalance().map(lambda n: n * n).print()
    env.execute("squares")
    await_condition(lambda: cluster.output().count("[squares ") >= 10)
    lines = [line for line in cluster.output().splitlines() if line.startswith("[squares ")]
    assert sorted(int(line.rsplit("> ", 1)[1]) for line in lines) == [n * n for n in range(10)]
    assert {line.split("] ")[1][0] for line in lines} == {"1", "2"}
    await_condition(lambda: len(cluster.family()) == 1)  # only the zygote is left


def test_killing_a_slot_process_fails_the_job(cluster: Any) -> None:
    client = sleeper(cluster)
    slot = forked_by(cluster.task_manager)[0]
    slot.send_signal(signal.SIGKILL)
    await_condition(lambda: client.get_job_status().result() is JobStatus.FAILED)
    with pytest.raises(JobFailedError, match="killed by SIGKILL"):
        client.get_job_execution_result().result(DEADLINE_S)


@pytest.mark.extended
def test_killed_task_manager_is_detected_and_its_slots_exit(cluster: Any) -> None:
    client = sleeper(cluster)
    family = cluster.family()
    assert len(family) == 3  # a zygote and two slots
    cluster.task_manager.kill()
    await_condition(lambda: client.get_job_status().result() is JobStatus.FAILED)
    cluster.task_manager.wait(DEADLINE_S)
    await_condition(lambda: all(map(has_exited, family)))
    await_condition(lambda: not list(cluster.directory.glob("flowyarn-[!b]*")))
    cluster.start_task_manager()
    test_job_output_is_tagged_with_job_name(cluster)


@pytest.mark.extended
def test_sigterm_shuts_down_task_manager_cleanly(cluster: Any) -> None:
    client = sleeper(cluster)
    family = cluster.family()
    cluster.task_manager.terminate()
    assert cluster.task_manager.wait(DEADLINE_S) == 0
    assert psutil.wait_procs(family, DEADLINE_S)[1] == []
    with pytest.raises(FlowyarnError, match="was lost"):
        client.get_job_execution_result().result(DEADLINE_S)
    assert not list(cluster.directory.glob("flowyarn-[!b]*"))


@pytest.mark.extended
def test_task_manager_reconnects_to_restarted_job_manager(cluster: Any) -> None:
    cluster.job_manager.terminate()
    cluster.job_manager.wait(DEADLINE_S)
    assert cluster.task_manager.wait(DEADLINE_S) == 0  # shut down by the JobManager
    cluster.start_job_manager()
    cluster.start_task_manager()
    cluster.job_manager.kill()
    cluster.job_manager.wait(DEADLINE_S)
    cluster.start_job_manager()
    test_job_output_is_tagged_with_job_name(cluster)


@pytest.mark.extended
def test_slot_exceeding_memory_limit_is_killed(start_cluster: Callable[..., Any]) -> None:
    limit = "taskmanager.memory.process.size: 400m"
    cluster = start_cluster(task_managers=1, slots=2, options=limit)
    env = cluster.environment(1)

    def hoard(megabytes: int) -> int:
        hoarded = b"x" * (megabytes << 20)
        time.sleep(HOUR_S)
        return len(hoarded)

    env.from_collection([300]).map(hoard).print()
    with pytest.raises(JobFailedError, match=r"used \d{3} MiB of memory") as failed:
        env.execute("hoard")
    assert "taskmanager.memory.process.size is 400 MiB, of which the TaskManager itself uses" in (
        str(failed.value)
    )


@pytest.mark.extended
def test_memory_kill_names_the_batch_size(start_cluster: Callable[..., Any]) -> None:
    limit = "taskmanager.memory.process.size: 600m"
    env = start_cluster(task_managers=1, slots=1, options=limit).environment(1)

    def hoard(batch: Any) -> Any:
        if len(batch) == 8:
            batch = b"x" * (600 << 20)
            time.sleep(HOUR_S)
        return batch

    env.from_sequence(0, 100_000).map_batches(hoard, batch_size=8).print()
    hint = r"(?s)was killed.*batch size of 8; lower batch_size in map_batches\(\), or raise"
    with pytest.raises(JobFailedError, match=hint):
        env.execute("hoard")


@pytest.mark.extended
def test_slot_listens_on_configured_data_port(
    start_cluster: Callable[..., Any], unused_port: Callable[[], int]
) -> None:
    port = unused_port()
    # Without encryption, slots on a single machine do not open a TCP port.
    options = f"taskmanager.data.port: {port}\nsecurity.ssl.internal.enabled: true"
    cluster = start_cluster(task_managers=1, slots=1, options=options)
    env = cluster.environment(1)
    env.from_collection([1]).map(lambda n: time.sleep(HOUR_S) or n).print()
    client = env.execute_async("sleeper")
    await_condition(lambda: forked_by(cluster.task_manager))
    slot = forked_by(cluster.task_manager)[0]
    await_condition(
        lambda: [connection.laddr.port for connection in slot.net_connections("tcp")] == [port]
    )
    client.cancel().result()
