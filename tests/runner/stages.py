"""The test suites, and the pytest invocations (stages) that run them."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).parents[2]

SUITES = {
    "core": "unit tests, simulator, doctests, embedded jobs, standalone clusters, random SQL",
    "slow": "longer tests that need only Python",
    "external": "Kafka, databases, Hive, search servers, a browser",
    "hadoop": "HDFS and YARN, with and without Kerberos",
    "network": "network faults between hosts made from namespaces; needs root",
    "plugins": "the packages in plugins/",
    "extended": "more cases, server versions, clients and faults",
    "sanitizers": "the C extensions under AddressSanitizer and UBSan",
    "kubernetes": "real pods; needs root and micromamba",
}
#: The suites of `--all`.
ALL = [name for name in SUITES if name not in ("extended", "sanitizers", "kubernetes")]


@dataclass(frozen=True)
class Interpreter:
    """The Python that runs pytest, with additional environment variables."""

    command: Sequence[str] = (sys.executable,)
    environ: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Stage:
    """One pytest invocation.

    Attributes:
        name: The name in the summary.
        suites: Selecting one of these suites selects the stage.
        paths: The tests to collect, relative to the repository.
        parallel_options: The xdist options. They are not used if the user names only one file.
        set_up: Installs what the stage needs.
        project: The directory of the pytest configuration.
        in_background: Whether the stage runs at the same time as the others.
    """

    name: str
    suites: Sequence[str]
    paths: Sequence[str]
    parallel_options: Sequence[str] = ()
    set_up: Callable[[], AbstractContextManager[Interpreter]] = lambda: nullcontext(Interpreter())
    project: Path = ROOT
    in_background: bool = False


def stages() -> list[Stage]:
    """Return all stages in the order in which they start."""
    cores = min(len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1, 8)
    # xdist would run a test again after it has crashed its worker.
    no_retry = "--max-worker-restart=0"
    by_group = ("--dist=loadgroup", "--no-loadscope-reorder", no_retry)
    computing = (f"-n{cores}", "--dist=worksteal", no_retry)
    # Tests with processes and servers spend a third of their time waiting.
    waiting = (f"-n{cores + (cores + 1) // 2}", *by_group)
    clusters = ("-n2", *by_group)
    general = ("core", "slow", "external", "extended")
    plugins = [path.parent for path in sorted(ROOT.glob("plugins/*/tests"))]
    return [
        Stage("hadoop", ["hadoop", "extended"], ["tests/e2e"], clusters, in_background=True),
        Stage("unit", general, ["tests/unit", "tests/sim"], computing),
        # A plugin's tests use one core, so they run while the background stage uses the others.
        *map(_plugin_stage, plugins),
        Stage("integration", general, ["tests/integration", "tests/parity"], waiting),
        Stage("network", ["network", "extended"], ["tests/network"], waiting),
        Stage("sanitizers", ["sanitizers"], ["tests/sanitizers"]),
        Stage("kubernetes", ["kubernetes"], ["tests/kubernetes"], set_up=_kubernetes),
    ]


def _first_on_path(directory: str) -> dict[str, str]:
    return {"PYTHONPATH": os.pathsep.join(filter(None, [directory, os.environ.get("PYTHONPATH")]))}


def _plugin_stage(plugin: Path) -> Stage:
    @contextmanager
    def install() -> Iterator[Interpreter]:
        # Outside .venv, so that other tests and the environments shipped to YARN are unaffected.
        target = ROOT / ".venv-plugins"
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--disable-pip-version-check"]
        pip += ["--no-deps", "--upgrade", "--target", str(target)]
        subprocess.run([*pip, plugin], check=True)
        subprocess.run([*pip, "-r", plugin / "tests" / "requirements.txt"], check=True)
        yield Interpreter(environ=_first_on_path(str(target)))

    tests = str(plugin.relative_to(ROOT) / "tests")
    return Stage(plugin.name, ["plugins"], [tests], set_up=install, project=plugin)


@contextmanager
def _kubernetes() -> Iterator[Interpreter]:
    subprocess.run(["scripts/kubernetes", "start"], check=True)
    try:
        yield Interpreter(["scripts/kubernetes", "run", sys.executable])
    finally:
        subprocess.run(["scripts/kubernetes", "stop"], check=True)
