"""Tests of a job on Hadoop with Kerberos. See test_company_hadoop.py for the extended suite."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from company import JOB_SIZES, Company, application_of, running_company, succeeded
from deadline import DEADLINE_S
from hadoop import wait_until
from ledger import SUPERVISOR

from flowyarn.hadoop import site_files


@pytest.fixture(scope="module")
def company(default_client: Path) -> Iterator[Company]:
    with running_company(default_client, "--kerberos", "--nodes", "1") as cluster:
        yield cluster


def test_submission_without_ticket_is_rejected(company: Company) -> None:
    job = ("-m", "yarn-cluster", *JOB_SIZES, "counting.py", company.new_directory(), 1)
    result = company.alice.flow("run", *job, environ={"KRB5CCNAME": "FILE:/nonexistent"})
    assert result.returncode == 1
    assert "you have no Kerberos ticket" in result.stderr


@pytest.mark.extended
@pytest.mark.parametrize(("pattern", "matches"), [("*/localhost@*", True), ("nn/*@*", False)])
def test_name_node_must_match_the_principal_pattern_as_in_hadoop(
    company: Company, pattern: str, matches: bool
) -> None:
    alice = company.alice
    conf_dir = alice.work / f"conf-{matches}"
    shutil.copytree(alice.environ["HADOOP_CONF_DIR"], conf_dir)
    site = site_files.read(conf_dir / "hdfs-site.xml")
    site["dfs.namenode.kerberos.principal"] = "other/_HOST@OTHER"
    site["dfs.namenode.kerberos.principal.pattern"] = pattern
    (conf_dir / "hdfs-site.xml").write_bytes(site_files.content(site))
    listing = "from flowyarn.hadoop.hdfs import filesystem; filesystem('hdfs://').ls('/')"
    clients = {pattern: ("hdfs", "dfs", "-ls", "/"), "principal.pattern": ("python", "-c", listing)}
    for error_text, command in clients.items():
        result = alice.run(*command, environ={"HADOOP_CONF_DIR": str(conf_dir)})
        assert (result.returncode == 0) == matches, result.stderr
        assert matches or error_text in result.stderr, result.stderr


def test_per_job_cluster_keeps_writing_to_hdfs_after_job_manager_crash(company: Company) -> None:
    alice, output, hadoop = company.alice, company.new_directory(), company.hadoop
    job = ("-m", "yarn-cluster", *JOB_SIZES, "counting.py", output, 300, "--await-failure")
    with alice.start("flow", "run", *job) as client:
        assert client.stdout is not None
        application_id = application_of(client.stdout.readline() + client.stdout.readline())
        wait_until(
            lambda: "checkpoint " in alice.flow("list", "-yid", application_id).stdout,
            "a checkpoint",
        )
        [supervisor] = hadoop.processes(application_id, SUPERVISOR)
        [job_manager] = supervisor.children()
        job_manager.kill()
        _, errors = client.communicate(timeout=DEADLINE_S)
    assert client.returncode == 0 and "JobManagerLost" in errors, errors
    assert company.written(output) == list(range(1, 301))
    # The operating system user has a different name, so HDFS must have read "alice" from a token.
    listing = succeeded(alice.run("hdfs", "dfs", "-stat", "%u", f"{output}/*/*"))
    assert set(listing.split()) == {"alice"}
    assert "job is FINISHED" in succeeded(alice.flow("logs", "-yid", application_id))


@pytest.mark.extended
def test_second_user_runs_a_job_from_a_published_environment(company: Company) -> None:
    """A NodeManager fetches public files with its own credentials instead of the user's token."""
    directory, bob = company.new_directory(), company.user("bob")
    succeeded(company.alice.flow("publish-env", directory))
    program, output = company.alice.work / "counting.py", directory.replace("alice", "bob")
    option = f"-Dyarn.provided.lib.dirs={directory}"
    result = bob.flow("run", "-m", "yarn-cluster", *JOB_SIZES, option, program, output, 3)
    assert result.returncode == 0 and "uploading" not in result.stderr, result.stderr
    assert list(company.home.glob("data/node*/local/filecache/*/flowyarn-*.tar.gz/bin"))
