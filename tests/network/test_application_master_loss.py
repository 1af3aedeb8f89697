"""A job on YARN survives the loss of its ApplicationMaster's node, with exact output in Kafka."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

import hosts
import pytest
from hadoop_hosts import EXPIRY_S, Hdfs, Kafka, Yarn
from hosts import Network
from requirements import require_java
from time_limits import TimeLimit
from yarn_job import NODE_SITE, YarnJob

pytestmark = pytest.mark.extended

HEARTBEAT_TIMEOUT_S: Final = 30
RESTART_DELAY_S: Final = 1
RECOVERY_S: Final = EXPIRY_S + 2 * HEARTBEAT_TIMEOUT_S + RESTART_DELAY_S


@pytest.fixture(scope="module")
def running() -> Iterator[tuple[Yarn, YarnJob]]:
    require_java()
    with Network() as network:
        yarn = Yarn(Hdfs(network), yarn_site=NODE_SITE)
        with YarnJob(yarn, Kafka(network), HEARTBEAT_TIMEOUT_S, RESTART_DELAY_S) as job:
            yield yarn, job


def test_old_attempt_that_can_still_write_is_fenced(
    running: tuple[Yarn, YarnJob], time_limit: TimeLimit
) -> None:
    yarn, job = running
    node, attempts = job.master_node(), len(yarn.attempts(job.application_id))
    others = [other for other in yarn.nodes if other is not node]
    with hosts.partition(node, yarn.resource_manager, *others):
        recovery_s = EXPIRY_S + job.output.progress(time.monotonic() + EXPIRY_S)
        time_limit.record("recovery", recovery_s, RECOVERY_S)
        assert job.master_node() is not node
    yarn.await_nodes()
    job.await_end_of_earlier_attempts()
    assert job.output.problems() == []
    assert len(yarn.attempts(job.application_id)) == attempts + 1


def test_job_resumes_on_another_node_after_a_crash(
    running: tuple[Yarn, YarnJob], time_limit: TimeLimit
) -> None:
    yarn, job = running
    node = job.master_node()
    node.crash()
    time_limit.record("recovery", job.output.progress(), RECOVERY_S)
    assert job.master_node() is not node
    assert job.output.problems() == []
    node.boot()
    yarn.start(node)
    yarn.await_nodes()
