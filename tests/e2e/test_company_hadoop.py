"""Tests on enterprise Hadoop: Kerberos, HTTPS only, and NameNode and ResourceManager failover.

This module uses a separate cluster, which identifies users by their Kerberos tickets.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from company import JOB_SIZES, SIZES, Company, application_of, running_company, succeeded
from firewalled_client import check_web_proxy, only_resource_managers
from hadoop import wait_until

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def company(default_client: Path) -> Iterator[Company]:
    with running_company(default_client, "--kerberos", "--ha", "--https") as company:
        yield company


def test_missing_kerberos_ticket_error_suggests_kinit(company: Company) -> None:
    ran = company.alice.flow(
        "list", "-yid", "application_1_0001", environ={"KRB5CCNAME": "FILE:/x"}
    )
    assert ran.returncode == 1
    assert "you have no Kerberos ticket" in ran.stderr and "`kinit`" in ran.stderr


@pytest.fixture(scope="module")
def session(company: Company) -> Iterator[str]:
    """Start a session for Alice with one TaskManager and yield its application ID."""
    started = company.alice.yarn_session("-d", "-n", "1", *SIZES, timeout=600)
    yield (application_id := application_of(succeeded(started)))
    company.alice.yarn_session("-id", application_id, stdin="stop\n")  # a test may have stopped it


def test_other_user_cannot_access_session(company: Company, session: str) -> None:
    bob = company.user("bob")
    job = ("run", company.alice.work / "counting.py", company.new_directory(), 1)
    for arguments in (("list",), ("logs",), ("cancel", "0" * 32), job):
        ran = bob.flow(arguments[0], "-yid", session, *arguments[1:])
        assert ran.returncode == 1, ran.stdout
        assert "alice" in ran.stderr, ran.stderr
    assert bob.yarn_session("-id", session, stdin="stop\n").returncode == 1
    assert bob.run("hdfs", "dfs", "-ls", "/user/alice/.flowyarn").returncode == 1
    assert bob.run("yarn", "application", "-kill", session).returncode != 0
    succeeded(company.alice.flow("list", "-yid", session))


def test_client_behind_firewall_uses_the_web_proxy(company: Company, session: str) -> None:
    check_web_proxy(company.alice, session)
    bob = company.user("bob")
    ran = bob.flow("logs", "-yid", session, environ=only_resource_managers(bob))
    assert ran.returncode == 1 and not ran.stdout, ran.stderr


def test_auth_to_local_rules_map_principal_to_user(company: Company, session: str) -> None:
    """`hadoop.security.auth_to_local` maps a.smith@FLOW.TEST to alice."""
    smith, out = company.user("a.smith"), company.new_directory()
    succeeded(smith.flow("run", "-yid", session, company.alice.work / "counting.py", out, 5))
    assert company.written(out) == [1, 2, 3, 4, 5]


def test_session_survives_name_node_and_resource_manager_failover(
    company: Company, session: str
) -> None:
    """The job loses no records, and CLI commands keep working."""
    alice = company.alice
    count_while_masters_die(company, "-yid", session)
    logs = succeeded(alice.flow("logs", "-yid", session))
    assert "job is FINISHED" in logs and "TaskManager is up" in logs
    succeeded(alice.yarn_session("-id", session, stdin="stop\n"))
    ended = succeeded(alice.flow("logs", "-yid", session))
    assert "Ending the application" in ended


def test_per_job_cluster_survives_name_node_and_resource_manager_failover(company: Company) -> None:
    output = count_while_masters_die(company, "-m", "yarn-cluster", *JOB_SIZES)
    ended = succeeded(company.alice.flow("logs", "-yid", application_of(output)))
    assert "Ending the application status=SUCCEEDED" in ended


def test_application_mode_runs_with_kerberos(company: Company) -> None:
    """main() runs in the ApplicationMaster, which has an HDFS token but no Kerberos ticket."""
    alice, out = company.alice, company.new_directory()
    started = alice.flow("run-application", *JOB_SIZES, "counting.py", out, 20, timeout=600)
    application_id = application_of(succeeded(started))

    def ended() -> bool:
        return "Ending the application" in alice.flow("logs", "-yid", application_id).stdout

    wait_until(ended, "the application ends", 300)
    assert company.written(out) == list(range(1, 21))


def count_while_masters_die(company: Company, *options: str) -> str:
    """Run a job, kill the active ResourceManager and NameNode, and return the job's stdout."""
    alice, out = company.alice, company.new_directory()
    serving = company.serving()
    # The job takes 100 s without interruptions.
    with alice.start("flow", "run", *options, "counting.py", out, 2000) as running:
        writes = ("hdfs", "dfs", "-ls", "-R", out)
        wait_until(lambda: "part-" in alice.run(*writes).stdout, "the job writes", 400)
        company.fail_over(*serving)
        assert running.poll() is None, "the job ended too early"
        output, errors = running.communicate(timeout=600)
    company.restore()
    assert running.returncode == 0, errors
    assert company.written(out) == list(range(1, 2001))
    return output
