"""Measurement of the wall time, CPU time and memory of whole process trees.

PyFlink's environment imports this module, so it uses only the standard library.
"""

from __future__ import annotations

import ctypes
import gc
import importlib
import multiprocessing
import os
import pickle
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from benchmarks.results import BenchmarkError

_PR_SET_CHILD_SUBREAPER = 36
_LIBC = ctypes.CDLL(None)
_TICKS_PER_S = os.sysconf("SC_CLK_TCK")


@dataclass(frozen=True)
class Measured:
    """The cost of one run.

    Attributes:
        wall_s: Seconds from the start until the last process exits.
        cpu_s: User and system time of the whole process tree, in seconds.
        output: The standard output of the command.
    """

    wall_s: float
    cpu_s: float
    output: str = ""

    def __sub__(self, startup: Measured) -> Measured:
        return Measured(self.wall_s - startup.wall_s, self.cpu_s - startup.cpu_s)


@dataclass(frozen=True)
class Outcome:
    """The return value or the error of a function or a query, and its CPU seconds."""

    value: Any
    error: str | None
    cpu_s: float


def run(command: Sequence[str | Path], **environment: str) -> Measured:
    """Run and measure a command. Raise `BenchmarkError` if it fails.

    Args:
        environment: Environment variables to set in addition to those of this process.
    """
    with tempfile.TemporaryFile("w+") as stdout, tempfile.TemporaryFile("w+") as stderr:
        redirections = [
            (os.POSIX_SPAWN_DUP2, stdout.fileno(), 1),
            (os.POSIX_SPAWN_DUP2, stderr.fileno(), 2),
        ]
        wall_s, used_s, status = _supervise(
            lambda: os.posix_spawnp(
                command[0], tuple(command), os.environ | environment, file_actions=redirections
            )
        )
        stdout.seek(0)
        stderr.seek(0)
        if status != 0:
            text = " ".join(map(str, command))
            raise BenchmarkError(f"{text} failed ({status}):\n{stderr.read()[-4000:]}")
        return Measured(wall_s, used_s, stdout.read())


def run_on_one_core(runs: Sequence[Callable[[], Measured]]) -> list[Measured]:
    """Call picklable functions concurrently on one core, and return their results in order.

    The speed of a virtual core can vary by 30% within seconds. The variation affects all runs
    while they overlap, so compare only runs of similar length. Wall times include the other runs.
    """
    context, core = multiprocessing.get_context("fork"), max(os.sched_getaffinity(0))
    with ProcessPoolExecutor(len(runs), context, os.sched_setaffinity, (0, {core})) as pool:
        futures = [pool.submit(function) for function in runs]
        return [future.result() for future in futures]


def forked(function: Callable[[], object], timeout_s: int) -> Outcome:
    """Call and measure a function in a forked process, which inherits all imported modules."""
    with tempfile.TemporaryFile() as reply, tempfile.TemporaryDirectory() as scratch:

        def child() -> None:
            tempfile.tempdir = os.environ["TMPDIR"] = scratch
            signal.alarm(timeout_s)
            try:
                pickle.dump((function(), None), reply)
            except Exception:
                pickle.dump((None, traceback.format_exc()), reply)
            reply.flush()

        _, used_s, status = _supervise(lambda: _fork(child))
        if status == -signal.SIGALRM:
            return Outcome(None, f"timed out after {timeout_s} s", used_s)
        if status != 0:
            return Outcome(None, f"process exited with status {status}", used_s)
        reply.seek(0)
        value, error = pickle.load(reply)
        return Outcome(value, error, used_s)


def in_subprocess(function: Callable[[], object]) -> Any:
    """Call a function in a new process, because threads in this one would break later forks."""
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
        return pool.submit(function).result()


def import_modules_of(function: Callable[[], object], timeout_s: int) -> None:
    """Import the modules that a function uses, so that `forked` does not measure the imports."""

    def module_names() -> list[str]:
        function()
        return list(sys.modules)

    for name in forked(module_names, timeout_s).value or ():
        with suppress(ImportError):
            importlib.import_module(name)
    gc.freeze()


def own_cpu_s(function: Callable[[], object]) -> float:
    """Call a function, and return the CPU seconds that this process used meanwhile."""
    start_s = time.process_time()
    function()
    return time.process_time() - start_s


def _supervise(start: Callable[[], int]) -> tuple[float, float, int]:
    """Return the wall seconds, the CPU seconds and the exit status of a new process tree.

    A forked supervisor calls `start`, which returns a process ID. The supervisor adopts orphans, so
    their CPU time counts. It has no other children, so a broker or a JVM of this process is neither
    awaited nor counted.
    """
    with tempfile.TemporaryFile() as reply:

        def supervisor() -> None:
            _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
            start_s = time.perf_counter()
            root, used_s, status = start(), 0.0, 0
            with suppress(ChildProcessError):
                while True:
                    pid, code, usage = os.wait4(-1, 0)
                    used_s += usage.ru_utime + usage.ru_stime
                    if pid == root:
                        status = os.waitstatus_to_exitcode(code)
            pickle.dump((time.perf_counter() - start_s, used_s, status), reply)
            reply.flush()

        if os.waitpid(_fork(supervisor), 0)[1]:
            raise BenchmarkError("cannot start or supervise the measured process")
        reply.seek(0)
        wall_s, used_s, status = pickle.load(reply)
        return wall_s, used_s, status


def _fork(function: Callable[[], None]) -> int:
    sys.stdout.flush()
    if pid := os.fork():
        return pid
    try:
        function()
    except BaseException:
        traceback.print_exc()
        os._exit(1)
    os._exit(0)


def cpu_s(pid: int, include_compiler: bool = False) -> float:
    """Return the CPU seconds so far of a running process, its descendants and reaped children.

    Args:
        include_compiler: Whether the JIT compiler threads of JVMs count.
    """
    ticks = 0
    for directory, fields in _tree(pid):
        ticks += sum(map(int, fields[11:15]))
        if not include_compiler:
            threads = _stats(directory / "task")
            ticks -= sum(
                int(f[11]) + int(f[12]) for _, name, f in threads if "CompilerThre" in name
            )
    return ticks / _TICKS_PER_S


def memory_mib(pid: int) -> float:
    """Return the proportional set size of a running process and its descendants, in MiB.

    Unlike the resident set size, it counts the pages that forked processes share only once.
    """
    total_kib = 0
    for directory, _ in _tree(pid):
        with suppress(OSError):
            lines = (directory / "smaps_rollup").read_text().splitlines()
            total_kib += sum(int(line.split()[1]) for line in lines if line.startswith("Pss:"))
    return total_kib / 1024


def process_tree(pid: int) -> list[int]:
    """Return the IDs of a running process and its descendants, parents first."""
    return [int(directory.name) for directory, _ in _tree(pid)]


def _tree(pid: int) -> list[tuple[Path, list[str]]]:
    """Return the directory in /proc and the `stat` fields of a process and its descendants."""
    processes = [(directory, fields) for directory, _, fields in _stats(Path("/proc"))]
    tree = [(directory, fields) for directory, fields in processes if directory.name == str(pid)]
    for parent, _ in tree:
        tree += [(directory, fields) for directory, fields in processes if fields[1] == parent.name]
    return tree


def _stats(parent: Path) -> Iterator[tuple[Path, str, list[str]]]:
    """Yield the directory, the name and the later `stat` fields of each process or thread."""
    with suppress(OSError):
        for entry in filter(str.isdigit, os.listdir(parent)):
            with suppress(OSError):  # it has exited
                name, _, fields = (parent / entry / "stat").read_text().rpartition(")")
                yield parent / entry, name, fields.split()
