"""Tests that `flow logs` prints every line exactly once on a real cluster.

The tests cover running and finished applications and a killed container. The final output of
Hadoop's `yarn logs` is the reference.
"""

from __future__ import annotations

import contextlib
import json
import re
import signal
import subprocess
import threading
from collections.abc import Iterator
from typing import Any, NamedTuple

import psutil
import pytest
from deadline import DEADLINE_S
from hadoop import Hadoop, User, wait_until
from yarn_logs import Lines, by_file, of_flow, yarn_logs

#: A job that rapidly prints and logs numbers until it is canceled, is killed, or reaches a limit.
COUNT = """
import logging, sys, time
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.datastream.functions import MapFunction

NAME, COUNT = sys.argv[1:]
log = logging.getLogger("counter")


class Count(MapFunction):
    def map(self, n):
        print(f"{NAME} printed {n} " + "x" * (n % 100))
        log.info("%s logged %d", NAME, n)
        if n % 100 == 0:
            time.sleep(0.01)
        return n


env = StreamExecutionEnvironment.get_execution_environment()
env.from_sequence(1, int(COUNT)).map(Count()).filter(lambda n: False).print()
env.execute(NAME)
"""


class Session:
    """A user's YARN session with one slot per TaskManager."""

    def __init__(self, user: User) -> None:
        self.user = user
        self.hadoop = user.hadoop
        (user.work / "count.py").write_text(COUNT)
        done = user.yarn_session("-d", "-jm", "768", "-tm", "512", "-s", "1", "-n", "1")
        assert done.returncode == 0, done.stderr
        match = re.search(r"application_\d+_\d+", done.stdout + done.stderr)
        assert match is not None, done.stdout
        self.id = match.group()

    def logs(self, *arguments: object, **options: Any) -> str:
        done = self.user.flow("logs", "-yid", self.id, *arguments, **options)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def run(self, name: str, count: int) -> subprocess.CompletedProcess[str]:
        return self.user.flow("run", "-m", "yarn-cluster", "-yid", self.id, "count.py", name, count)

    def stop(self) -> None:
        done = self.user.yarn_session("-id", self.id, stdin="stop\n")
        assert done.returncode == 0, done.stderr
        self.hadoop.wait_for_state(self.id)

    def collected(self) -> None:
        """Wait until YARN has aggregated all of the session's logs to HDFS."""
        self.hadoop.wait_for_state(self.id)
        wait_until(
            lambda: self.hadoop.application(self.id)["logAggregationStatus"] == "SUCCEEDED",
            "logs are collected",
        )


class Follower:
    """A `flow logs -f --json` process that runs in the background."""

    def __init__(self, session: Session, *arguments: object) -> None:
        self.lines: list[dict[str, Any]] = []
        self._process = session.user.start(
            "flow", "logs", "-f", "--json", "-yid", session.id, *arguments
        )
        self._thread = threading.Thread(target=self._read)
        self._thread.start()

    def _read(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            self.lines.append(json.loads(line))

    def wait_for(self, text: str) -> dict[str, Any]:
        def seen() -> dict[str, Any] | None:
            return next((line for line in list(self.lines) if text in line["line"]), None)

        shown_line = wait_until(seen, f"the line {text!r} is shown")
        assert shown_line is not None
        return shown_line

    def end(self, timeout: float = DEADLINE_S) -> str:
        """Wait for the process to exit and return its standard error."""
        assert self._process.stderr is not None
        self._process.wait(timeout)
        self._thread.join()
        stderr = self._process.stderr.read()
        assert self._process.returncode == 0, stderr
        return stderr

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        self._thread.join()
        for stream in (self._process.stdin, self._process.stdout, self._process.stderr):
            if stream is not None:
                stream.close()


@contextlib.contextmanager
def following(session: Session, *arguments: object) -> Iterator[Follower]:
    follower = Follower(session, *arguments)
    try:
        yield follower
    finally:
        follower.close()


class FollowedSession(NamedTuple):
    """A stopped session, and the lines that two clients read while it was running."""

    session: Session
    killed_container: str
    second_container: str
    followed_lines: Lines
    late_lines: Lines


@pytest.fixture(scope="module")
def followed(hadoop: Hadoop) -> FollowedSession:
    """Run two jobs, kill the first job's container, stop the session and await its logs."""
    session = Session(hadoop.user(machine="logs"))
    user = session.user
    with following(session) as follower:
        with user.start(
            "flow", "run", "-m", "yarn-cluster", "-yid", session.id, "count.py", "first", 10**9
        ) as first:
            victim = follower.wait_for("first logged 3000")["container"]
            for process in hadoop.processes(victim):
                with contextlib.suppress(psutil.NoSuchProcess):
                    process.send_signal(signal.SIGKILL)
            first.communicate(timeout=DEADLINE_S)
            assert first.returncode == 1
        done = session.run("second", 20_000)
        assert done.returncode == 0, done.stderr
        second = follower.wait_for("second logged 20000")["container"]
        assert second != victim
        # A client that starts only now also sees the lines of the killed container.
        late = by_file([json.loads(line) for line in session.logs("--json").splitlines()])
        result = user.flow("logs", "-n", 1)
        assert f"Found the YARN session {session.id}" in result.stderr
        assert len(result.stdout.splitlines()) == 1
        session.stop()
        follower.end()
    session.collected()
    return FollowedSession(session, victim, second, by_file(follower.lines), late)


@pytest.fixture
def session(followed: FollowedSession) -> Session:
    return followed.session


def test_following_logs_prints_each_line_once_despite_container_kill_and_session_stop(
    followed: FollowedSession,
) -> None:
    session, victim, second, files, late = followed
    assert {victim, second} < {container for container, _ in files}

    for container, name, last in ((victim, "first", None), (second, "second", 20_000)):
        for file, verb in (("taskmanager.out", "printed"), ("taskmanager.log", "logged")):
            pattern = re.compile(rf"{name} {verb} (\d+)")
            numbers = [int(m[1]) for text in files[container, file] if (m := pattern.search(text))]
            assert numbers == list(range(1, len(numbers) + 1))
            assert len(numbers) == last or (last is None and len(numbers) >= 2900)
    for key in ((victim, "taskmanager.log"), (victim, "taskmanager.out")):
        assert late[key] == files[key]

    aggregated = of_flow(yarn_logs(session.user, session.id))
    assert files.keys() == aggregated.keys()
    for key, lines in files.items():
        assert lines == aggregated[key]
    afterwards = by_file([json.loads(line) for line in session.logs("--json").splitlines()])
    assert afterwards == files


def test_log_lines_identify_their_container_host_and_file(session: Session) -> None:
    for line in session.logs("--json", "--grep", "logged 7$").splitlines():
        entry = json.loads(line)
        assert sorted(entry) == ["container", "file", "host", "line", "offset", "role"]
        assert entry["role"] == "taskmanager" and entry["file"] == "taskmanager.log"
        assert re.search(
            r"- \[(first|second) [0-9a-f]{8} .*\(1/1\)#0\] \1 logged 7$", entry["line"]
        )
    (line,) = session.logs("--grep", "second printed 7 ").splitlines()
    assert re.fullmatch(r"tm-\d+@\S+ \.out \| \[second [0-9a-f]{8} slot 0\] .* 7 x{7}", line)


@pytest.mark.extended
def test_filter_options_select_log_lines(session: Session) -> None:
    logs = session.logs
    everything = logs().splitlines()
    assert logs("-n", 5).splitlines() == everything[-5:]
    manager = logs("--jobmanager", "--file", "jobmanager.log").splitlines()
    assert manager and all(line.startswith("jm@") for line in manager)
    (up,) = logs("--grep", r"TaskManager is up .* id=taskmanager-1-1 ").splitlines()
    short = up.partition("@")[0]
    assert (
        logs("--taskmanager", "taskmanager-1-1")
        == logs("--taskmanager", short)
        == logs("--container", short.partition("-")[2])
        != ""
    )
    assert logs("--since", "1h").splitlines() == everything
    assert logs("--since", "2000-01-01").splitlines() == everything
    assert logs("--since", "0s") == ""
    assert "container_" in logs("--file", "launch_container.sh", "-n", 1000)
    assert not [line for line in everything if "launch_container.sh |" in line]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("--container", "99"), "no logs found for 99"),
        (("--taskmanager", "unknown"), "no logs found for unknown"),
        (("--jobmanager", "--container", "1"), "are mutually exclusive"),
        (("--grep", "("), "invalid regular expression"),
        (("--since", "soon"), "neither a duration nor a time"),
    ],
)
def test_invalid_arguments_fail_without_traceback(
    session: Session, arguments: tuple[str, ...], message: str
) -> None:
    done = session.user.flow("logs", "-yid", session.id, *arguments)
    assert done.returncode in (1, 2) and done.stdout == ""
    assert message in done.stderr and "Traceback" not in done.stderr


def test_flow_logs_fails_for_unknown_application_other_user_or_missing_hadoop_conf(
    session: Session, hadoop: Hadoop
) -> None:
    unknown = re.sub(r"\d+$", "9999", session.id)
    done = session.user.flow("logs", "-yid", unknown)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"YARN has no record of {unknown}" in done.stderr

    stranger = hadoop.user("mallory")
    done = stranger.flow("logs", "-yid", session.id)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"the logs of {session.id} belong to {session.user.name}" in done.stderr

    done = session.user.flow("logs", "-yid", session.id, environ={"HADOOP_CONF_DIR": None})
    assert done.returncode == 1 and "HADOOP_CONF_DIR is not set" in done.stderr


def test_flow_logs_reports_that_aggregated_logs_were_deleted(
    session: Session, hadoop: Hadoop
) -> None:
    """This test must run last because it deletes the logs."""
    number = int(session.id.rpartition("_")[2])
    directory = (
        f"/tmp/logs/{session.user.name}/bucket-logs-tfile/{number % 10_000:04d}/{session.id}"
    )
    files = hadoop.filesystem
    assert files.exists(directory)
    files.rm(directory, recursive=True)
    done = session.user.flow("logs", "-yid", session.id)
    assert (done.returncode, done.stdout) == (1, "")
    assert f"the logs of {session.id} are no longer available" in done.stderr
    assert directory in done.stderr
