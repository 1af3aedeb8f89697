"""Fixtures that run the tests of operators with keyed state on both state backends."""

from __future__ import annotations

import gc
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from flowyarn.testing import OperatorHarness

HERE = Path(__file__).parent

#: Modules whose operators have keyed state.
STATEFUL = {
    "aggregates/test_reduce.py",
    "aggregates/test_results.py",
    "aggregates/test_running.py",
    "functions/test_broadcast.py",
    "functions/test_process.py",
    "test_window_model.py",
    "windows/test_join.py",
    "windows/test_operator.py",
}


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if str(metafunc.definition.path.relative_to(HERE)) in STATEFUL:
        metafunc.parametrize("_state_backend", ["hashmap", "rocksdb"], indirect=True)


@pytest.fixture(scope="module", autouse=True)
def _state_backend(request: pytest.FixtureRequest) -> Iterator[None]:
    options = {"state.backend.type": getattr(request, "param", "hashmap")}
    # Use a RAM disk because RocksDB syncs its directory when it creates a database, and the
    # generated examples create thousands.
    memory = "/dev/shm" if os.path.isdir("/dev/shm") else None
    with (
        tempfile.TemporaryDirectory(dir=memory) as directory,
        pytest.MonkeyPatch.context() as patch,
    ):
        options["state.backend.rocksdb.localdir"] = directory
        patch.setattr(OperatorHarness, "default_configuration", options)
        yield
        gc.collect()  # collect harnesses that a test did not close
        assert not os.listdir(directory), "databases are removed with their operators"
