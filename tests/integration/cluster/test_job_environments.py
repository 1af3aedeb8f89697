"""Job dependencies on a standalone cluster: packages, archives and interpreters."""

from __future__ import annotations

import os
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from processes import await_condition

pytestmark = [pytest.mark.integration, pytest.mark.slow]

FLOW = [sys.executable, "-m", "flowyarn.cli.main"]
JOB = """
import os, sys
from flowyarn.datastream import StreamExecutionEnvironment
env = StreamExecutionEnvironment.get_execution_environment()
{imports}
def see(n):
    {body}
with env.from_collection([1]).map(see).execute_and_collect() as results:
    print("found", *results)
"""


def wheel(directory: Path, name: str, version: str, text: str) -> Path:
    """Build a wheel that contains one module."""
    directory.mkdir(exist_ok=True)
    info = f"{name}-{version}.dist-info"
    path = directory / f"{name}-{version}-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr(f"{name}.py", text)
        archive.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        archive.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{info}/RECORD", "")
    return path


@pytest.fixture(scope="module")
def cluster(start_cluster_of_module: Any) -> Any:
    return start_cluster_of_module(task_managers=1, slots=4)


class Flow:
    """A runner for `flow run` with its own working directory."""

    def __init__(self, cluster: Any, directory: Path) -> None:
        self.directory = directory
        self.environ = {
            **os.environ,
            "FLOW_CONF_DIR": str(cluster.directory / "conf"),
            "XDG_CACHE_HOME": str(directory / "cache"),
        }

    def start(self, body: str, *arguments: str, imports: str = "") -> subprocess.Popen[str]:
        program = self.directory / f"job{len(list(self.directory.glob('job*')))}.py"
        program.write_text(JOB.format(body=body, imports=imports))
        return subprocess.Popen(
            [*FLOW, "run", "-t", "remote", *arguments, str(program)],
            env=self.environ,
            cwd=self.directory,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, body: str, *arguments: str, imports: str = "") -> tuple[int, str, str]:
        process = self.start(body, *arguments, imports=imports)
        out, err = process.communicate(timeout=DEADLINE_S)
        return process.returncode, out, err


@pytest.fixture
def flow(cluster: Any, tmp_path: Path) -> Flow:
    return Flow(cluster, tmp_path)


def computed_value(ended: tuple[int, str, str]) -> str:
    code, out, err = ended
    assert code == 0, err
    (line,) = (line for line in out.splitlines() if line.startswith("found "))
    return line.removeprefix("found ")


@pytest.mark.extended
def test_concurrent_jobs_can_use_different_versions_of_the_same_package(flow: Flow) -> None:
    jobs = []
    for version in ("1.0", "2.0"):
        packages = flow.directory / f"packages-{version}"
        wheel(packages, "clash", version, f"VERSION = {version!r}")
        # A job must not override the packages that the engine uses to communicate.
        wheel(packages, "cloudpickle", "2.2", "raise RuntimeError('of the job')")
        requirements = flow.directory / f"requirements-{version}.txt"
        requirements.write_text("clash\ncloudpickle\n")
        body = "import clash, time; time.sleep(2); return clash.VERSION, MAIN"
        named = f"{requirements}#{packages}"
        imports = "import clash; MAIN = clash.VERSION"
        jobs.append(flow.start(body, "-pyreq", named, imports=imports))
    for version, job in zip(("1.0", "2.0"), jobs, strict=True):
        out, err = job.communicate(timeout=DEADLINE_S)
        assert computed_value((job.returncode, out, err)) == str((version, version))


def test_imported_modules_are_shipped_from_any_location(flow: Flow) -> None:
    for name, text in {
        "lib/helper/lookup.py": "def server():\n from helper.inner.names import S\n return S",
        "lib/helper/inner/names.py": "from sibling import PORT\nS = f'b:{PORT}'\n",
        "sibling.py": "PORT = 1",
        "late.py": "VALUE = 'late'",
    }.items():
        (flow.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (flow.directory / name).write_text(text)
    imports = f"sys.path.append({str(flow.directory / 'lib')!r}); from helper.lookup import server"
    imports += "; import sibling"
    body = "import late; return server(), late.VALUE, 'python-files' in late.__file__"
    assert computed_value(flow.run(body, imports=imports)) == "('b:1', 'late', True)"


@pytest.mark.extended
def test_job_can_use_python_interpreter_from_a_shipped_archive(flow: Flow) -> None:
    venv = flow.directory / "made"
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", venv], check=True)
    (site,) = venv.glob("lib/python3*/site-packages")
    (site / "only_there.py").write_text("VALUE = 42")
    with tarfile.open(flow.directory / "made.tar.gz", "w:gz") as archive:
        archive.add(venv, ".")
    body = "import only_there, numpy; return only_there.VALUE, sys.prefix.split('/')[-1]"
    named = ("-pyarch", "made.tar.gz#venv", "-pyexec", "venv/bin/python")
    assert computed_value(flow.run(body, *named)) == "(42, 'venv')"
    code, _, err = flow.run(body, "-pyarch", "made.tar.gz#venv", "-pyexec", "venv/bin/pypy")
    assert code == 1
    assert "the job's archives do not contain the interpreter venv/bin/pypy" in err


@pytest.mark.extended
def test_zip_archives_are_unpacked_and_corrupt_ones_rejected(flow: Flow) -> None:
    with zipfile.ZipFile(flow.directory / "a.zip", "w") as archive:
        archive.writestr("words.txt", "words")
    body = "return open('data/words.txt').read(), open('a.zip/words.txt').read()"
    assert computed_value(flow.run(body, "-pyarch", "a.zip#data,a.zip")) == "('words', 'words')"
    (flow.directory / "b.zip").write_text("no zip")
    code, _, err = flow.run(body, "-pyarch", "b.zip")
    assert code == 1
    assert "the archive b.zip cannot be unpacked" in err


@pytest.mark.extended
@pytest.mark.skipif(not Path("/usr/bin/python3.11").exists(), reason="needs /usr/bin/python3.11")
@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="needs Python 3.11 in .venv")
def test_job_runs_on_system_python_that_has_no_packages_installed(flow: Flow) -> None:
    body = "import numpy; return sys.executable, sys.version_info[:2]"
    assert computed_value(flow.run(body, "-pyexec", "/usr/bin/python3.11")) == str(
        ("/usr/bin/python3.11", (3, 11))
    )


@pytest.mark.extended
def test_unpacked_archives_are_removed_after_the_job_ends(flow: Flow) -> None:
    with zipfile.ZipFile(flow.directory / "a.zip", "w") as archive:
        archive.writestr("words.txt", "words")
    body = "return os.path.realpath('data')"
    directory = Path(computed_value(flow.run(body, "-pyarch", "a.zip#data")))
    assert directory.parts[-1] == "data"
    await_condition(lambda: not directory.exists())
