"""The guarantees of `scripts/test`, checked by running it on runner_samples/samples.py."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
from deadline import DEADLINE_S
from processes import await_condition

from tests.runner.reports import read_cases
from tests.runner.stages import stages

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[3]
SAMPLES = Path(__file__).with_name("runner_samples") / "samples.py"
[INTEGRATION] = [stage for stage in stages() if stage.name == "integration"]


def start(directory: Path, *arguments: str, program: str = "") -> subprocess.Popen[str]:
    """Start `scripts/test` in its own process group, or a Python program that replaces it."""
    command = [sys.executable, "-c", program] if program else [ROOT / "scripts" / "test"]
    environ = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    return subprocess.Popen(
        [*command, SAMPLES, "-p", "no:cacheprovider", "--reports", directory, *arguments],
        cwd=ROOT,
        env={**environ, "SAMPLE_DIRECTORY": str(directory)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    )


def run(directory: Path, *arguments: str, program: str = "") -> tuple[int, str]:
    process = start(directory, *arguments, program=program)
    output, _ = process.communicate(timeout=DEADLINE_S)
    return process.returncode, output


def events(directory: Path) -> list[str]:
    return (directory / "events").read_text().splitlines()


def kill_guardian(pid: int, number: int) -> None:
    [guardian] = psutil.Process(pid).children()
    guardian.send_signal(number)


@pytest.mark.extended(except_for=["SIGKILL-group", "Ctrl-C"])
@pytest.mark.parametrize(
    ("send", "number"),
    [
        pytest.param(os.killpg, signal.SIGKILL, id="SIGKILL-group"),
        pytest.param(os.killpg, signal.SIGINT, id="Ctrl-C"),
        pytest.param(os.kill, signal.SIGINT, id="SIGINT", marks=pytest.mark.slow),
        pytest.param(os.kill, signal.SIGTERM, id="SIGTERM", marks=pytest.mark.slow),
        pytest.param(os.kill, signal.SIGKILL, id="SIGKILL", marks=pytest.mark.slow),
        pytest.param(kill_guardian, signal.SIGKILL, id="SIGKILL-guardian", marks=pytest.mark.slow),
    ],
)
def test_runner_stopped_by_a_signal_leaves_no_process_or_temporary_directory(
    tmp_path: Path, send: Callable[[int, int], None], number: int
) -> None:
    pid_file = tmp_path / "pid"
    runner = start(tmp_path, "-k", "hangs_with_daemon")
    await_condition(lambda: pid_file.exists() and pid_file.read_text())
    processes = psutil.Process(runner.pid).children(recursive=True)
    processes.append(psutil.Process(int(pid_file.read_text())))
    scratch = Path(events(tmp_path)[0])
    assert scratch.is_dir()

    send(runner.pid, number)

    runner.communicate(timeout=DEADLINE_S)
    assert runner.returncode in (128 + number, -number)
    await_condition(lambda: not any(process.is_running() for process in processes))
    assert not scratch.exists()


@pytest.mark.extended
def test_leaked_process_fails_the_run(tmp_path: Path) -> None:
    program = """
import sys
sys.path.append("tests/support")
from tests.runner import main, supervisor
supervisor.EXIT_GRACE_S = 0
sys.exit(main.main(sys.argv[1:]))
"""
    exit_code, output = run(tmp_path, "-k", "leaks_daemon", program=program)
    pid = int((tmp_path / "pid").read_text())
    assert exit_code == 1
    assert f"outlived their tests and are killed:\n  {pid} " in output
    assert not psutil.pid_exists(pid)


def test_summary_reports_failures_skips_retries_and_omitted_suites(tmp_path: Path) -> None:
    selection = "fails_once or skips or without_marker or second_attempt"
    exit_code, output = run(tmp_path, "--suite", "core", "--suite", "external", "-k", selection)
    summary = output.rpartition("scripts/test: summary")[2]
    assert exit_code == 1
    assert events(tmp_path) == ["attempt"], "a failed test must not be retried"
    assert "1 passed, 4 failed, 1 skipped" in summary
    assert "1 skipped: needs a unicorn" in summary
    assert 'a skip reason must start with "needs "' in output
    assert "this test uses redis; mark it with pytest.mark.external" in output
    assert "this test runs java; mark it with pytest.mark.external" in output
    assert "retried: 1\n  sample in " in summary and ": error: port is taken\n" in summary
    assert "scripts/test --suite hadoop" in summary
    assert "scripts/test --suite external" not in summary
    assert len(list(read_cases(tmp_path / "integration.xml"))) == 6
    _header, line = (tmp_path / "times.txt").read_text().splitlines()
    assert line.split()[1:] == ["6", "integration", str(SAMPLES.relative_to(ROOT))]


@pytest.mark.extended
def test_shared_server_starts_once_and_stops_after_its_last_test(tmp_path: Path) -> None:
    exit_code, output = run(tmp_path, "--suite", "core", "--suite", "external", "-k", "test_pool")
    assert exit_code == 0, output
    expected = ["start kafka", "start redis", "a", "stop redis", "c", "stop kafka", "b"]
    assert events(tmp_path) == expected


@pytest.mark.extended
@pytest.mark.parametrize("options", [(), INTEGRATION.parallel_options], ids=["serial", "parallel"])
def test_pytest_crash_fails_the_run_and_is_not_retried(
    tmp_path: Path, options: tuple[str, ...]
) -> None:
    exit_code, output = run(tmp_path, "-k", "exits_process", *options)
    assert exit_code == 1, output
    assert events(tmp_path) == ["attempt"]


@pytest.mark.extended
def test_runner_fails_when_no_tests_match_the_selection(tmp_path: Path) -> None:
    exit_code, output = run(tmp_path, "-k", "test_pool_a")
    assert exit_code == 1
    assert "no matching tests in the selected suites (core)" in output
