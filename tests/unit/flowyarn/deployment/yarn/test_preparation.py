import os
import signal
import time
from pathlib import Path
from typing import Any

import pytest

from flowyarn.deployment.archive_store import Report
from flowyarn.deployment.yarn import preparation
from flowyarn.deployment.yarn.cluster_descriptor import Payload, YarnClusterDescriptor
from flowyarn.deployment.yarn.hadoop import HadoopConfiguration
from flowyarn.deployment.yarn.preparation import Preparation
from flowyarn.deployment.yarn.skein_client import SkeinDriver
from flowyarn.errors import ClusterUnreachableError, NoResourceError
from flowyarn.hadoop.hdfs import filesystem

VALUES = {"yarn.application.queue": "root"}


class Driver:
    """A fake skein driver that receives SIGINT during submission."""

    def started(self) -> None:
        pass

    def submit(self, request: object) -> str:
        signal.raise_signal(signal.SIGINT)
        return "application_1_0001"

    def close(self) -> None:
        pass


@pytest.fixture(autouse=True)
def _yarn_at_hand(yarn: Any, hadoop: HadoopConfiguration, monkeypatch: pytest.MonkeyPatch) -> None:
    queue = {"type": "capacityScheduler", "queueName": "root", "capacity": 100}
    node = {"nodeHostName": "h", "state": "RUNNING", "usedMemoryMB": 0, "availMemoryMB": 2048}
    yarn.answers["/scheduler"] = {"scheduler": {"schedulerInfo": queue}}
    yarn.answers["/metrics"] = {"clusterMetrics": {"totalMB": 2048, "availableMB": 2048}}
    yarn.answers["/nodes"] = {"nodes": {"node": [node]}}
    monkeypatch.setattr(HadoopConfiguration, "load", lambda **_: hadoop)
    monkeypatch.setattr(preparation, "check_tools", lambda: None)
    monkeypatch.setattr(preparation, "ship_environment", lambda *_: None)
    monkeypatch.setattr(SkeinDriver, "start", lambda **_: Driver())


def test_failure_before_submission_stops_the_background_upload_of_the_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The process aborts if Python shuts down while the upload is inside hdfs-native."""
    ended: list[str] = []

    def upload(files: object, base: str, configuration: object, report: Report) -> None:
        try:
            while True:
                report("uploading")
                time.sleep(0.001)
        finally:
            ended.append("upload")

    monkeypatch.setattr(preparation, "ship_environment", upload)
    with pytest.raises(NoResourceError, match="cannot allocate a container of 9999 MiB"):
        YarnClusterDescriptor({**VALUES, "taskmanager.memory.process.size": "9999m"})
    assert ended == ["upload"]


@pytest.mark.slow
def test_close_waits_until_a_request_to_an_unreachable_name_node_has_failed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    unreachable = filesystem("hdfs://127.0.0.1:1")
    monkeypatch.setattr(preparation, "ship_environment", lambda *_: unreachable.info("/"))
    prepared = Preparation(VALUES)
    prepared.close()
    assert isinstance(prepared.environment.exception(timeout=0), ClusterUnreachableError)


def test_early_preparation_is_replaced_if_the_program_selects_another_environment() -> None:
    for changes, is_reused in (({"a": "b"}, True), ({"yarn.provided.lib.dirs": "/env"}, False)):
        preparation.begin(VALUES)
        early = preparation._early
        prepared = preparation.prepared(VALUES | changes)
        prepared.close()
        assert early is not None and (prepared is early) is is_reused


def test_cleanup_removes_job_result_files_older_than_a_week(tmp_path: Path) -> None:
    results = tmp_path / "user/me/.flowyarn/results"
    results.mkdir(parents=True)
    for name, days in (("old", 8), ("young", 6)):
        written_s = time.time() - days * 86_400
        (results / name).touch()
        os.utime(results / name, (written_s, written_s))
    prepared = Preparation(VALUES)
    prepared._sweep()
    prepared.close()
    assert [path.name for path in results.iterdir()] == ["young"]


def test_cleanup_removes_the_directories_of_killed_applications(yarn: Any, tmp_path: Path) -> None:
    for number, state in ((1, "KILLED"), (2, "RUNNING"), (4, "KILLED")):
        application = {
            "id": f"application_1_000{number}",
            "state": state,
            "user": "me",
            "queue": "root",
        }
        yarn.answers[f"/apps/{application['id']}"] = {"app": application}
    home = tmp_path / "user/me"
    for directory in (".flowyarn", ".skein"):
        for number in (1, 2, 3):
            (home / directory / f"application_1_000{number}").mkdir(parents=True)
    (home / ".skein" / "application_1_0004").mkdir()
    prepared = Preparation(VALUES)
    prepared._sweep()
    prepared.close()
    left = sorted(str(path.relative_to(home)) for path in home.glob("*/application*"))
    assert left == [
        ".flowyarn/application_1_0002",
        ".flowyarn/application_1_0003",  # May be running on another YARN cluster.
        ".skein/application_1_0002",
        ".skein/application_1_0003",
        ".skein/application_1_0004",  # Submitted by another program.
    ]


def test_ctrl_c_during_submission_kills_application(
    yarn: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    yarn.answers["/apps/application_1_0001/state"] = {"state": "KILLED"}
    monkeypatch.setattr(YarnClusterDescriptor, "_request", lambda *_: None)
    with YarnClusterDescriptor(VALUES) as descriptor, pytest.raises(KeyboardInterrupt):
        descriptor.deploy(Payload(mode="session"))
    killed = "/ws/v1/cluster/apps/application_1_0001/state?user.name=me"
    assert ("PUT", killed, b'{"state": "KILLED"}') in yarn.requests


def test_rollback_warns_if_it_cannot_reach_yarn(
    yarn: Any, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    yarn.answers["/apps/application_1_0001/state"] = "standby"
    monkeypatch.setattr(YarnClusterDescriptor, "_request", lambda *_: None)
    with YarnClusterDescriptor(VALUES) as descriptor, pytest.raises(KeyboardInterrupt):
        descriptor.deploy(Payload(mode="session"))
    assert "yarn application -kill application_1_0001" in capsys.readouterr().err


def test_ctrl_c_during_jvm_startup_aborts_before_submission(
    yarn: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(YarnClusterDescriptor, "_request", lambda *_: None)
    monkeypatch.setattr(Driver, "started", lambda _: signal.raise_signal(signal.SIGINT))
    with YarnClusterDescriptor(VALUES) as descriptor, pytest.raises(KeyboardInterrupt):
        descriptor.deploy(Payload(mode="session"))
    assert not [request for request in yarn.requests if request[0] == "PUT"]
