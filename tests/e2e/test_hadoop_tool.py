"""Tests that scripts/hadoop runs a real Hadoop whose containers are isolated from the host.

The slow tests start and stop a separate cluster.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from hadoop import TOOL, Hadoop, User, run_tool, running_cluster, wait_until
from ports import free_port
from run_directory import scratch_directory

from flowyarn.deployment.yarn.container_variables import master_variables

# The check for leftovers at the end of the module needs the shared cluster.
pytestmark = [pytest.mark.usefixtures("hadoop"), pytest.mark.extended]

CHECKOUT = TOOL.parents[1]
root_only = pytest.mark.skipif(os.getuid() != 0, reason="needs root")


@pytest.fixture(scope="module")
def home() -> Iterator[Path]:
    """Start a single-node cluster that this module may stop, and yield its home directory."""
    directory = scratch_directory() / "home"
    try:
        with running_cluster(directory, "--nodes", "1"):
            yield directory
    finally:
        shutil.rmtree(directory.parent)


def status(home: Path) -> dict[str, Any]:
    ran = run_tool("status", "--json", "--home", home)
    report: dict[str, Any] = json.loads(ran.stdout)
    assert (ran.returncode == 0) == report["running"]
    return report


def pids(home: Path) -> dict[str, int | None]:
    return {name: daemon["pid"] for name, daemon in status(home)["daemons"].items()}


def runs(pid: int) -> bool:
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def shell(home: Path, line: str) -> subprocess.CompletedProcess[str]:
    """Run a shell command in the environment set up by `scripts/hadoop env`."""
    return subprocess.run(
        ["bash", "-c", f'set -e; eval "$({TOOL} env --home {home})"; {line}'],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
    )


def test_repeated_start_command_does_not_restart_running_daemons(home: Path) -> None:
    before = pids(home)
    second_start = run_tool("start", "--home", home)
    assert second_start.returncode == 0, second_start.stderr
    assert second_start.stdout.startswith("already running: 1 NodeManagers, HDFS hdfs://127.0.0.1:")
    assert pids(home) == before
    assert set(before) == {"namenode", "datanode", "resourcemanager", "nodemanager0"}


def test_start_command_restarts_only_dead_daemons(home: Path) -> None:
    before = pids(home)
    killed = before["nodemanager0"]
    assert killed is not None
    os.kill(killed, signal.SIGKILL)
    wait_until(lambda: not status(home)["running"], "the NodeManager is missed")
    assert run_tool("start", "--home", home).returncode == 0
    after = pids(home)
    assert after.pop("nodemanager0") not in (killed, None)
    assert after == {name: pid for name, pid in before.items() if name != "nodemanager0"}


def test_data_and_ports_survive_a_restart(home: Path) -> None:
    ports = status(home)["ports"]
    upload = shell(home, "echo kept | hdfs dfs -put -f - /tmp/kept")
    assert upload.returncode == 0, upload.stderr
    old = [pid for pid in pids(home).values() if pid]
    assert run_tool("stop", "--home", home).stdout == "stopped\n"
    assert not any(runs(pid) for pid in old)
    assert run_tool("stop", "--home", home).stdout == "nothing was running\n"
    assert run_tool("start", "--home", home).returncode == 0
    assert status(home)["ports"] == ports
    assert shell(home, "hdfs dfs -cat /tmp/kept").stdout == "kept\n"


def test_start_command_adds_or_removes_node_managers_to_match_nodes_option(home: Path) -> None:
    before = pids(home)
    assert run_tool("start", "--home", home, "--nodes", 2).returncode == 0
    assert pids(home)["nodemanager1"]
    assert {name: pids(home)[name] for name in before} == before
    back = run_tool("start", "--home", home, "--nodes", 1)
    assert back.returncode == 0, back.stderr
    assert pids(home) == before


def test_stop_command_kills_containers_of_a_dead_node_manager(home: Path, tmp_path: Path) -> None:
    hadoop = Hadoop(home / "conf", home / "bin", tmp_path, tmp_path)
    application_id = submit(hadoop.user("carol"), "exec sleep 600")
    containers = wait_until(lambda: hadoop.processes(application_id), "it runs")
    killed = pids(home)["nodemanager0"]
    assert killed is not None
    os.kill(killed, signal.SIGKILL)
    wait_until(lambda: not status(home)["running"], "the NodeManager is missed")
    assert any(runs(process.pid) for process in containers)
    assert run_tool("stop", "--home", home).stdout == "stopped\n"
    assert not hadoop.processes(application_id)
    assert run_tool("start", "--home", home).returncode == 0


def test_stop_command_does_not_kill_unrelated_process_named_in_stale_pid_file(
    tmp_path: Path,
) -> None:
    """A PID file may be stale, with its PID reused by another process."""
    for directory in ("run", "logs"):
        (tmp_path / directory).mkdir()
    settings = {"nodes": 1, "ports": {}, "node_memory_mib": 1024, "hidden": []}
    (tmp_path / "cluster.json").write_text(json.dumps(settings))
    stranger = subprocess.Popen(["sleep", str(HOUR_S)])
    try:
        stat = Path(f"/proc/{stranger.pid}/stat").read_text().rpartition(")")[2].split()
        for name, started in (("namenode", int(stat[19])), ("datanode", 1)):
            record = {"pid": stranger.pid, "started": started}
            (tmp_path / "run" / f"{name}.json").write_text(json.dumps(record))
        assert run_tool("stop", "--home", tmp_path).stdout == "nothing was running\n"
        assert stranger.poll() is None
    finally:
        stranger.kill()
        stranger.wait()


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("yarn classpath --glob", "/hadoop-common-3.4.2.jar:"),
        ("yarn classpath", "/*\n"),
        ("hadoop classpath --glob", "/hadoop-hdfs-client-3.4.2.jar:"),
        ("hadoop version", "Hadoop 3.4.2\n"),
        ("hadoop fs -ls /", " /user\n"),
        ("hdfs dfs -ls /", " /tmp\n"),
        ("hdfs dfsadmin -safemode get", "Safe mode is OFF"),
        ("yarn node -list", "RUNNING"),
        ("yarn queue -status small", "Capacity : 10.00%"),
        ("yarn application -list", "Total number of applications"),
        ("yarn app -list", "Total number of applications"),
    ],
)
def test_hadoop_cli_commands_succeed(hadoop: Hadoop, line: str, expected: str) -> None:
    ran = shell(hadoop.conf_dir.parent, line)
    assert ran.returncode == 0, ran.stderr
    assert expected in ran.stdout


def test_unknown_command_is_reported(hadoop: Hadoop) -> None:
    ran = shell(hadoop.conf_dir.parent, "yarn jar x")
    assert ran.returncode == 1
    assert ran.stderr.startswith("yarn: unknown command: jar (there are: app, ")


def submit(user: User, script: str, memory_mib: int = 400) -> str:
    """Submit a script as an ApplicationMaster and return the application ID."""
    specification = {
        "name": "script",
        "master": {
            "resources": {"memory": memory_mib, "vcores": 1},
            "script": script,
            "env": master_variables({}),  # a default JVM exceeds the virtual memory limit
        },
    }
    # JSON is valid YAML.
    (user.work / "script.yaml").write_text(json.dumps(specification))
    ran = user.run("skein", "application", "submit", "script.yaml")
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.strip()


def run_in_container(user: User, script: str, memory_mib: int = 400) -> dict[str, Any]:
    """Run a script as an ApplicationMaster and return the final application report."""
    return user.hadoop.wait_for_state(submit(user, script, memory_mib))


def test_containers_are_isolated_from_host(user: User) -> None:
    if not status(user.hadoop.conf_dir.parent)["isolated"]:
        pytest.skip("needs mount namespaces")
    (user.directory / "tmp" / "of-the-client").touch()
    script = "\n".join(
        [
            *(
                f"echo {name}=$(ls -A {directory} 2>/dev/null | wc -l)"
                for name, directory in (
                    ("checkout", CHECKOUT),
                    ("interpreter", sys.prefix),
                    ("client", user.directory),
                    ("libraries", f"{Path.home()}/.local/lib"),
                )
            ),
            "echo PATH=$PATH HOME=$HOME",
            "echo etc=$(stat -c %d /etc)",
            "unset FLOW_C_LOCALE  # set by `submit`",
            "echo FLOW=$(env | grep -c ^FLOW_) VENV=$VIRTUAL_ENV",
        ]
    )
    app = run_in_container(user, script)
    assert app["finalStatus"] == "SUCCEEDED", app["diagnostics"]
    logs = wait_until(lambda: logs_of(user, app["id"]), "logs are aggregated")
    for name in ("checkout", "interpreter", "client", "libraries"):
        assert f"\n{name}=0\n" in f"\n{logs}", logs
    assert "FLOW=0 VENV=\n" in logs
    # With the host's /etc, containers would lose their user when a package installation adds
    # another user.
    [etc] = re.findall(r"^etc=(\d+)$", logs, re.MULTILINE)
    assert int(etc) != Path("/etc").stat().st_dev
    (path,) = (line for line in logs.splitlines() if line.startswith("PATH="))
    assert str(Path.home()) not in path


@root_only
def test_containers_have_no_root_privileges(user: User) -> None:
    """Without Kerberos, any local user can submit applications under any name."""
    conf = user.hadoop.conf_dir
    script = f"[ $(id -u) != 0 ] && ! cat /etc/shadow && ! touch {conf}/x"
    app = run_in_container(user.hadoop.user("root"), script)
    assert app["finalStatus"] == "SUCCEEDED", app["diagnostics"]


def logs_of(user: User, application_id: str) -> str:
    """Return the output of `yarn logs`, or an empty string until the logs are aggregated."""
    ran = user.run("yarn", "logs", "-applicationId", application_id)
    return ran.stdout if ran.returncode == 0 and "LogType" in ran.stdout else ""


@pytest.mark.parametrize(
    ("limit", "allocation"),
    [("physical", 'b"x" * (1100 << 20)'), ("virtual", "mmap.mmap(-1, 3 << 30)")],
)
def test_container_over_memory_limit_is_killed(user: User, limit: str, allocation: str) -> None:
    program = f"import mmap, time; x = {allocation}; time.sleep(20)"
    app = run_in_container(user, f"/usr/bin/python3 -c '{program}'", memory_mib=1024)
    assert app["finalStatus"] == "FAILED"
    # YARN may kill skein before it deletes its staging directory.
    for directory in user.hadoop.staging(app["id"]):
        user.hadoop.filesystem.rm(directory, recursive=True)
    # The diagnostics depend on which process exit is noticed first, so check the NodeManager logs.
    container = f"container{app['id'].removeprefix('application')}_"
    complaint = re.compile(rf"(?i){container}\w+\].* beyond (the ')?{limit}'? memory limit")
    logs = (user.hadoop.conf_dir.parent / "logs").glob("nodemanager*.log")
    assert any(complaint.search(log.read_text()) for log in logs), app["diagnostics"]


def test_cluster_has_default_and_small_queues(hadoop: Hadoop) -> None:
    scheduler = hadoop.get("scheduler")["scheduler"]["schedulerInfo"]
    queues = {queue["queueName"]: queue for queue in scheduler["queues"]["queue"]}
    assert {name: queue["maxCapacity"] for name, queue in queues.items()} == {
        "default": 90.0,
        "small": 10.0,
    }


def test_nodes_have_distinct_host_names(hadoop: Hadoop) -> None:
    nodes = hadoop.nodes()
    assert len(nodes) == 2
    assert len({node["nodeHostName"] for node in nodes}) == 2
    assert all(node["availMemoryMB"] == 6144 for node in nodes)


def refused(*arguments: object, **environ: str) -> str:
    """Run the tool, check that it fails with exactly one error line, and return its stderr."""
    ran = run_tool(*arguments, **environ)
    assert ran.returncode == 1, ran.stdout
    lines = ran.stderr.splitlines()
    errors = [line for line in lines if line.startswith("error: ")]
    assert len(errors) == 1
    assert all(line.startswith(("error: ", "Hint: ", "note: ", "fetching ")) for line in lines)
    return ran.stderr


def test_start_command_reports_that_a_port_is_in_use(home: Path, tmp_path: Path) -> None:
    port = status(home)["ports"]["namenode"]
    assert f"127.0.0.1:{port} is taken" in refused(
        "start", "--home", tmp_path, "--ports-from", port
    )


def test_start_command_rejects_port_change_for_a_running_cluster(home: Path) -> None:
    error = refused("start", "--home", home, "--ports-from", free_port())
    assert "the cluster is already running with different ports" in error


def test_start_command_rejects_a_directory_with_unrelated_files(tmp_path: Path) -> None:
    (tmp_path / "thesis.tex").touch()
    assert "does not contain a cluster" in refused("start", "--home", tmp_path)
    assert [file.name for file in tmp_path.iterdir()] == ["thesis.tex"]


def test_env_command_fails_when_no_cluster_exists(tmp_path: Path) -> None:
    assert "there is no cluster in" in refused("env", "--home", tmp_path / "none")
    assert not (tmp_path / "none").exists()


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--nodes", 0), "cannot start 0 NodeManagers"),
        (("--nodes", 65), "cannot start 65 NodeManagers"),
        (("--ports-from", 80), "invalid first port 80"),
        (("--node-memory", 10), "at least 1024 MiB, got 10"),
    ],
)
def test_start_command_rejects_out_of_range_option_values(
    tmp_path: Path, arguments: tuple[object, ...], message: str
) -> None:
    assert message in refused("start", "--home", tmp_path, *arguments)


def test_start_command_uses_another_jdk_when_java_home_version_is_unsupported(
    tmp_path: Path,
) -> None:
    java = tmp_path / "jdk"
    (java / "bin").mkdir(parents=True)
    (java / "bin" / "java").write_text("#!/bin/sh\n")
    (java / "bin" / "java").chmod(0o755)
    (java / "release").write_text('JAVA_VERSION="25.0.3"\n')
    ran = run_tool("start", "--home", tmp_path / "home", "--nodes", 0, JAVA_HOME=str(java))
    # The tool falls back to another JDK on this machine, so only the node count is rejected.
    assert "0 NodeManagers" in ran.stderr


def test_start_command_reports_missing_maven_when_jars_are_not_cached(tmp_path: Path) -> None:
    """The JAR cache is empty, and PATH contains Python but not mvn."""
    tools = tmp_path / "bin"
    tools.mkdir()
    for name in ("env", "bash", "readlink", "dirname", "python3", "cat", "cut", "sha256sum"):
        target = shutil.which(name, path="/usr/bin:/bin")
        assert target
        (tools / name).symlink_to(target)
    error = refused(
        "start", "--home", tmp_path / "home", PATH=str(tools), XDG_CACHE_HOME=str(tmp_path / "c")
    )
    assert "Maven (mvn) was not found on the PATH" in error


@root_only
def test_start_command_reports_that_the_disk_is_full(tmp_path: Path) -> None:
    disk = tmp_path / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64m", "none", disk], check=True)
    try:
        error = refused("start", "--home", disk / "home")
    finally:
        subprocess.run(["umount", disk], check=True)
    assert "is full (" in error
