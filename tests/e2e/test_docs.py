"""Runs the documentation pages that need a Hadoop cluster."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from client_environment import create_client_environment
from deadline import DEADLINE_S
from doc_pages import DOCS, ROOT, matches, run_page
from hadoop import ENDED, Hadoop, User
from kafka_server import KafkaServer

pytestmark = pytest.mark.extended

FOLLOW = "flow logs -f --file .out"
#: Follows the logs until the job has printed its three results, and then ends the command.
FOLLOW_UNTIL_OUTPUT = f"""
exec 3< <(exec timeout {DEADLINE_S} {FOLLOW})
grep --max-count 3 --fixed-strings "('/" <&3 > followed.txt
kill $!
wait $! || true
"""


@pytest.fixture
def reader(
    hadoop: Hadoop, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[User]:
    """Yield a user whose machine has no earlier session, and kill the user's new applications."""
    user = hadoop.user(machine=request.node.name)
    # A page runs the `flow` command of this interpreter, which ships its environment to YARN.
    monkeypatch.setattr(sys, "executable", str(hadoop.client_prefix / "bin" / "python"))
    earlier = {app["id"] for app in user.applications()}
    yield user
    for app in user.applications():
        if app["id"] not in earlier and app["state"] not in ENDED:
            hadoop.kill(app["id"])


def assert_latest_application_succeeds(user: User) -> None:
    application = user.hadoop.wait_for_state(user.applications()[0]["id"])
    assert application["finalStatus"] == "SUCCEEDED", application["diagnostics"]


def test_yarn_tutorial_prints_its_documented_output(reader: User, tmp_path: Path) -> None:
    run_page(
        DOCS / "tutorials" / "first-job-on-yarn.md",
        tmp_path,
        replacements={"flowyarn-tutorial": Path(reader.new_url()).name},
        environ=reader.environ,
    )
    assert_latest_application_succeeds(reader)


def test_readme_job_runs_on_yarn(reader: User, tmp_path: Path) -> None:
    run_page(
        ROOT / "README.md",
        tmp_path,
        replacements={FOLLOW: FOLLOW_UNTIL_OUTPUT},
        available=["hadoop"],
        environ=reader.environ,
    )
    followed = (tmp_path / "followed.txt").read_text()
    assert matches("... ('/home', 2)\n... ('/cart', 1)\n... ('/home', 1)", followed), followed
    stopped = reader.yarn_session("-id", reader.applications()[0]["id"], stdin="stop\n")
    assert stopped.returncode == 0, stopped.stderr
    assert_latest_application_succeeds(reader)


@pytest.fixture
def broker() -> Iterator[KafkaServer]:
    with KafkaServer.running("kafka") as server:
        yield server


def test_model_tutorial_upgrades_the_model_and_cleans_up(
    reader: User,
    broker: KafkaServer,
    tmp_path: Path,
    tmp_path_factory: pytest.TempPathFactory,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    client = tmp_path_factory.mktemp("client")
    create_client_environment(client, "kafka", "pandas", packages=["scikit-learn"])
    monkeypatch.setattr(sys, "executable", str(client / "bin" / "python"))
    run_page(
        DOCS / "tutorials" / "model-scoring.md",
        tmp_path,
        replacements={"127.0.0.1:19092": broker.address},
        environ=reader.environ,
    )
    assert_latest_application_succeeds(reader)
    assert list(tmp_path.iterdir()) == []
