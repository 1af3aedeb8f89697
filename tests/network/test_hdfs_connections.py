"""A job whose connections to HDFS break without notice."""

from __future__ import annotations

import time
from collections.abc import Iterator

import hosts
import pytest
from endless_output import committed_hdfs_files
from hadoop_hosts import Hdfs
from host_cluster import RESTART_DELAY_S, HostCluster, Job
from hosts import Network
from processes import await_condition
from requirements import require_java
from time_limits import TimeLimit

pytestmark = [pytest.mark.extended, pytest.mark.xdist_group("hdfs_on_hosts")]

TIMEOUT_S = 10
RECOVERY_S = 2 * TIMEOUT_S + RESTART_DELAY_S


@pytest.fixture(scope="module")
def job() -> Iterator[Job]:
    require_java()
    with Network() as network:
        hdfs = Hdfs(network, data_nodes=1)
        with HostCluster(
            2,
            heartbeat_timeout_s=TIMEOUT_S,
            options={"execution.checkpointing.dir": f"{hdfs.url}/checkpoints"},
            environ=hdfs.environ,
            network=network,
        ) as cluster:
            addresses = {host.name: host.address for host in hdfs.hosts}
            job = cluster.submit(
                arguments=["--files", f"{hdfs.url}/output"],
                read=committed_hdfs_files("namenode", "/output", addresses),
            )
            job.output.progress()
            yield job


@pytest.mark.parametrize("fault", ["drop_connections", "reset"])
def test_broken_connection_to_the_data_node_does_not_block_the_sink(
    job: Job, fault: str, time_limit: TimeLimit
) -> None:
    network = job.cluster.network
    worker, data_node = network["tm1"], network["datanode1"]
    # The delay keeps each connection open for several seconds.
    with hosts.delay(worker, data_node, delay_s=1):
        await_condition(lambda: worker.connections_to(data_node))
        time.sleep(3)  # the pipeline is set up, and the sink waits for an acknowledgment
        await_condition(lambda: worker.connections_to(data_node))
        getattr(hosts, fault)(*worker.connections_to(data_node))
    time_limit.record("recovery", job.output.progress(), RECOVERY_S)
    assert job.output.problems() == []


@pytest.mark.parametrize("server", ["namenode", "datanode1"])
def test_output_resumes_soon_after_a_long_partition(
    job: Job, server: str, time_limit: TimeLimit
) -> None:
    cluster = job.cluster
    with hosts.partition(cluster.network[server], cluster.job_manager, *cluster.task_managers):
        time.sleep(70)
    time_limit.record("recovery", job.output.progress(), RECOVERY_S)
    assert job.output.problems() == []
