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


def test_container_details_are_read_from_yarn_environment_variables() -> None:
    container = YarnContainer.current(ENVIRON)
    assert (container.attempt, container.host, container.user) == (2, "node7", "alice")
    assert container.application_id == "application_1795475686483_0016"
    assert container.log_directory == Path("/logs/a")


def test_container_id_with_resource_manager_epoch_is_parsed() -> None:
    environ = {**ENVIRON, "CONTAINER_ID": "container_e17_1795475686483_0016_01_000001"}
    container = YarnContainer.current(environ)
    assert container.application_id == "application_1795475686483_0016"
    assert container.attempt == 1


def test_container_lookup_fails_outside_yarn() -> None:
    with pytest.raises(ClusterError, match="started by YARN") as refused:
        YarnContainer.current({})
    assert refused.value.detail == "CONTAINER_ID is not set"


def test_task_manager_is_configured_from_container_environment(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("FLOW_JOBMANAGER", "master:40000")
    monkeypatch.setenv("FLOW_TM_ID", "taskmanager-1-2")
    shipped = Configuration({"taskmanager.bind-host": "10.0.0.1", "task.time-slice": "5 ms"})
    configuration = task_manager.in_container(shipped, YarnContainer.current(ENVIRON))
    assert configuration.get(options.JOBMANAGER_ADDRESS) == "master"
    assert configuration.get(options.JOBMANAGER_PORT) == 40000
    assert configuration.get(options.TASKMANAGER_ID) == "taskmanager-1-2"
    assert configuration.get(options.TASKMANAGER_HOST) is None
    assert configuration.get(options.TASKMANAGER_BIND_HOST) == "10.0.0.1"
    assert configuration.get(options.TIME_SLICE).to_millis() == 5
    assert configuration.get(options.TMP_DIRS) == "/local/container"


def test_task_manager_without_job_manager_address_is_rejected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("FLOW_JOBMANAGER", raising=False)
    with pytest.raises(ClusterError, match="started by a JobManager"):
        task_manager.in_container(Configuration({}), YarnContainer.current(ENVIRON))


def test_delegation_token_for_an_ip_address_is_copied_for_the_namenode_hostname(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token = Token(b"", b"who", b"secret", HDFS_KIND, "127.0.0.1:9000")
    token_file = tmp_path / "container_tokens"
    token_file.write_bytes(Credentials((token,)).to_bytes())
    (tmp_path / "hadoop-conf").mkdir()
    (tmp_path / "hadoop-conf" / "core-site.xml").write_text(
        "<configuration><property><name>fs.defaultFS</name><value>hdfs://localhost:9000/</value>"
        "</property></configuration>"
    )
    monkeypatch.setenv(FILE_VARIABLE, str(token_file))
    container = YarnContainer.current({**ENVIRON, "PWD": str(tmp_path)})
    container._name_tokens()
    assert os.environ[FILE_VARIABLE] == str(tmp_path / "hadoop-tokens")
    assert (tmp_path / "hadoop-tokens").stat().st_mode & 0o777 == 0o600
    services = [token.service for token in container_credentials().tokens]
    assert services == ["127.0.0.1:9000", "localhost:9000"]
