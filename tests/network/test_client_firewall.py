"""A client that reaches the ResourceManager and HDFS, but none of the YARN nodes.

The cluster has a standalone web proxy. The tests in tests/e2e use the ResourceManager's own.
"""

from __future__ import annotations

import re
import subprocess
from collections.abc import Callable, Iterator

import pytest
from deadline import DEADLINE_S
from hadoop_hosts import START_TIMEOUT_S, WEB_PROXY, Hdfs, Yarn
from hosts import Network, firewall
from processes import await_condition
from requirements import require_java
from time_limits import TimeLimit

pytestmark = pytest.mark.extended

PORT = 50100
#: Half of `client.timeout`, for which a command would wait without a diagnosis.
PROMPT_S = 30

Run = Callable[..., subprocess.CompletedProcess[str]]

JOB = """
import sys, time
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.enable_checkpointing(1000)
numbers = env.from_sequence(1, int(sys.argv[1])).map(lambda n: time.sleep(0.1) or f"number {n}")
if "collect" in sys.argv:
    print(list(numbers.execute_and_collect()))
else:
    numbers.print()
    env.execute("numbers")
"""


@pytest.fixture(scope="module")
def shared_yarn() -> Iterator[Yarn]:
    require_java()
    with Network() as network:
        yarn = Yarn(Hdfs(network, data_nodes=1), nodes=1, yarn_site=WEB_PROXY)
        yarn.start_web_proxy()
        (yarn.client.directory / "home" / "job.py").write_text(JOB)
        yield yarn


@pytest.fixture
def run(yarn: Yarn, time_limit: TimeLimit) -> Run:
    """A function that runs a shell command on the client's host."""

    def run_command(
        command: str, limit_s: float = PROMPT_S, *, check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        with time_limit.measure(command, limit_s):
            result = yarn.client.run(command, check=check, timeout_s=START_TIMEOUT_S)
        print(f"$ {command}", result.stdout[-500:], result.stderr)
        return result

    return run_command


def assert_names_port(result: subprocess.CompletedProcess[str], exit_code: int) -> None:
    assert result.returncode == exit_code
    assert f"Hint: open TCP port {PORT} of node1" in result.stderr
    assert "rest.bind-port" in result.stderr


def test_session_can_be_started_inspected_and_stopped(yarn: Yarn, run: Run) -> None:
    with firewall(yarn.client, *yarn.nodes):
        started = run(f"yarn-session -d -n 1 -Drest.bind-port={PORT}", START_TIMEOUT_S)
    assert_names_port(started, 0)
    [application] = [app for app in yarn.applications() if app["state"] == "RUNNING"]
    job_id = re.findall(r"JobID (\w{32})", run("flow run -d job.py 1000000").stdout)[0]
    for reject in (False, True):
        with firewall(yarn.client, *yarn.nodes, reject=reject):
            assert job_id in run("flow list").stdout
            assert f"numbers ({job_id})" in run(f"flow info {job_id[:8]}").stdout
            await_condition(lambda: "number 1\n" in run("flow logs --file .out").stdout)
            for command in (f"cancel {job_id}", "run job.py 1"):
                assert_names_port(run(f"flow {command}", check=False), 1)
    with firewall(yarn.client, *yarn.nodes, reject=True):
        assert job_id in run("echo 'SHOW JOBS;' | flow sql").stdout
        assert re.search(r"flowyarn_application_up\S.* 1\n", run("flow metrics").stdout)
        page = f"http://webproxy:9099/proxy/{application['id']}/pages/flow/\n"
        assert run("flow web").stdout == page
        assert_names_port(run("flow web --read-only", check=False), 1)

        follower = yarn.client.start("flow logs -f --jobmanager", "follower.log")
        log = yarn.client.directory / "follower.log"
        await_condition(lambda: "JobManager is up" in log.read_text())
        yarn.nodes[0].processes("yarn.job_manager")[-1].kill()
        await_condition(lambda: log.read_text().count("JobManager is up") == 2)
        # The firewall is not blamed until the new JobManager has published its address.
        cancel = f"flow cancel {job_id}"
        await_condition(lambda: "Hint: open TCP" in run(cancel, check=False).stderr)

        run(f"echo stop | yarn-session -id {application['id']}")
        assert follower.wait(DEADLINE_S) == 0
    assert yarn.applications()[-1]["finalStatus"] == "SUCCEEDED"


def test_per_job_cluster_is_followed_unless_the_job_needs_its_client(yarn: Yarn, run: Run) -> None:
    flags = f"-Drest.bind-port={PORT} -Dexecution.state-recovery.lost-job=ignore"
    command = f"flow run -m yarn-cluster {flags} job.py"
    with firewall(yarn.client, *yarn.nodes):
        followed = run(f"{command} 3", START_TIMEOUT_S)
        assert_names_port(followed, 0)
        assert "has finished" in followed.stdout
        await_condition(lambda: yarn.applications()[-1]["finalStatus"] == "SUCCEEDED")
        # The client kills the application only if its job is still running.
        collecting = run(f"{command} 1000000 collect", START_TIMEOUT_S, check=False)
        assert_names_port(collecting, 1)
        assert "was killed" in collecting.stderr
    await_condition(lambda: yarn.applications()[-1]["state"] == "KILLED")
