"""The supervisor's restart policy, and its handling of real processes."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import psutil
import pytest
from deadline import DEADLINE_S
from hadoop import wait_until

from flowyarn_engine.entrypoint.yarn import supervisor as yarn_supervisor
from flowyarn_engine.entrypoint.yarn.supervisor import (
    BUSY_TIMEOUTS,
    CHECK_S,
    FIRST_HEARTBEAT_S,
    STABLE_S,
    CrashPolicy,
    GiveUp,
    HangDetector,
)

#: A fake JobManager that crashes once, leaving an orphaned child, and then keeps running.
JOB_MANAGER = """
import os, pathlib, subprocess, sys, time
restarts = os.environ["FLOW_JOBMANAGER_RESTARTS"]
child = subprocess.Popen(["sleep", "600"], start_new_session=True)
pathlib.Path("partial").write_text(str(child.pid))
os.rename("partial", f"start-{restarts}")
sys.exit(3) if restarts == "0" else time.sleep(600)
"""


def test_crash_loop_ends_the_application_after_a_backoff() -> None:
    policy = CrashPolicy()
    assert [policy.crashed(1) for _ in range(6)] == [0, 1, 2, 4, 8, GiveUp.APPLICATION]


def test_crash_loop_after_a_stable_period_ends_only_the_yarn_application_attempt() -> None:
    policy = CrashPolicy()
    assert [policy.crashed(uptime_s) for uptime_s in (1, 1, STABLE_S, STABLE_S)] == [0, 1, 0, 0]
    assert [policy.crashed(1) for _ in range(5)] == [1, 2, 4, 8, GiveUp.ATTEMPT]


def test_first_crash_ends_the_application_without_high_availability() -> None:
    assert CrashPolicy(()).crashed(STABLE_S) is GiveUp.APPLICATION


@contextmanager
def process(*command: str, **options: object) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, **options) as started:  # type: ignore[call-overload]
        try:
            yield started
        finally:
            started.terminate()


def test_supervisor_leaves_no_orphan_processes_after_a_restart_or_sigterm(tmp_path: Path) -> None:
    with process("sleep", "600") as jvm:
        environ = {"FLOW_SKEIN_PID": str(jvm.pid)}
        command = (sys.executable, "-m", yarn_supervisor.__name__, "-c", JOB_MANAGER)
        with process(*command, cwd=tmp_path, env=environ) as supervisor:
            wait_until((tmp_path / "start-1").exists, "the restart")
            first, second = ((tmp_path / f"start-{n}").read_text().split() for n in (0, 1))
            assert not psutil.pid_exists(int(first[0]))
            assert jvm.poll() is None
            supervisor.terminate()
            assert supervisor.wait(DEADLINE_S) == 0
        assert jvm.wait(DEADLINE_S) == -signal.SIGKILL
        assert not psutil.pid_exists(int(second[0]))


def seconds_until_hang(detector: HangDetector, *, is_busy: bool = False) -> float:
    return CHECK_S * next(checks for checks in count(1) if detector.silent(CHECK_S, is_busy))


@pytest.mark.parametrize(("is_busy", "expected_s"), [(False, 50), (True, 50 * BUSY_TIMEOUTS)])
def test_silent_job_manager_hangs_after_the_timeout(is_busy: bool, expected_s: float) -> None:
    detector = HangDetector(50)
    detector.heard()
    assert seconds_until_hang(detector, is_busy=is_busy) == pytest.approx(expected_s, abs=CHECK_S)


@pytest.mark.parametrize(("timeout_s", "expected_s"), [(3, FIRST_HEARTBEAT_S), (300, 300)])
def test_first_heartbeat_has_a_minimum_timeout(timeout_s: float, expected_s: float) -> None:
    assert seconds_until_hang(HangDetector(timeout_s)) == expected_s


def test_suspension_of_the_supervisor_does_not_count_as_silence() -> None:
    detector = HangDetector(50)
    detector.heard()
    assert not detector.silent(3600, is_busy=False)
    assert seconds_until_hang(detector) > 49


#: A JobManager with the real heartbeat and a child process. Its first run executes `sys.argv[1]`.
HANGING_JOB_MANAGER = """
import asyncio, os, pathlib, signal, subprocess, sys, time
from flowyarn_engine.entrypoint.yarn.supervisor_heartbeat import SupervisorHeartbeat

def compute(seconds):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        pass

async def main():
    heartbeat = SupervisorHeartbeat(startup_s=0.5)
    restarts = os.environ["FLOW_JOBMANAGER_RESTARTS"]
    child = subprocess.Popen(["sleep", "600"], start_new_session=True)
    pathlib.Path("partial").write_text(f"{child.pid} {os.environ['FLOW_JOBMANAGER_HANG']}")
    os.rename("partial", f"start-{restarts}")
    if restarts == "0":
        exec(sys.argv[1])
    else:
        heartbeat.started()
    await asyncio.sleep(1.5)
    pathlib.Path(f"survived-{restarts}").touch()
    await asyncio.sleep(600)

asyncio.run(main())
"""


@contextmanager
def supervised(directory: Path, action: str, *flags: str) -> Iterator[subprocess.Popen[bytes]]:
    with process("sleep", "600") as jvm, (directory / "log").open("w") as log:
        environ = {"FLOW_SKEIN_PID": str(jvm.pid), "FLOW_HEARTBEAT_TIMEOUT_S": "1"}
        command = (sys.executable, "-m", yarn_supervisor.__name__, *flags)
        arguments = ("-c", HANGING_JOB_MANAGER, action)
        with process(
            *command, *arguments, cwd=directory, env=environ, stdout=log, stderr=log
        ) as supervisor:
            yield supervisor


@pytest.mark.parametrize(
    ("action", "has_stacks"),
    [
        pytest.param("heartbeat.started(); time.sleep(600)", True, id="blocked event loop"),
        pytest.param("os.kill(os.getpid(), signal.SIGSTOP)", False, id="stopped"),
        pytest.param("pass", True, id="startup never ends"),
        pytest.param("compute(600)", True, id="infinite loop", marks=pytest.mark.extended),
    ],
)
def test_hung_job_manager_is_killed_with_its_children_and_replaced(
    tmp_path: Path, action: str, has_stacks: bool
) -> None:
    with supervised(tmp_path, action):
        wait_until((tmp_path / "start-1").exists, "the replacement")
        assert not psutil.pid_exists(int((tmp_path / "start-0").read_text()))
        assert "(heartbeat.timeout) and was killed" in (tmp_path / "start-1").read_text()
    log = (tmp_path / "log").read_text()
    assert "The JobManager did not respond for" in log
    assert ("most recent call first" in log) == has_stacks


@pytest.mark.parametrize(
    "action",
    [
        pytest.param("compute(2.5)", id="busy"),
        pytest.param(
            "os.kill(os.getppid(), signal.SIGSTOP); time.sleep(2); "
            "os.kill(os.getppid(), signal.SIGCONT); time.sleep(0.1)",
            id="suspended together",
        ),
    ],
)
def test_job_manager_that_does_not_hang_is_left_alone(tmp_path: Path, action: str) -> None:
    with supervised(tmp_path, f"heartbeat.started(); {action}"):
        wait_until(lambda: any(tmp_path.glob("survived-*")), "a surviving JobManager")
        assert not (tmp_path / "start-1").exists()


def test_hang_ends_the_application_without_high_availability(tmp_path: Path) -> None:
    with supervised(tmp_path, "time.sleep(600)", yarn_supervisor.NO_RESTART_FLAG) as supervisor:
        assert supervisor.wait(DEADLINE_S) == 1
    status, diagnostics = json.loads((tmp_path / "application-outcome.json").read_text())
    assert status == "FAILED" and "did not respond" in diagnostics
    assert not (tmp_path / "start-1").exists()
