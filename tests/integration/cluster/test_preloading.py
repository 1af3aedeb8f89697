"""The modules that the zygote imports for the slots of a program that uses tables."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

import flowyarn.table  # noqa: F401
from flowyarn.datastream import StreamExecutionEnvironment

pytestmark = pytest.mark.integration


def run(function: Callable[[int], Any], python_file: Path | None = None) -> Any:
    """Run `function` in a new slot and return its result."""
    env = StreamExecutionEnvironment.get_execution_environment()
    env.set_parallelism(2)
    if python_file:
        env.add_python_file(str(python_file))
    with env.from_collection([1]).map(function).execute_and_collect() as results:
        (result,) = results
    return result


@pytest.fixture(autouse=True)
def default_thread_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("OPENBLAS_NUM_THREADS", raising=False)


def test_slots_are_forked_with_the_libraries_from_a_single_threaded_zygote() -> None:
    def inspect(_: int) -> Any:
        missing = {"flowyarn.table", "numpy", "pyarrow.compute", "pandas"} - set(sys.modules)
        return missing, len(os.listdir(f"/proc/{os.getppid()}/task"))

    assert run(inspect) == (set(), 1)


@pytest.mark.extended
def test_jobs_with_one_slot_preload_from_the_second_job_on() -> None:
    program = (
        "import sys, flowyarn.table\n"
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "for _ in range(2):\n"
        "    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(1)\n"
        "    loaded = env.from_collection([1]).map(lambda _: 'pandas' in sys.modules)\n"
        "    print(*loaded.execute_and_collect())\n"
    )
    output = subprocess.check_output([sys.executable, "-c", program], text=True, timeout=DEADLINE_S)
    assert output.split() == ["False", "True"]


def test_reused_zygote_reaps_slots_after_a_fork_hook_unsets_its_wakeup(tmp_path: Path) -> None:
    # Since Python 3.12, importing asyncio registers this hook, and preloading imports asyncio.
    (tmp_path / "sitecustomize.py").write_text(
        "import os, signal\nos.register_at_fork(after_in_child=lambda: signal.set_wakeup_fd(-1))\n"
    )
    program = (
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "for number in range(2):\n"
        "    env = StreamExecutionEnvironment.get_execution_environment().set_parallelism(2)\n"
        "    print(*env.from_collection([number]).map(str).execute_and_collect())\n"
    )
    environ = {**os.environ, "PYTHONPATH": str(tmp_path)}
    command = [sys.executable, "-c", program]
    assert subprocess.check_output(command, env=environ, timeout=DEADLINE_S).split() == [b"0", b"1"]


def test_slots_generate_different_random_numbers() -> None:
    def generate(_: int) -> Any:
        import numpy as np
        import pyarrow.compute as pc

        return np.random.random(), pc.random(1)[0].as_py()

    first, second = run(generate), run(generate)
    assert first[0] != second[0] and first[1] != second[1]


@pytest.mark.slow
def test_job_has_its_own_version_of_a_library(tmp_path: Path) -> None:
    def version(_: int) -> Any:
        import pandas

        return pandas.__version__

    (tmp_path / "pandas.py").write_text("__version__ = 'own'")
    assert run(version) != "own"
    assert run(version, tmp_path / "pandas.py") == "own"


@pytest.mark.extended
def test_slots_import_the_library_that_is_next_to_the_program(tmp_path: Path) -> None:
    (tmp_path / "pandas.py").write_text("__version__ = 'own'")
    (tmp_path / "job.py").write_text(
        "import flowyarn.table\n"
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
        "versions = env.from_collection([1]).map(lambda _: __import__('pandas').__version__)\n"
        "print(*versions.set_parallelism(2).execute_and_collect())\n"
    )
    command = [sys.executable, str(tmp_path / "job.py")]
    assert subprocess.check_output(command, text=True, timeout=DEADLINE_S) == "own\n"
