from __future__ import annotations

import os
from pathlib import Path

import pytest

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ClusterError
from flowyarn.hadoop.security.tokens import (
    FILE_VARIABLE,
    HDFS_KIND,
    Credentials,
    Token,
    container_credentials,
)
from flowyarn_engine.entrypoint.yarn import task_manager
from flowyarn_engine.entrypoint.yarn.container import YarnContainer

ENVIRON = {
    "CONTAINER_ID": "container_1795475686483_0016_02_000003",
    "NM_HOST": "node7",
    "USER": "alice",
    "LOG_DIRS": "/logs/a,/logs/b",
    "PWD": "/local/container",
}


def test_what_yarn_says_of_a_container() -> None:
    container = YarnContainer.current(ENVIRON)
    assert (container.attempt, container.host, container.user) == (2, "node7", "alice")
    assert container.application_id == "application_1795475686483_0016"
    assert container.log_directory == Path("/logs/a")


def test_a_container_of_a_resource_manager_that_was_restarted() -> None:
    environ = {**ENVIRON, "CONTAINER_ID": "container_e17_1795475686483_0016_01_000001"}
    container = YarnContainer.current(environ)
    assert container.application_id == "application_1795475686483_0016"
    assert container.attempt == 1


def test_elsewhere_it_is_refused() -> None:
    with pytest.raises(ClusterError, match="started by YARN") as refused:
        YarnContainer.current({})
    assert refused.value.detail == "CONTAINER_ID is not set"


def test_a_task_manager_is_who_its_job_manager_says(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FLOW_JOBMANAGER", "master:40000")
    monkeypatch.setenv("FLOW_TM_ID", "taskmanager-1-2")
    shipped = Configuration({"taskmanager.bind-host": "10.0.0.1", "task.time-slice": "5 ms"})
    own = task_manager.in_container(shipped, YarnContainer.current(ENVIRON))
    assert own.get(options.JOBMANAGER_ADDRESS) == "master"
    assert own.get(options.JOBMANAGER_PORT) == 40000
    assert own.get(options.TASKMANAGER_ID) == "taskmanager-1-2"
    assert own.get(options.TASKMANAGER_HOST) == "node7"
    assert own.get(options.TASKMANAGER_BIND_HOST) == "10.0.0.1"
    assert own.get(options.TIME_SLICE).to_millis() == 5
    assert own.get(options.TMP_DIRS) == "/local/container"


def test_a_task_manager_that_nobody_started_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("FLOW_JOBMANAGER", raising=False)
    with pytest.raises(ClusterError, match="started by a JobManager"):
        task_manager.in_container(Configuration({}), YarnContainer.current(ENVIRON))


def test_tokens_are_found_by_the_names_of_their_name_nodes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = Token(b"", b"who", b"secret", HDFS_KIND, "127.0.0.1:9000")
    given = tmp_path / "container_tokens"
    given.write_bytes(Credentials((token,)).to_bytes())
    (tmp_path / "hadoop-conf").mkdir()
    (tmp_path / "hadoop-conf" / "core-site.xml").write_text(
        "<configuration><property><name>fs.defaultFS</name><value>hdfs://localhost:9000/</value>"
        "</property></configuration>"
    )
    monkeypatch.setenv(FILE_VARIABLE, str(given))
    container = YarnContainer.current({**ENVIRON, "PWD": str(tmp_path)})
    container._name_tokens()
    assert os.environ[FILE_VARIABLE] == str(tmp_path / "hadoop-tokens")
    assert (tmp_path / "hadoop-tokens").stat().st_mode & 0o777 == 0o600
    services = [one.service for one in container_credentials().tokens]
    assert services == ["127.0.0.1:9000", "localhost:9000"]
