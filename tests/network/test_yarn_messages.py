"""A preemption by YARN reaches `flow info` with its own hint."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest
from endless_output import JOB
from hadoop_hosts import START_TIMEOUT_S, Hdfs, Yarn
from hosts import Network
from processes import await_condition
from requirements import require_java

pytestmark = pytest.mark.extended

_PREEMPTION = "yarn.resourcemanager.monitor.capacity.preemption"


@pytest.fixture(scope="module")
def shared_yarn() -> Iterator[Yarn]:
    require_java()
    site = {
        f"{_PREEMPTION}.max_wait_before_kill": 1000,
        f"{_PREEMPTION}.natural_termination_factor": 1,
        f"{_PREEMPTION}.total_preemption_per_round": 1,
    }
    with Network() as network:
        queues = {"default": (10, 100), "urgent": (90, 100)}
        yield Yarn(Hdfs(network, data_nodes=1), nodes=2, queues=queues, yarn_site=site)


class Application:
    """The endless job in an application of its own."""

    def __init__(self, yarn: Yarn, flags: str) -> None:
        self._yarn = yarn
        output = yarn.client.run(
            f"flow run -d -t yarn-per-job {flags} -Dexecution.checkpointing.interval=2s "
            f"-Dexecution.state-recovery.lost-job=ignore {JOB} --sources 1 --log /dev/null",
            timeout_s=START_TIMEOUT_S,
        ).stdout
        self.id = re.findall(r"application_\d+_\d+", output)[0]
        self._job_id = re.findall(r"JobID (\w{32})", output)[0]
        self.await_info(r"checkpoint \d")

    def await_info(self, pattern: str) -> str:
        """Return the output of `flow info` once it matches a pattern."""
        outputs = []

        def matches() -> bool:
            command = f"flow info -yid {self.id} {self._job_id}"
            outputs.append(self._yarn.client.run(command, check=False).stdout)
            return re.search(pattern, outputs[-1]) is not None

        try:
            await_condition(matches, START_TIMEOUT_S, pause_s=2)
        finally:
            print(*outputs[-1:])
        return outputs[-1]


def test_preemption_is_reported_as_such(yarn: Yarn) -> None:
    application = Application(yarn, "-p 2 -ytm 6144")
    yarn.client.start("yarn-session -d -qu urgent -n 1 -tm 6144", "urgent.log")
    info = application.await_info(r"on node\d was lost: .*preempted by YARN's scheduler")
    assert "Hint: YARN reassigned the container's resources" in info
    assert "memory" not in info and "killed" not in info
