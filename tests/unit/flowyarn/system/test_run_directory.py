import os
import socket
from pathlib import Path

import pytest

from flowyarn.client.discovery import find_standalone
from flowyarn.errors import ClusterError
from flowyarn.system import run_directory


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("FLOW_PID_DIR", "FLOW_RUN_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(run_directory, "_PATH_BYTES_MAX", 1000)
    return tmp_path


def test_run_directory_has_owner_only_permissions(home):
    old = os.umask(0)
    try:
        path = run_directory.socket_path("rest", 8081)
    finally:
        os.umask(old)
    assert path == home / ".flowyarn" / "run" / socket.gethostname() / "rest-8081.sock"
    for directory in path.parents[:3]:
        assert directory.stat().st_mode & 0o777 == 0o700
    path.parent.chmod(0o777)
    assert run_directory.run_directory().stat().st_mode & 0o777 == 0o700


def test_looking_for_a_local_cluster_does_not_create_the_runtime_directory(home, monkeypatch):
    """Cluster discovery also runs in a job's program inside a container."""
    monkeypatch.setenv("FLOW_RUN_DIR", str(home / "named"))
    assert find_standalone() is None
    path = run_directory.socket_path("rest", 8081, make=False)
    assert path.parent == home / "named" and not path.parent.exists()


def test_environment_variable_overrides_run_directory(home, monkeypatch):
    monkeypatch.setenv("FLOW_RUN_DIR", str(home / "named"))
    assert run_directory.run_directory() == home / "named"


def test_symlinked_run_directory_is_rejected(home, tmp_path):
    (home / ".flowyarn" / "run").mkdir(parents=True)
    (home / ".flowyarn" / "run" / socket.gethostname()).symlink_to("/tmp")
    with pytest.raises(ClusterError, match="is not a directory owned by the current user"):
        run_directory.run_directory()


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_run_directory_of_another_user_is_rejected(home):
    os.chown(run_directory.run_directory(), 65534, 65534)
    with pytest.raises(ClusterError, match="is not a directory owned by the current user"):
        run_directory.run_directory()


def test_run_directory_falls_back_to_tmp_without_usable_home(home, monkeypatch):
    there = Path(f"/tmp/flowyarn-run-{os.getuid()}")
    monkeypatch.setenv("HOME", "/proc/nowhere")
    assert run_directory.run_directory() == there
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.setattr(run_directory, "_PATH_BYTES_MAX", 20)
    assert run_directory.run_directory() == there


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_runtime_directory_falls_back_to_tmp_if_other_users_could_replace_it_in_home(home):
    """If HOME is /tmp or another user's home, that user may create `.flowyarn` first."""
    there = Path(f"/tmp/flowyarn-run-{os.getuid()}")
    run_directory.run_directory()
    os.chown(home / ".flowyarn", 65534, 65534)
    assert run_directory.run_directory() == there
    os.chown(home / ".flowyarn", 0, 0)
    assert run_directory.run_directory() != there
    home.chmod(0o777)
    assert run_directory.run_directory() == there
    home.chmod(0o1777)
    assert run_directory.run_directory() != there


def test_each_flowyarn_installation_has_its_own_pid_directory(home, monkeypatch):
    here = run_directory.installation_directory()
    monkeypatch.setattr(run_directory, "__file__", "/opt/other/flowyarn/system/run_directory.py")
    assert run_directory.installation_directory() not in (here, run_directory.run_directory())
    monkeypatch.setenv("FLOW_PID_DIR", "/somewhere")
    assert run_directory.installation_directory() == Path("/somewhere")


def test_environment_variable_overrides_the_directory_for_recorded_udf_failures(home, monkeypatch):
    """A container's directory is removed with the application, but its path is too long for
    sockets.
    """
    monkeypatch.setenv("FLOW_RUN_DIR", str(home / "run"))
    assert run_directory.failed_calls_directory() == home / "run" / "failed-calls"
    monkeypatch.setenv(run_directory.FAILED_CALLS_VARIABLE, str(home / "calls"))
    assert run_directory.failed_calls_directory() == home / "calls"
    assert run_directory.run_directory() == home / "run"
