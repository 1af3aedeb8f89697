"""Tests that missing, unready or full clusters cause one clear error and leave nothing behind.

Also covers concurrent sessions of the same user and of different users.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import textwrap
from pathlib import Path

import pytest
from deadline import DEADLINE_S
from hadoop import Hadoop, User, wait_until
from ports import free_port

from flowyarn.hadoop.hdfs import HdfsQuotaError, write_atomically

# A session with these sizes fits in the small queue (768 of 1228 MiB).
SMALL = ("-jm", 768, "-tm", 512, "-s", 1)
COMMANDS = {
    "yarn-session": ("yarn-session", "-d", *SMALL),
    "flow run": ("flow", "run", "-m", "yarn-cluster", "-yjm", 768, "-ytm", 512, "count.py"),
}
PROGRAM = """
    import sys
    from flowyarn.datastream import StreamExecutionEnvironment

    env = StreamExecutionEnvironment.get_execution_environment()
    env.generate_sequence(1, 10).map(lambda x: x * 10).print()
    env.execute("count")
"""


@pytest.fixture
def user(user: User) -> User:
    """Return a user whose working directory contains count.py."""
    write_program(user)
    return user


def write_program(user: User) -> None:
    (user.work / "count.py").write_text(textwrap.dedent(PROGRAM))


@pytest.fixture(params=COMMANDS)
def command(request: pytest.FixtureRequest) -> tuple[object, ...]:
    return COMMANDS[request.param]


def refused(
    user: User, command: tuple[object, ...], timeout: float = DEADLINE_S, **environ: str | None
) -> str:
    """Run a command that must fail and return its error line with any detail and hint.

    Also check that no local files, HDFS files or running applications are left behind.
    """
    before = files_of(user)
    name, *arguments = map(str, command)
    ran = user.run(name, *arguments, timeout=timeout, environ=environ)
    assert ran.returncode == 1, f"{ran.returncode}: {ran.stdout}\n{ran.stderr}"
    assert "Traceback" not in ran.stderr
    errors = [line for line in ran.stderr.splitlines() if line.startswith("error: ")]
    assert len(errors) == 1, ran.stderr
    # A per-job client receives its result shortly before the cluster shuts down.
    wait_until(
        lambda: (
            not [
                application
                for application in user.applications()
                if application["state"] == "RUNNING"
            ]
        ),
        "the application ends",
    )
    wait_until(lambda: files_of(user) == before, f"{files_of(user) - before} are removed")
    return ran.stderr[ran.stderr.index("error: ") :]


def files_of(user: User) -> set[str]:
    """Return the user's local and HDFS files, except those retained on purpose.

    Retained files include environments and job results.
    """
    on_hdfs = user.hadoop.filesystem.find(f"/user/{user.name}")
    local = (str(file) for file in user.directory.rglob("*") if file.is_file())
    retained = ("/.flowyarn/envs/", "/.flowyarn/results/", "/.skein/skein.", "/work/")
    return {file for file in (*on_hdfs, *local) if not any(part in file for part in retained)}


def test_unset_hadoop_conf_dir_is_reported(user: User, command: tuple[object, ...]) -> None:
    stderr = refused(user, command, HADOOP_CONF_DIR=None)
    assert "HADOOP_CONF_DIR is not set" in stderr.splitlines()[0]


def test_nonexistent_hadoop_conf_dir_is_reported(user: User, command: tuple[object, ...]) -> None:
    stderr = refused(user, command, HADOOP_CONF_DIR="/none/of/these")
    assert "/none/of/these" in stderr.splitlines()[0]


@pytest.mark.extended
def test_unknown_queue_error_lists_available_queues(user: User) -> None:
    for command in (
        ("yarn-session", "-d", "-qu", "nope"),
        ("flow", "run", "-m", "yarn-cluster", "-yqu", "nope", "count.py"),
    ):
        stderr = refused(user, command)
        assert stderr.splitlines()[:2] == [
            "error: YARN queue nope does not exist",
            "available queues: default, small",
        ]


@pytest.fixture
def elsewhere(user: User, tmp_path: Path) -> Path:
    """Return a copy of the Hadoop configuration that the test can modify."""
    return Path(shutil.copytree(user.hadoop.conf_dir, tmp_path / "conf"))


@pytest.mark.extended
def test_unreachable_hdfs_is_reported(
    user: User, command: tuple[object, ...], elsewhere: Path
) -> None:
    there = user.hadoop.default_fs
    unreachable = f"hdfs://127.0.0.1:{free_port()}"
    site = elsewhere / "core-site.xml"
    site.write_text(site.read_text().replace(there, unreachable))
    stderr = refused(user, command, HADOOP_CONF_DIR=str(elsewhere))
    assert f"HDFS cannot be reached for {unreachable}" in stderr.splitlines()[0]
    assert "Connection refused" in stderr


def test_unreachable_resource_manager_is_reported(
    user: User, command: tuple[object, ...], elsewhere: Path
) -> None:
    there = user.hadoop.resource_manager.removeprefix("http://")
    unreachable = f"127.0.0.1:{free_port()}"
    site = elsewhere / "yarn-site.xml"
    site.write_text(site.read_text().replace(there, unreachable))
    stderr = refused(user, command, HADOOP_CONF_DIR=str(elsewhere))
    assert unreachable in stderr
    assert "ResourceManager" in stderr.splitlines()[0]


def dfsadmin(user: User, *arguments: object) -> None:
    """Run `hdfs dfsadmin` as the HDFS superuser, which is the user who started HDFS."""
    environ = {"HADOOP_USER_NAME": None, "USER": None}
    ran = user.run("hdfs", "dfsadmin", *arguments, environ=environ)
    assert ran.returncode == 0, ran.stderr


@pytest.mark.extended
def test_client_waits_for_hdfs_to_leave_safe_mode(user: User) -> None:
    """HDFS is in safe mode for a while after startup, so the client waits instead of failing."""
    dfsadmin(user, "-safemode", "enter")
    try:
        started = user.start(*COMMANDS["flow run"])
        assert started.stderr is not None
        notice = next(line for line in started.stderr if "safe mode" in line)
        assert notice == "HDFS is in safe mode; waiting until it accepts writes\n"
    finally:
        dfsadmin(user, "-safemode", "leave")
    out, errors = started.communicate(timeout=150)
    assert started.returncode == 0, errors


def test_missing_hdfs_home_directory_is_reported(user: User, command: tuple[object, ...]) -> None:
    stderr = refused(user, command, HADOOP_USER_NAME="newcomer")
    assert stderr.startswith("error: HDFS denies access to hdfs://")
    assert "\nHint: this user has no home directory on HDFS" in stderr


@pytest.mark.extended
def test_exceeded_hdfs_name_quota_is_reported(hadoop: Hadoop, command: tuple[object, ...]) -> None:
    frugal = hadoop.user("frugal")
    write_program(frugal)
    dfsadmin(frugal, "-setQuota", 1, "/user/frugal")  # the directory itself uses up the quota
    stderr = refused(frugal, command)
    assert stderr.startswith("error: HDFS quota exceeded for hdfs://")
    assert "directory /user/frugal is exceeded: quota=1" in stderr


@pytest.mark.extended
def test_write_beyond_hdfs_space_quota_raises_quota_error(hadoop: Hadoop) -> None:
    """The first bytes allocate a block, and HDFS counts the whole block against the quota."""
    dfsadmin(hadoop.user("thrifty"), "-setSpaceQuota", "1m", "/user/thrifty")
    path = "/user/thrifty/file"
    with pytest.raises(HdfsQuotaError, match="HDFS quota exceeded"):
        hadoop.filesystem.pipe_file(path, b"some")


@pytest.mark.extended
def test_failed_atomic_write_keeps_the_old_file_and_leaves_no_other(hadoop: Hadoop) -> None:
    files, path = hadoop.filesystem, "/user/sparing/file"
    owner = hadoop.user("sparing")
    write_atomically(files, path, b"old")
    dfsadmin(owner, "-setSpaceQuota", "1m", "/user/sparing")
    with pytest.raises(HdfsQuotaError):
        write_atomically(files, path, b"new")
    assert [Path(name).name for name in files.ls("/user/sparing", detail=False)] == ["file"]
    assert files.cat_file(path) == b"old"


@pytest.mark.extended
def test_job_manager_requesting_more_memory_than_yarn_queue_has_is_rejected(user: User) -> None:
    """The small queue can never provide 2048 MiB, so waiting would not help."""
    session = ("yarn-session", "-d", "-jm", 2048, "-tm", 512, "-qu", "small")
    stderr = refused(user, session, timeout=200)
    assert "can never fit its queue" in stderr
    assert "requested 2048 MiB" in stderr
    assert "queue small" in stderr


@pytest.mark.extended
def test_job_exceeding_yarn_queue_capacity_fails_after_slot_request_timeout(user: User) -> None:
    """The error reports the requested and the free memory."""
    command = ("flow", "run", "-m", "yarn-cluster", "-yqu", "small", "-yjm", 768, "-ytm", 512)
    stderr = refused(
        user,
        (
            *command,
            "-p",
            3,
            "-Dslot.request.timeout=8s",
            "-Dyarn.queue-check.enabled=false",
            "count.py",
        ),
        timeout=200,
    )
    first = stderr.splitlines()[0]
    assert "3 slots" in stderr
    assert re.search(r"queue small is full: requested 512 MiB, \d+ free", stderr), stderr
    assert "slot" in first
    (app,) = user.applications()[:1]
    assert user.hadoop.wait_for_state(app["id"])["finalStatus"] == "FAILED"


@pytest.mark.extended
def test_job_that_can_never_fit_its_yarn_queue_fails_before_the_timeout(user: User) -> None:
    command = ("flow", "run", "-m", "yarn-cluster", "-yqu", "small", "-yjm", 768, "-ytm", 512)
    stderr = refused(
        user, (*command, "-p", 2, "-Dslot.request.timeout=1h", "count.py"), timeout=200
    )
    sizes = "the JobManager (768 MiB) and 0 TaskManagers (512 MiB each)"
    assert re.search(f"can never fit its queue: .* {re.escape(sizes)}", stderr), stderr


def session_of(user: User, name: str) -> str:
    """Start a detached session and return its application ID."""
    ran = user.yarn_session("-d", "-nm", name, *SMALL)
    assert ran.returncode == 0, ran.stderr
    match = re.search(r"application_\d+_\d+", ran.stdout)
    assert match
    return match[0]


def run_count(user: User, *options: object) -> subprocess.CompletedProcess[str]:
    ran = user.flow("run", *options, "count.py")
    assert ran.returncode == 0, ran.stderr
    return ran


def stop(user: User, application_id: str) -> None:
    ran = user.yarn_session("-id", application_id, stdin="stop\n")
    assert ran.returncode == 0, ran.stderr
    assert user.hadoop.wait_for_state(application_id)["finalStatus"] == "SUCCEEDED"


def test_user_cannot_reach_the_session_of_another_user(hadoop: Hadoop, user: User) -> None:
    bob = hadoop.user("bob")
    write_program(bob)
    session = session_of(user, "private")
    assert hadoop.application(session)["user"] == "alice"
    for command in (
        ("list", "-yid", session),
        ("run", "-m", "yarn-cluster", "-yid", session, "count.py"),
    ):
        ran = bob.flow(*command)
        assert ran.returncode == 1, ran.stdout
        assert session in ran.stderr
        assert "Traceback" not in ran.stderr
    listed = user.flow("list", "-a", "-yid", session)
    assert listed.returncode == 0 and "count" not in listed.stdout, listed.stderr
    stop(user, session)


@pytest.mark.extended
def test_users_reach_their_latest_session_by_default_and_older_ones_by_id(
    hadoop: Hadoop, user: User
) -> None:
    bob = hadoop.user("bob")
    shutil.copy(user.work / "count.py", bob.work)
    first, second = session_of(user, "first"), session_of(user, "second")
    bobs_session = session_of(bob, "theirs")
    assert first != second
    assert second in run_count(user).stderr
    assert bobs_session in run_count(bob).stderr
    assert hadoop.application(second)["user"] == "alice"
    assert hadoop.application(bobs_session)["user"] == "bob"
    run_count(user, "-m", "yarn-cluster", "-yid", first)
    for session in (first, second):
        listed = user.flow("list", "-a", "-yid", session)
        assert listed.returncode == 0, listed.stderr
        assert len(re.findall(r": count \(FINISHED\)", listed.stdout)) == 1
    stop(user, second)
    # Stopping one session does not affect the others.
    run_count(user, "-m", "yarn-cluster", "-yid", first)
    stop(user, first)
    assert bobs_session in run_count(bob).stderr
    stop(bob, bobs_session)
