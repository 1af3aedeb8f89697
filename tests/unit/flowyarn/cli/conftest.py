import tempfile

import pytest
from rest_server import FakeCluster, running_job_manager


@pytest.fixture(autouse=True)
def nothing_else(tmp_path, monkeypatch):
    """Isolate the test from this machine's clusters and configuration."""
    monkeypatch.setenv("FLOW_PID_DIR", str(tmp_path))
    monkeypatch.setenv("FLOW_RUN_DIR", str(tmp_path / "run"))
    directory = tmp_path / "conf"
    directory.mkdir()
    (directory / "flow-conf.yaml").write_text("parallelism.default: 1\n")
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", None)
    monkeypatch.setenv("FLOW_CONF_DIR", str(directory))
    for name in ("HADOOP_CONF_DIR", "YARN_CONF_DIR", "HADOOP_HOME"):
        monkeypatch.delenv(name, raising=False)
    return directory / "flow-conf.yaml"


@pytest.fixture
def cluster():
    server = FakeCluster()
    yield server
    server.close()


@pytest.fixture(scope="module")
def job_manager():
    """The pid of a process that looks like a JobManager."""
    with running_job_manager() as pid:
        yield pid
