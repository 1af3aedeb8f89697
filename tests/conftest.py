"""What holds for all tests."""

from __future__ import annotations

import multiprocessing.util
import shutil
import signal
import tempfile
from collections.abc import Iterator

import pytest
from hypothesis import settings
from run_directory import scratch_directory

pytest_plugins = ["server_pool", "suites"]

# A shell that starts pytest in the background has it ignore Ctrl-C, and so all that tests start.
signal.signal(signal.SIGINT, signal.default_int_handler)

# How long an example takes says how busy the machine is; `timeout` in pyproject.toml is the limit.
settings.register_profile("random", deadline=None, derandomize=False)
# By default every run uses the same examples, so that a failure is caused by a change in the code.
settings.register_profile("flowyarn", deadline=None, derandomize=True)
settings.load_profile("flowyarn")


@pytest.fixture(scope="session", autouse=True)
def temporary_directory() -> Iterator[None]:
    """A temporary directory of the run's own, and a run directory in it: else `flow` would find the
    session on YARN, perhaps ended, that whoever runs the tests has started. Its name is short: Unix
    sockets lie below it.
    """
    multiprocessing.util.get_temp_dir()  # its own goes when this process does, after ours
    directory = scratch_directory()
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TMPDIR", str(directory))
        patch.setenv("FLOW_RUN_DIR", f"{directory}/run")
        patch.setattr(tempfile, "tempdir", None)
        yield
    shutil.rmtree(directory, ignore_errors=True)
