import json
import os
import subprocess
import sys

import pytest

from flowyarn.client.discovery import Stale, StandaloneCluster, find_standalone


@pytest.fixture(autouse=True)
def pid_dir(tmp_path, monkeypatch):
    monkeypatch.setenv("FLOW_PID_DIR", str(tmp_path))
    return tmp_path


@pytest.fixture
def write(job_manager, pid_dir):
    """Return a function that writes a cluster's address file, by default for a live process."""

    def write(name="flowyarn-1-standalone.json", *, age_s=0, **fields):
        running = {"rest": "http://127.0.0.1:1", "rpc": "127.0.0.1:2", "pid": job_manager}
        path = pid_dir / name
        path.write_text(json.dumps(running | fields))
        os.utime(path, (1e9 - age_s, 1e9 - age_s))
        return path

    return write


def test_no_cluster_is_found_without_address_file():
    assert find_standalone() is None


def test_most_recently_started_running_cluster_is_found(write, job_manager):
    write(age_s=9, rest="http://127.0.0.1:9")
    write("flowyarn-2-standalone.json")
    write("flowyarn-3-standalone.json", age_s=-9, pid=2**22 + 1)  # killed
    assert find_standalone() == StandaloneCluster(
        rest="http://127.0.0.1:1", rpc="127.0.0.1:2", pid=job_manager
    )


def test_address_file_of_dead_cluster_is_stale(write):
    child = subprocess.Popen([sys.executable, "-c", ""])
    child.wait()
    write(pid=child.pid)
    result = find_standalone()
    assert isinstance(result, Stale) and str(child.pid) in result.reason
    write(pid=os.getpid())  # the pid was reused by a process other than a JobManager
    assert isinstance(find_standalone(), Stale)


def test_malformed_address_file_is_reported_as_stale(pid_dir):
    path = pid_dir / "flowyarn-1-standalone.json"
    for text in ("{", "[]", "{}", '{"rest": 1, "rpc": 2, "pid": "x"}'):
        path.write_text(text)
        result = find_standalone()
        assert isinstance(result, Stale) and result.path == path


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_address_file_of_another_user_is_not_trusted(write):
    os.chown(write(), 65534, 65534)
    result = find_standalone()
    assert isinstance(result, Stale) and "65534" in result.reason
