"""Tests for nodes that have only the glibc of RHEL 7 or RHEL 8."""

from __future__ import annotations

import json
import os
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from client_environment import create_client_environment
from hadoop import Hadoop, User, running_cluster
from run_directory import scratch_directory

pytestmark = pytest.mark.extended

JOB = """
import json
from flowyarn.datastream import StreamExecutionEnvironment

def probe(_):
    import multiprocessing, os, pwd, shutil, socket, ssl, subprocess, sys
    import duckdb, numpy, pyarrow.compute

    def output(*command):
        return subprocess.check_output(command, text=True, stderr=subprocess.STDOUT).strip()

    def pool(method):
        with multiprocessing.get_context(method).Pool(1) as workers:
            return workers.apply(os.confstr, ["CS_GNU_LIBC_VERSION"])

    {body}

env = StreamExecutionEnvironment.get_execution_environment()
with env.from_collection([1]).map(lambda n: json.dumps(probe(n))).execute_and_collect() as results:
    print("found", *results)
"""
CLIENT_GLIBC = os.confstr("CS_GNU_LIBC_VERSION")


class Session(NamedTuple):
    """A YARN session on nodes with an old glibc."""

    user: User
    node_glibc: str

    def evaluate(self, expression: str, *arguments: object) -> Any:
        """Return the value of an expression in a slot."""
        program = self.user.work / "job.py"
        program.write_text(JOB.format(body=f"return {expression}"))
        ran = self.user.flow("run", "-t", "yarn-session", *arguments, program)
        assert ran.returncode == 0, ran.stderr
        return json.loads(ran.stdout.partition("found ")[2].splitlines()[0])


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A default install. No other module uses its cache, because a test reads the cache."""
    return create_client_environment(tmp_path_factory.mktemp("glibc") / "client")


@pytest.fixture(scope="module", params=["2.17", "2.28"])
def session(request: pytest.FixtureRequest, client: Path) -> Iterator[Session]:
    if shutil.which("micromamba") is None:
        pytest.skip("needs micromamba")
    directory = scratch_directory()
    home = directory / "hadoop"
    try:
        with running_cluster(home, "--glibc", request.param, "--nodes", "1"):
            users, cache = directory / "users", client.with_name("cache")
            user = Hadoop(home / "conf", home / "bin", users, cache, client).user()
            started = user.yarn_session("-d", "-n", 1, "-jm", 1024, "-tm", 2048, timeout=400)
            assert started.returncode == 0, started.stderr
            yield Session(user, f"glibc {request.param}")
    finally:
        shutil.rmtree(directory, ignore_errors=True)


def test_python_uses_the_clients_glibc_and_the_nodes_programs_use_their_own(
    session: Session,
) -> None:
    child = "import os, pyarrow; print(os.confstr('CS_GNU_LIBC_VERSION'))"
    python, node, java, absent = session.evaluate(
        f"""(
        [os.confstr("CS_GNU_LIBC_VERSION"), output(sys.executable, "-c", {child!r}),
         *map(pool, ["fork", "spawn", "forkserver"])],
        output("sh", "-c", "getconf GNU_LIBC_VERSION"),
        output(os.environ["JAVA_HOME"] + "/bin/java", "-version"),
        [shutil.which(name) for name in ("python3", "kinit")])"""
    )
    assert python == [CLIENT_GLIBC] * 5
    assert node == session.node_glibc
    assert 'version "1.8' in java
    assert absent == [None, None]
    assert session.user.flow("logs").stdout.count("The node's glibc is too old") == 2


def test_native_libraries_and_name_lookups_work(session: Session) -> None:
    values = session.evaluate(
        """[
        duckdb.sql("SELECT sum(range) FROM range(10)").fetchall()[0][0],
        float(numpy.linalg.det(2 * numpy.eye(3)).round()),
        pyarrow.compute.hour(pyarrow.scalar(0, pyarrow.timestamp("s", "Asia/Tokyo"))).as_py(),
        ssl.create_default_context().check_hostname,
        pwd.getpwuid(0).pw_name,
        socket.gethostbyname("localhost"),
        "\\u4e2d".encode("gbk").hex(),
        sys.getfilesystemencoding(),
        ]"""
    )
    assert values == [45, 8.0, 9, True, "root", "127.0.0.1", "d6d0", "utf-8"]


def test_interpreter_of_pyexec_also_uses_the_clients_glibc(session: Session) -> None:
    """A copy of the shipped environment without its glibc simulates a conda-pack archive."""
    user = session.user
    packed = max((user.hadoop.cache / "flowyarn/envs").glob("*.tar.gz"), key=os.path.getsize)
    with tarfile.open(packed) as source, tarfile.open(user.work / "mine.tar", "w") as target:
        for member in source:
            if "site-packages/" not in member.name and not member.name.startswith("glibc/"):
                target.addfile(member, source.extractfile(member) if member.isfile() else None)
    named = ("-pyarch", "mine.tar#mine", "-pyexec", "mine/bin/python")
    prefix, glibc = session.evaluate("sys.prefix, os.confstr('CS_GNU_LIBC_VERSION')", *named)
    assert prefix.endswith("/mine")
    assert glibc == CLIENT_GLIBC
