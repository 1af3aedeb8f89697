"""The only retry in the test suite: a second attempt to start a server."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Callable
from pathlib import Path

import run_directory
from requirements import forbid_in_python_only_suite, skip_if_unavailable

Command = Callable[[], subprocess.CompletedProcess[str]]


def start_server(name: str, start: Command) -> subprocess.CompletedProcess[str]:
    """Start a server for the first time, and try once more if that fails.

    `scripts/test` prints every retry in its summary. There is no retry when pytest is started
    directly, because nothing would report it.

    Args:
        name: The server's name in the summary.
        start: Runs the start command. It must be safe to call again after a failure.
    """
    forbid_in_python_only_suite(name)
    result = start()
    skip_if_unavailable(result)
    run = run_directory.current()
    if result.returncode != 0 and run is not None:
        errors = [line for line in result.stderr.splitlines() if line.startswith("error:")]
        reason = errors[0] if errors else f"exit code {result.returncode}"
        test = os.environ.get("PYTEST_CURRENT_TEST")
        with (run / "retries").open("a") as log:
            print(f"{name} in {test}: {reason}", file=log)
        result = start()
    assert result.returncode == 0, result.stdout + result.stderr
    return result


def retries(run: Path) -> list[str]:
    """Return one line for each retry of a run."""
    log = run / "retries"
    return log.read_text().splitlines() if log.exists() else []
