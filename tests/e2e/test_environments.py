"""Tests for shipping the client's Python environment and job dependencies to YARN nodes."""

from __future__ import annotations

import re
import subprocess
import sys
import tarfile
import zipfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S
from hadoop import ENDED, Hadoop, User

pytestmark = pytest.mark.extended

SIZES = ("-jm", "768", "-tm", "1024", "-s", "2")
JOB = """
import json, os, sys
from flowyarn.datastream import StreamExecutionEnvironment
env = StreamExecutionEnvironment.get_execution_environment()
{imports}
def see(n):
    {body}
with env.from_collection([1]).map(see).execute_and_collect() as results:
    print("found", *results)
"""
REPOSITORY = Path(__file__).parents[2]


class Session:
    """A YARN session of a new user, for whom the nodes have nothing cached."""

    def __init__(self, user: User) -> None:
        self.user = user
        self.uploads: list[dict[str, Any]] = []
        started = user.yarn_session("-d", "-n", "1", *SIZES, timeout=400)
        assert started.returncode == 0, started.stderr
        match = re.search(r"application_\d+_\d+", started.stdout)
        assert match, started.stdout
        self.application_id = match[0]
        self.stderr = started.stderr

    def environments(self) -> dict[str, int]:
        """Return the sizes of this user's environment archives on HDFS, by name."""
        files = self.user.hadoop.filesystem
        listed = files.ls(f"/user/{self.user.name}/.flowyarn/envs", detail=True)
        # The directory of leases appears when an archive is first reused.
        archives = [entry for entry in listed if entry["type"] == "file"]
        return {archive["name"].rpartition("/")[2]: archive["size"] for archive in archives}

    def start(self, body: str, *arguments: object, imports: str = "") -> subprocess.Popen[str]:
        work = self.user.work
        program = work / f"job{len(list(work.glob('job*.py')))}.py"
        program.write_text(JOB.format(body=body, imports=imports))
        return self.user.start("flow", "run", *arguments, program)

    def run(self, body: str, *arguments: object, imports: str = "") -> str:
        return computed_value(self.start(body, *arguments, imports=imports))


def computed_value(process: subprocess.Popen[str]) -> str:
    """Wait for a job and return the value that it computed on the cluster."""
    out, err = process.communicate(timeout=300)
    assert process.returncode == 0, err
    (line,) = (line for line in out.splitlines() if line.startswith("found "))
    return line.removeprefix("found ")


@pytest.fixture(scope="module")
def session(hadoop: Hadoop) -> Iterator[Session]:
    session = Session(hadoop.user("eve"))
    try:
        yield session
    finally:
        session.user.yarn_session("-id", session.application_id, stdin="stop\n")
        hadoop.wait_for_state(session.application_id, *ENDED)


def wheel(directory: Path, name: str, version: str, text: str) -> None:
    """Create a wheel that contains one module."""
    directory.mkdir(exist_ok=True)
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(directory / f"{name}-{version}-py3-none-any.whl", "w") as archive:
        archive.writestr(f"{name}.py", text)
        archive.writestr(
            f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
        )
        archive.writestr(
            f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n"
        )
        archive.writestr(f"{info}/RECORD", "")


def test_job_needs_no_python_installation_on_nodes(session: Session) -> None:
    body = (
        "import flowyarn, numpy, ssl; libraries = {line.split()[-1] for line in "
        "open('/proc/self/maps') if 'libssl' in line or 'libpython' in line}; "
        "seen = [sys.executable, flowyarn.__file__, numpy.__file__, ssl.__file__, *libraries]; "
        f"return json.dumps([seen, os.path.exists({str(REPOSITORY / 'flowyarn')!r})])"
    )
    import json

    files, repository_is_there = json.loads(session.run(body))
    assert not repository_is_there
    assert len(files) >= 5
    assert [file for file in files if f"/usercache/{session.user.name}/" not in file] == []


def test_second_yarn_application_reuses_uploaded_python_environment(session: Session) -> None:
    before = session.environments()
    assert len(before) == 3  # the environment, flowyarn's sources and skein's classes
    staged = f"/user/{session.user.name}/.skein/{session.application_id}"
    assert session.user.hadoop.filesystem.du(staged) < 1_000_000
    program = session.user.work / "second.py"
    program.write_text(JOB.format(body="return sys.executable", imports=""))
    ran = session.user.flow(
        "run", "-t", "yarn-per-job", "-yjm", "768", "-ytm", "512", program, timeout=400
    )
    assert ran.returncode == 0, ran.stderr
    assert "found /" in ran.stdout
    # The client receives its results shortly before the cluster shuts down.
    ended = session.user.hadoop.wait_for_state(session.user.applications()[0]["id"])
    assert ended["finalStatus"] == "SUCCEEDED", ended["diagnostics"]
    added = {name: size for name, size in session.environments().items() if name not in before}
    # Allow a small upload, in case a developer edits flowyarn's sources during the test.
    assert sum(added.values()) < 5_000_000
    assert "packing the Python environment" not in ran.stderr


def test_pip_requirements_are_installed_once_and_reused_by_the_next_job(session: Session) -> None:
    work = session.user.work
    packages = work / "packages"
    wheel(packages, "only_there", "1.0", "def double(n): return 2 * n")
    # A job cannot override a package that the engine uses for communication.
    wheel(packages, "cloudpickle", "2.2", "raise RuntimeError('of the job')")
    (work / "requirements.txt").write_text("only_there\ncloudpickle\n")
    named = f"{work}/requirements.txt#{packages}"
    before = session.environments()
    body = "import only_there; return only_there.double(21), TWO"
    imports = "import only_there; TWO = only_there.double(1)"
    assert session.run(body, "-pyreq", named, imports=imports) == "(42, 2)"
    after = session.environments()
    assert len(after) == len(before) + 1
    # The second run reuses the cached environment.
    assert session.run(body, "-pyreq", named, imports=imports) == "(42, 2)"
    assert session.environments() == after


def test_pip_requirements_can_be_imported_in_application_mode(session: Session) -> None:
    """Both main() and the tasks can import the requirements, although no node has pip."""
    user = session.user
    wheel(user.work / "more", "only_here", "1.0", "def triple(n): return 3 * n")
    (user.work / "more.txt").write_text("only_here\n")
    (user.work / "master.py").write_text(
        "import only_here\n"
        "from flowyarn.datastream import StreamExecutionEnvironment\n"
        "env = StreamExecutionEnvironment.get_execution_environment()\n"
        "assert only_here.triple(1) == 3\n"
        "env.from_collection([14]).map(lambda n: only_here.triple(n)).print()\n"
        "env.execute()\n"
    )
    sizes = ("-yjm", "768", "-ytm", "512")
    ran = user.flow("run-application", *sizes, "-pyreq", "more.txt#more", "master.py", timeout=400)
    assert ran.returncode == 0, ran.stderr
    ended = user.hadoop.wait_for_state(user.applications()[0]["id"])
    assert ended["finalStatus"] == "SUCCEEDED", ended["diagnostics"]


def test_concurrent_jobs_use_different_numpy_versions(session: Session, tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pip", "download", "-q", "--only-binary", ":all:"]
    packages = tmp_path / "packages"
    done = subprocess.run([*command, "-d", packages, "numpy==1.26.4"], capture_output=True)
    if done.returncode:
        pytest.skip("needs a wheel of numpy 1.26.4")
    (tmp_path / "requirements.txt").write_text("numpy==1.26.4\n")
    body = "import time, numpy; time.sleep(4); return numpy.__version__, int(numpy.arange(3).sum())"
    first = session.start(body, "-pyreq", f"{tmp_path}/requirements.txt#{packages}")
    with first, session.start(body) as second:
        assert computed_value(first) == "('1.26.4', 3)"
        assert computed_value(second).startswith("('2.")


def test_pyexec_selects_interpreter_in_archive(session: Session) -> None:
    """A renamed copy of the client's environment simulates a conda-pack archive."""
    large = max(session.environments().items(), key=lambda pair: pair[1])[0]
    files = session.user.hadoop.filesystem
    local = session.user.work / "python.tar.gz"
    files.get(f"/user/{session.user.name}/.flowyarn/envs/{large}", str(local))
    with tarfile.open(local) as archive:
        assert "bin/python" in archive.getnames()
    body = "import numpy; return os.path.exists('mine/bin/python'), sys.executable, sys.prefix"
    named = ("-pyarch", f"{local}#mine", "-pyexec", "mine/bin/python")
    exists, executable, prefix = eval(session.run(body, *named))
    assert exists
    assert executable == f"{prefix}/bin/python"
    assert prefix.endswith("/mine")


def test_pyexec_selects_interpreter_installed_on_nodes(session: Session) -> None:
    if sys.version_info[:2] != (3, 11) or not Path("/usr/bin/python3.11").exists():
        pytest.skip("needs a system Python of the version in .venv")
    body = "import numpy, ssl; return sys.executable, os.path.dirname(ssl.__file__)"
    interpreter = eval(session.run(body, "-pyexec", "/usr/bin/python3.11"))
    assert interpreter == ("/usr/bin/python3.11", "/usr/lib/python3.11")
    process = session.start(body, "-pyexec", "/usr/bin/no-such-python")
    _, err = process.communicate(timeout=DEADLINE_S)
    assert process.returncode == 1
    assert "slots cannot run with /usr/bin/no-such-python" in err


def test_unpacked_archives_are_removed_from_nodes_after_the_job_ends(session: Session) -> None:
    with zipfile.ZipFile(session.user.work / "words.zip", "w") as archive:
        archive.writestr("words.txt", "words")
    body = "return open('data/words.txt').read(), os.path.realpath('data')"
    text, directory = eval(session.run(body, "-pyarch", session.user.work / "words.zip#data"))
    assert text == "words"
    # Check from a second job on the same TaskManager.
    look = (
        f"return os.path.exists({directory!r}), os.path.exists({directory.rpartition('/env')[0]!r})"
    )
    left, _ = eval(session.run(look))
    assert not left
