"""Tests for sessions that outlive their HDFS delegation tokens.

This module uses a separate Kerberos cluster, where tokens expire after minutes instead of the usual
week.
"""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from company import Company, application_of, running_company, succeeded
from hadoop import User, wait_until

pytestmark = pytest.mark.extended

#: The token lifetime in seconds. YARN must renew a token after a third of this time. hdfs-native
#: does not use a token during its last minute.
LIFE_S = 120


@pytest.fixture(scope="module")
def company(default_client: Path) -> Iterator[Company]:
    with running_company(default_client, "--kerberos", "--token-life", str(LIFE_S)) as company:
        # Fill the client's cache. Otherwise a session's token could expire during the packing.
        succeeded(company.alice.flow("publish-env", company.new_directory()))
        yield company


def session(user: User, memory_mib: int, *options: str) -> str:
    """Start a session with `memory_mib` per TaskManager and return its application ID."""
    sizes = ("-jm", "768", "-tm", str(memory_mib))
    return application_of(succeeded(user.yarn_session("-d", *sizes, *options, timeout=600)))


def task_managers(company: Company, application_id: str) -> list[psutil.Process]:
    """Return a session's TaskManager processes, excluding their children."""
    module = "flowyarn_engine.entrypoint.yarn.task_manager"
    return company.hadoop.processes(application_id, module)


def test_session_survives_token_expiry_only_with_keytab(company: Company) -> None:
    """With a keytab, jobs continue, even in new containers. Otherwise the error suggests one."""
    alice = company.alice
    keytab = f"security.kerberos.login.keytab={company.home}/kerberos/alice.keytab"
    # Only one of these TaskManagers fits on a node, so YARN must localize all files for the second.
    lasting = session(alice, 3500, "-D", keytab)
    short = session(alice, 512, "-n", "1")
    ended_s = time.monotonic() + LIFE_S
    # At 20 numbers per second, the job runs long after the session's initial tokens expire.
    count = 20 * LIFE_S * 2
    out = company.new_directory()
    with alice.start("flow", "run", "-yid", lasting, "counting.py", out, count) as running:
        wait_until(lambda: time.monotonic() > ended_s, "the first tokens end", 2 * LIFE_S)
        # HDFS checks the token once per connection, so only a new job is certain to fail.
        ran = alice.flow("run", "-yid", short, "counting.py", f"{out}-2", 20, timeout=400)
        assert ran.returncode == 1
        assert "this application's token for HDFS has expired" in ran.stderr
        assert "set security.kerberos.login.keytab so that the application can" in ran.stderr
        (lost,) = task_managers(company, lasting)
        lost.kill()
        succeeded(alice.flow("run", "-yid", lasting, "counting.py", f"{out}-3", 20, timeout=400))
        assert len({manager.pid for manager in task_managers(company, lasting)} - {lost.pid}) == 2
        _, errors = running.communicate(timeout=400)
    assert running.returncode == 0, errors
    assert company.written(out) == list(range(1, count + 1))
    assert company.written(f"{out}-3") == list(range(1, 21))
    for application_id in (lasting, short):
        succeeded(alice.yarn_session("-id", application_id, stdin="stop\n"))
