"""The supervisor's restart policy, and its handling of real processes."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
from deadline import DEADLINE_S
from hadoop import wait_until

from flowyarn_engine.entrypoint.yarn import supervisor as yarn_supervisor
from flowyarn_engine.entrypoint.yarn.supervisor import STABLE_S, CrashPolicy, GiveUp

#: A fake JobManager that crashes once, leaving an orphaned child, and then keeps running.
JOB_MANAGER = """
import os, pathlib, subprocess, sys, time
restarts = os.environ["FLOW_JOBMANAGER_RESTARTS"]
child = subprocess.Popen(["sleep", "600"], start_new_session=True)
pathlib.Path("partial").write_text(f"{child.pid} {os.environ['JAVA_TOOL_OPTIONS']}")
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
        environ = {"FLOW_SKEIN_PID": str(jvm.pid), "JAVA_TOOL_OPTIONS": "-Dx=1 -Xrs"}
        command = (sys.executable, "-m", yarn_supervisor.__name__, "-c", JOB_MANAGER)
        with process(*command, cwd=tmp_path, env=environ) as supervisor:
            wait_until((tmp_path / "start-1").exists, "the restart")
            first, second = ((tmp_path / f"start-{n}").read_text().split() for n in (0, 1))
            assert not psutil.pid_exists(int(first[0])) and first[1:] == ["-Dx=1"]
            assert jvm.poll() is None
            supervisor.terminate()
            assert supervisor.wait(DEADLINE_S) == 0
        assert jvm.wait(DEADLINE_S) == -signal.SIGKILL
        assert not psutil.pid_exists(int(second[0]))
