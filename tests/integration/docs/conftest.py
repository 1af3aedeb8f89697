"""Fixtures for the tests that run documentation pages."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator

import pytest
from deadline import DEADLINE_S
from ports import free_port
from run_directory import scratch_directory


@pytest.fixture
def environ() -> Iterator[dict[str, str]]:
    """Yield the environment variables of an isolated user, and stop the user's cluster."""
    home = scratch_directory()
    (home / "conf").mkdir()
    (home / "conf" / "flow-conf.yaml").write_text(
        f"rest.port: {free_port()}\njobmanager.rpc.port: {free_port()}\n"
        f"security.internal.secret-file: {home}/secret\n"
    )
    inherited = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("FLOW_", "PYTEST_"))
    }
    variables = {
        **inherited,
        "FLOW_CONF_DIR": str(home / "conf"),
        "FLOW_RUN_DIR": str(home / "run"),
        "HOME": str(home),
    }
    yield variables
    # A tutorial that fails does not reach its cleanup step.
    stop = [sys.executable, "-P", "-m", "flowyarn.cli.main", "cluster", "stop"]
    subprocess.run(stop, env=variables, timeout=DEADLINE_S, check=True)
    shutil.rmtree(home)
