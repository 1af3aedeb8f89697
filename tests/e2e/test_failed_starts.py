"""Tests that the client shows why a container fails to start, and which ports skein opens."""

from __future__ import annotations

import ipaddress
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from deadline import DEADLINE_S
from hadoop import User
from hadoop_cluster import conda

SESSION = ("-d", "-jm", 1024, "-tm", 1024)
PER_JOB = ("run", "-m", "yarn-cluster", "-yjm", 1024, "-ytm", 1024)
MASTER, TASK_MANAGER = "-Dcontainerized.master.env.", "-Dcontainerized.taskmanager.env."
PROGRAM = """
from flowyarn.datastream import StreamExecutionEnvironment

env = StreamExecutionEnvironment.get_execution_environment()
env.from_collection([1]).print()
env.execute()
"""
START_DRIVER = """
from flowyarn.deployment.yarn.skein_client import SkeinDriver
from flowyarn.errors import ClusterError

with SkeinDriver.start() as driver:
    try:
        driver.started()
    except ClusterError as error:
        print(error.detail, error.hint, sep="\\n")
"""


@pytest.fixture
def program(user: User) -> str:
    (user.work / "one.py").write_text(PROGRAM)
    return "one.py"


@pytest.fixture
def java_25() -> Path:
    """The home of a Java version that is too new for the cluster's Hadoop."""
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    return conda.prefix("java-25", "openjdk=25")


def plant(user: User, option: str, name: str, content: str) -> tuple[str, str]:
    """Return the options that ship a file, and set a search path (`option`) to its directory."""
    directory = user.work / "planted"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir()
    (directory / name).write_text(content)
    return f"-Dyarn.ship-files={directory}", f"{option}={directory.name}"


def error_of(user: User, ran: subprocess.CompletedProcess[str]) -> str:
    """Return the error of a failed command, after checking that it is short."""
    print(ran.stderr)
    assert ran.returncode == 1
    error = ran.stderr[ran.stderr.index("error: ") :]
    assert len(error.splitlines()) <= 10
    assert not re.search(r"\bat org\.|Traceback|Picked up|Last 4096|log> ", ran.stderr)
    application_id = re.findall(r"application_\d+_\d+", ran.stderr)[0]
    user.hadoop.wait_for_state(application_id)
    return error


@pytest.mark.extended
def test_missing_java_on_the_node_is_reported(user: User) -> None:
    error = error_of(user, user.yarn_session(*SESSION, f"{MASTER}JAVA_HOME=/no/java"))
    assert "/no/java/bin/java: No such file or directory" in error
    assert "Hint: set containerized.master.env.JAVA_HOME" in error


@pytest.mark.extended
def test_too_new_java_on_the_node_is_reported(user: User, java_25: Path) -> None:
    # The nodes see neither the home directory nor /tmp.
    with tempfile.TemporaryDirectory(prefix="flowyarn-", dir="/var/tmp") as home:
        shutil.copytree(java_25, home, symlinks=True, dirs_exist_ok=True)
        error = error_of(user, user.yarn_session(*SESSION, f"{MASTER}JAVA_HOME={home}"))
    assert "getSubject is not supported" in error
    assert "too new for its Hadoop; set containerized.master.env.JAVA_HOME" in error


@pytest.mark.extended
def test_too_new_java_on_the_client_is_reported(user: User, java_25: Path) -> None:
    """The test starts the JVM itself, because this cluster accepts submissions over REST."""
    environ = {**user.environ, "JAVA_HOME": str(java_25)}
    command = [sys.executable, "-c", START_DRIVER]
    output = subprocess.check_output(command, env=environ, text=True, timeout=DEADLINE_S)
    assert "getSubject is not supported\nthis Java is too new for Hadoop's libraries" in output


@pytest.mark.extended
def test_unusable_libcrypt_is_reported_in_application_mode(user: User, program: str) -> None:
    # The loader stops at the first file with this name.
    options = plant(user, f"{MASTER}LD_LIBRARY_PATH", "libcrypt.so.1", "")
    ran = user.flow("run-application", "-t", "yarn-application", *options, program)
    error = error_of(user, ran)
    assert "cannot load libcrypt.so.1" in error
    assert "libxcrypt-compat" in error


@pytest.mark.extended
def test_python_that_cannot_start_is_reported_in_per_job_mode(user: User, program: str) -> None:
    error = error_of(user, user.flow(*PER_JOB, "-d", f"{MASTER}PYTHONHOME=/nowhere", program))
    assert "No module named 'encodings'" in error
    assert "containerized.master.env.PYTHON*" in error


@pytest.mark.extended
@pytest.mark.parametrize("module", ["uvicorn", "grpc"])  # skein's client needs only the second
def test_import_error_of_the_job_manager_is_reported(user: User, module: str) -> None:
    source = "import ctypes\nctypes.CDLL('libabsent.so.7')\n"
    options = plant(user, f"{MASTER}PYTHONPATH", f"{module}.py", source)
    error = error_of(user, user.yarn_session(*SESSION, *options, "-Dyarn.application-attempts=1"))
    assert "OSError: libabsent.so.7: cannot open shared object file" in error
    assert "Hint: install the library" in error


@pytest.mark.extended
def test_failed_localization_is_reported(user: User) -> None:
    archive = user.work / "damaged.tar.gz"
    archive.write_bytes(b"not an archive")
    error = error_of(user, user.yarn_session(*SESSION, f"-Dyarn.ship-archives={archive}"))
    assert "the node could not fetch the container's files" in error
    assert "Hint: check that the file is readable" in error


@pytest.mark.extended
def test_session_fails_if_no_task_manager_can_start(user: User) -> None:
    ran = user.yarn_session(*SESSION, "-n", 1, f"{TASK_MANAGER}PYTHONHOME=/nowhere")
    error = error_of(user, ran)
    assert error.startswith("error: no TaskManager of application_")
    assert "No module named 'encodings'" in error
    assert "containerized.taskmanager.env.PYTHON*" in error.splitlines()[-1]


@pytest.mark.extended
def test_job_that_waits_for_slots_shows_why_task_managers_fail(user: User, program: str) -> None:
    options = plant(user, f"{TASK_MANAGER}PYTHONPATH", "grpc.py", "import absent_module\n")
    ran = user.flow(*PER_JOB, *options, "-Dslot.request.timeout=30s", program)
    error = error_of(user, ran)
    assert "No module named 'absent_module'" in error
    assert "Hint: check that the import works" in error
    assert ran.stderr.count("absent_module") == 2  # once while the job waits, and in the error


@pytest.mark.extended
@pytest.mark.parametrize(
    ("container", "allocation", "usage", "flag"),
    [
        (MASTER, "b'x' * (1100 << 20)", "1 GB physical", "-jm"),
        (TASK_MANAGER, "mmap.mmap(-1, 8 << 30, mmap.MAP_PRIVATE, 0)", "2.1 GB virtual", "-tm"),
    ],
    ids=["physical", "virtual"],
)
def test_memory_kill_during_the_start_is_reported(
    user: User, container: str, allocation: str, usage: str, flag: str
) -> None:
    source = f"import mmap, signal\nmemory = {allocation}\nsignal.pause()\n"
    options = plant(user, f"{container}PYTHONPATH", "sitecustomize.py", source)
    error = error_of(user, user.yarn_session(*SESSION, "-n", 1, *options))
    assert f" of {usage} memory used" in error
    assert f"memory ({flag})" in error.splitlines()[-1]


@pytest.mark.extended
def test_deployment_timeout_shows_why_attempts_fail(user: User) -> None:
    """YARN retries indefinitely if each failure expires before the next one."""
    options = (
        f"{MASTER}JAVA_HOME=/no/java",
        "-Dyarn.application-attempt-failures-validity-interval=1ms",
        "-Dyarn.deployment.timeout=20s",
    )
    ran = user.yarn_session(*SESSION, *options)
    if "does not support setting" in ran.stderr:
        pytest.skip("needs submission over REST")
    error = error_of(user, ran)
    assert "did not start within" in error
    assert "/no/java/bin/java: No such file or directory" in error


@contextmanager
def session(user: User) -> Iterator[tuple[str, str]]:
    """Start a session without TaskManagers, and yield its ID and the URL of its web UI."""
    ran = user.yarn_session(*SESSION)
    assert ran.returncode == 0, ran.stderr
    application_id = re.findall(r"application_\d+_\d+", ran.stdout)[0]
    try:
        yield application_id, re.findall(r"Web Interface: (\S+)", ran.stdout + ran.stderr)[0]
    finally:
        user.yarn_session("-id", application_id, stdin="stop\n")


def test_application_master_exposes_only_its_web_server(user: User) -> None:
    with session(user) as (application_id, web_ui):
        [jvm] = user.hadoop.processes(application_id, "com.anaconda.skein.ApplicationMaster")
        hosts = {
            connection.laddr.port: ipaddress.ip_address(connection.laddr.ip.removeprefix("::ffff:"))
            for connection in jvm.net_connections("inet")
            if connection.status in (psutil.CONN_LISTEN, psutil.CONN_NONE)
        }
        [supervisor] = user.hadoop.processes(
            application_id, "flowyarn_engine.entrypoint.yarn.supervisor"
        )
        grpc_port = int(supervisor.environ()["SKEIN_APPMASTER_ADDRESS"].rpartition(":")[2])
        assert hosts.pop(grpc_port).is_loopback
        [web_host] = hosts.values()
        assert web_host.is_unspecified
        with urllib.request.urlopen(f"{web_ui}overview", timeout=DEADLINE_S) as response:
            assert b'"taskmanagers"' in response.read()
