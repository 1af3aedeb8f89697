"""TaskManagers exchange records although they cannot resolve each other's names."""

from __future__ import annotations

import pytest
from host_cluster import HostCluster, data_connections
from hosts import Host
from processes import await_condition


def start_task_manager(cluster: HostCluster, host: Host, *properties: str) -> None:
    """Start a TaskManager with the JobManager's configuration on any host."""
    command = ["python", "-m", "flowyarn_engine.entrypoint.task_manager"]
    configuration = ["--configDir", cluster.job_manager.environ["FLOW_CONF_DIR"]]
    host.start([*command, *configuration, *(f"-D{text}" for text in properties)], "flowyarn.log")


def add_hosts(cluster: HostCluster, count: int) -> list[Host]:
    """Add hosts that resolve only the JobManager's name. Each own name is 127.0.1.1."""
    hosts = [cluster.network.add(f"tm{number + 1}") for number in range(count)]
    master = cluster.job_manager
    for host in (master, *hosts):
        host.set_names({master.name: master.address, host.name: "127.0.1.1"})
    return hosts


def assert_job_runs(cluster: HostCluster, *hosts: Host) -> None:
    cluster.await_task_managers(len(hosts))
    job = cluster.submit(len(hosts))
    job.output.progress()
    assert job.failures() == []
    subtasks = job.get(f"/vertices/{job.get()['vertices'][0]['id']}")["subtasks"]
    assert {subtask["host"] for subtask in subtasks} == {host.name for host in hosts}


@pytest.mark.parametrize(
    "address", ["jm1", pytest.param("localhost", marks=pytest.mark.extended)], ids=["tcp", "unix"]
)
def test_task_manager_on_the_job_managers_host_is_reachable(address: str) -> None:
    with HostCluster(0) as cluster:
        master, workers = cluster.job_manager, add_hosts(cluster, 2)
        start_task_manager(cluster, master, f"jobmanager.rpc.address={address}")
        for worker in workers:
            start_task_manager(cluster, worker)
        assert_job_runs(cluster, master, *workers)


@pytest.mark.extended
def test_task_manager_waits_until_the_job_managers_name_resolves() -> None:
    with HostCluster(0) as cluster:
        master, (early, other) = cluster.job_manager, add_hosts(cluster, 2)
        early.set_names({})
        start_task_manager(cluster, early)
        start_task_manager(cluster, other)
        message = "the JobManager at jm1:6123 cannot be reached from tm1"
        await_condition(lambda: message in cluster.log(early))
        early.set_names({master.name: master.address})
        assert_job_runs(cluster, early, other)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("network", "option"),
    [
        pytest.param("10.62.0.{}/24", "jobmanager.rpc.address=10.62.0.1", id="second network"),
        pytest.param("fd00::{}/64", "jobmanager.rpc.address=fd00::1", id="IPv6"),
        pytest.param("10.62.0.{}/24", "taskmanager.bind-host=10.62.0.{}", id="bind-host"),
        pytest.param("10.62.0.{}/24", "taskmanager.host=10.62.0.{}", id="host"),
    ],
)
def test_records_use_the_selected_network(network: str, option: str) -> None:
    with HostCluster(0) as cluster:
        workers = add_hosts(cluster, 2)
        for number, host in enumerate([cluster.job_manager, *workers], 1):
            flags = " nodad" if ":" in network else ""
            host.run(f"ip address add {network.format(number)} dev eth0{flags}")
            if host in workers:
                start_task_manager(cluster, host, option.format(number))
        cluster.await_task_managers(2)
        cluster.submit().output.progress()
        peer = network.format(3).partition("/")[0]
        assert peer in workers[0].run("ss -Htn state established").stdout
        assert not workers[0].connections_to(workers[1])


@pytest.mark.extended
def test_bind_policy_name_advertises_the_host_name() -> None:
    with HostCluster(options={"taskmanager.network.bind-policy": "name"}) as cluster:
        first, second = cluster.task_managers
        assert_job_runs(cluster, first, second)
        assert "connect to this one at tm1" in cluster.log(first)
        assert data_connections(first, second) + data_connections(second, first)
