"""A client that reaches the ResourceManager and HDFS, but none of the YARN nodes.

The cluster has a standalone web proxy. The tests in tests/e2e use the ResourceManager's own.
"""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Iterator

import pytest
from hadoop_hosts import START_TIMEOUT_S, WEB_PROXY, Hdfs, Yarn
from hosts import Network, firewall
from processes import await_condition
from requirements import require_java

pytestmark = pytest.mark.extended

PORT = 50100
#: Half of `client.timeout`, for which a command would wait without a diagnosis.
PROMPT_S = 30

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


def run(
    yarn: Yarn, command: str, limit_s: float = PROMPT_S, *, check: bool = True
) -> subprocess.CompletedProcess[str]:
    started_s = time.monotonic()
    result = yarn.client.run(command, check=check, timeout_s=limit_s)
    print(
        f"$ {command} ({time.monotonic() - started_s:.1f} s)", result.stdout[-500:], result.stderr
    )
    return result


def assert_names_port(result: subprocess.CompletedProcess[str], exit_code: int) -> None:
    assert result.returncode == exit_code
    assert f"Hint: open TCP port {PORT} of node1" in result.stderr
    assert "rest.bind-port" in result.stderr


def test_session_can_be_started_inspected_and_stopped(yarn: Yarn) -> None:
    with firewall(yarn.client, *yarn.nodes):
        started = run(yarn, f"yarn-session -d -n 1 -Drest.bind-port={PORT}", START_TIMEOUT_S)
    assert_names_port(started, 0)
    [application] = [app for app in yarn.applications() if app["state"] == "RUNNING"]
    job_id = re.findall(r"JobID (\w{32})", run(yarn, "flow run -d job.py 1000000").stdout)[0]
    for reject in (False, True):
        with firewall(yarn.client, *yarn.nodes, reject=reject):
            assert job_id in run(yarn, "flow list").stdout
            assert f"numbers ({job_id})" in run(yarn, f"flow info {job_id[:8]}").stdout
            await_condition(lambda: "number 1\n" in run(yarn, "flow logs --file .out").stdout)
            for command in (f"cancel {job_id}", "run job.py 1"):
                assert_names_port(run(yarn, f"flow {command}", check=False), 1)
    with firewall(yarn.client, *yarn.nodes, reject=True):
        assert job_id in run(yarn, "echo 'SHOW JOBS;' | flow sql").stdout
        assert re.search(r"flowyarn_application_up\S.* 1\n", run(yarn, "flow metrics").stdout)
        page = f"http://webproxy:9099/proxy/{application['id']}/pages/flow/\n"
        assert run(yarn, "flow web").stdout == page
        assert_names_port(run(yarn, "flow web --read-only", check=False), 1)

        follower = yarn.client.start("flow logs -f --jobmanager", "follower.log")
        log = yarn.client.directory / "follower.log"
        await_condition(lambda: "JobManager is up" in log.read_text())
        yarn.nodes[0].processes("yarn.job_manager")[-1].kill()
        await_condition(lambda: log.read_text().count("JobManager is up") == 2)
        # The firewall is not blamed until the new JobManager has published its address.
        cancel = f"flow cancel {job_id}"
        await_condition(lambda: "Hint: open TCP" in run(yarn, cancel, check=False).stderr)

        run(yarn, f"echo stop | yarn-session -id {application['id']}")
        assert follower.wait(PROMPT_S) == 0
    assert yarn.applications()[-1]["finalStatus"] == "SUCCEEDED"


def test_per_job_cluster_is_followed_unless_the_job_needs_its_client(yarn: Yarn) -> None:
    flags = f"-Drest.bind-port={PORT} -Dexecution.state-recovery.lost-job=ignore"
    command = f"flow run -m yarn-cluster {flags} job.py"
    with firewall(yarn.client, *yarn.nodes):
        followed = run(yarn, f"{command} 3", START_TIMEOUT_S)
        assert_names_port(followed, 0)
        assert "has finished" in followed.stdout
        await_condition(lambda: yarn.applications()[-1]["finalStatus"] == "SUCCEEDED")
        # The client kills the application only if its job is still running.
        collecting = run(yarn, f"{command} 1000000 collect", START_TIMEOUT_S, check=False)
        assert_names_port(collecting, 1)
        assert "was killed" in collecting.stderr
    await_condition(lambda: yarn.applications()[-1]["state"] == "KILLED")
