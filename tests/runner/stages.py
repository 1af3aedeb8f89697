"""The test suites, and the pytest invocations (stages) that run them."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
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
    "oldest-python": "unit tests on this machine's oldest supported Python",
    "extended": "more cases, server versions, clients and faults; required before a release",
    "kubernetes": "real pods; needs root and micromamba",
}
#: The suites of `--all`.
ALL = [name for name in SUITES if name not in ("extended", "kubernetes")]


class UnavailableError(Exception):
    """A stage cannot run on this machine. The message names what is missing."""


@dataclass(frozen=True)
class Interpreter:
    """The Python that runs pytest, with additional pytest arguments and environment variables."""

    command: Sequence[str] = (sys.executable,)
    arguments: Sequence[str] = ()
    environ: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Stage:
    """One pytest invocation.

    Attributes:
        name: The name in the summary.
        suites: Selecting one of these suites selects the stage.
        paths: The tests to collect, relative to the repository.
        parallel_options: The xdist options. They are not used if the user names only files.
        set_up: Installs what the stage needs. It may raise `UnavailableError`.
        collects: The suites whose tests are run. By default, the selected ones of `suites`.
        project: The directory of the pytest configuration.
        in_background: Whether the stage runs at the same time as the others.
    """

    name: str
    suites: Sequence[str]
    paths: Sequence[str]
    parallel_options: Sequence[str] = ()
    set_up: Callable[[], AbstractContextManager[Interpreter]] = lambda: nullcontext(Interpreter())
    collects: Sequence[str] | None = None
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
        Stage("integration", general, ["tests/integration", "tests/parity"], waiting),
        Stage("network", ["network", "extended"], ["tests/network"], waiting),
        *map(_plugin_stage, plugins),
        Stage(
            "oldest-python",
            ["oldest-python"],
            ["tests/unit"],
            computing,
            set_up=_oldest_python,
            collects=["core"],
        ),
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
        if subprocess.run([*pip, "-r", plugin / "tests" / "requirements.txt"]).returncode != 0:
            raise UnavailableError(f"needs the packages in {plugin.name}/tests/requirements.txt")
        yield Interpreter(environ=_first_on_path(str(target)))

    tests = str(plugin.relative_to(ROOT) / "tests")
    return Stage(plugin.name, ["plugins"], [tests], set_up=install, project=plugin)


@contextmanager
def _oldest_python() -> Iterator[Interpreter]:
    version, python = min(_supported_pythons())
    if version == sys.version_info[:3]:
        raise UnavailableError(
            f"needs Python 3.11 or later, but older than {sys.version.split()[0]}"
        )
    venv = ROOT / ".venv-oldest"
    # RocksDB is the same in both environments, and two tests inspect where packages are installed.
    arguments = ["-k", "not rocksdb and not layers and not import_hooks"]
    if version[:2] == sys.version_info[:2]:
        # Patch releases can share packages. They differ in the standard library and in pickling,
        # not in the results of operators and queries.
        subprocess.run([python, "-m", "venv", "--without-pip", "--clear", venv], check=True)
        [site_packages] = venv.glob("lib/python3.*/site-packages")
        shared = sysconfig.get_path("purelib")
        (site_packages / "shared.pth").write_text(f"import site; site.addsitedir({shared!r})\n")
        arguments += ["--ignore=tests/unit/engine/operators", "--ignore=tests/unit/flowyarn/table"]
    else:
        environ = {**os.environ, "FLOW_VENV": venv.name, "FLOW_PYTHON": python}
        subprocess.run(["scripts/install", "--dev"], env=environ, check=True)
    yield Interpreter([str(venv / "bin" / "python")], arguments)


def _supported_pythons() -> Iterator[tuple[tuple[int, ...], str]]:
    yield sys.version_info[:3], sys.executable
    probe = "import ensurepip, sys, venv; print(*sys.version_info[:3], sys.executable)"
    for directory in os.get_exec_path():
        for name in ("python3.11", "python3"):
            if candidate := shutil.which(name, path=directory):
                result = subprocess.run([candidate, "-c", probe], capture_output=True, text=True)
                if result.returncode == 0:
                    *numbers, executable = result.stdout.strip().split(maxsplit=3)
                    if (version := tuple(map(int, numbers))) >= (3, 11):
                        yield version, executable


@contextmanager
def _kubernetes() -> Iterator[Interpreter]:
    subprocess.run(["scripts/kubernetes", "start"], check=True)
    try:
        yield Interpreter(["scripts/kubernetes", "run", sys.executable])
    finally:
        subprocess.run(["scripts/kubernetes", "stop"], check=True)
