"""Tests in which one user publishes a Python environment, and other users run jobs with it."""

from __future__ import annotations

import re
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hadoop import Hadoop, User
from ledger import JVM, TASK_MANAGER

pytestmark = pytest.mark.extended

KEY = "yarn.provided.lib.dirs"
#: Prints the directory in a NodeManager's cache from which the task runs.
JOB = """
import os, sys
from flowyarn.datastream import StreamExecutionEnvironment
env = StreamExecutionEnvironment.get_execution_environment()
def locate(_):
    import flowyarn.errors
    return os.path.realpath(flowyarn.errors.__file__)
with env.from_collection([1]).map(locate).execute_and_collect() as results:
    print("found", *results)
"""
#: A NodeManager has one public cache, and a private cache for each user.
PUBLIC_CACHE = r"/local/filecache/\d+/flowyarn-[0-9a-f]{64}\."
PRIVATE_CACHE = r"/local/usercache/\w+/filecache/\d+/flowyarn-[0-9a-f]{64}\."


def succeeded(process: subprocess.CompletedProcess[str]) -> str:
    assert process.returncode == 0, process.stderr
    return process.stdout


def publish(user: User, directory: str) -> str:
    """Publish the user's environment, and return the `-D` option that selects it."""
    output = succeeded(user.flow("publish-env", f"hdfs://{directory}"))
    assert output.endswith(f"\n{KEY}: {user.hadoop.default_fs}{directory}\n")
    return f"-D{KEY}=hdfs://{directory}"


def listing(hadoop: Hadoop, directory: str) -> dict[str, int]:
    entries = hadoop.filesystem.ls(directory, detail=True)
    return {entry["name"]: entry["modification_time"] for entry in entries}


@contextmanager
def session(user: User, *options: str) -> Iterator[str]:
    started = user.yarn_session("-d", "-jm", "1024", "-tm", "1024", *options)
    [application_id, *_] = re.findall(r"application_\d+_\d+", succeeded(started))
    try:
        assert not re.search("packing|uploading|warning: (the env|yarn.prov)", started.stderr)
        yield application_id
    finally:
        user.yarn_session("-id", application_id, stdin="stop\n")
        user.hadoop.wait_for_state(application_id)


@pytest.fixture(scope="module")
def publisher(hadoop: Hadoop) -> User:
    return hadoop.user("paula")


@pytest.fixture
def directory(publisher: User) -> Iterator[str]:
    parent = f"/user/{publisher.name}/{uuid.uuid4().hex}"
    yield f"{parent}/env"
    publisher.hadoop.filesystem.rm(parent, recursive=True)


@pytest.fixture
def colleague(hadoop: Hadoop) -> User:
    """Return a user who has never packed or uploaded an environment."""
    user = hadoop.user("quinn")
    user.environ["XDG_CACHE_HOME"] = str(user.directory / "cache")
    (user.work / "job.py").write_text(JOB)
    return user


def test_second_user_runs_a_session_from_the_public_cache(
    hadoop: Hadoop, publisher: User, colleague: User, directory: str
) -> None:
    option = publish(publisher, directory)
    before = listing(hadoop, directory)
    with session(colleague, "-n", "1", option) as application_id:
        assert re.search(PUBLIC_CACHE, succeeded(colleague.flow("run", "job.py")))
        [master] = hadoop.processes(application_id, JVM)
        [task_manager, *_] = hadoop.processes(application_id, TASK_MANAGER)
        for process, names in (
            (master, ("env", "sources", "skein.jar")),
            (task_manager, ("env", "sources")),
        ):
            for name in names:
                assert re.search(PUBLIC_CACHE, str(Path(process.cwd(), name).readlink()))
    assert listing(hadoop, directory) == before
    assert not listing(hadoop, f"/user/{colleague.name}/.flowyarn/envs")
    assert not list(colleague.directory.glob("cache/**/*.tar.gz"))


def test_session_starts_containers_from_its_archives_after_a_new_publication(
    hadoop: Hadoop, publisher: User, colleague: User, directory: str
) -> None:
    option = publish(publisher, directory)
    before = listing(hadoop, directory)
    # Install an editable package without changing the environment that other tests share.
    packages = str(publisher.work / "packages")
    for name, text in {
        "library/team_library.py": "",
        "packages/library.pth": str(publisher.work / "library"),
        "hook/sitecustomize.py": f"import site, sys; sys.path.append({packages!r}); "
        f"paths = [*site.getsitepackages(), {packages!r}]; site.getsitepackages = lambda: paths",
    }.items():
        (publisher.work / name).parent.mkdir(exist_ok=True)
        (publisher.work / name).write_text(text)
    with session(colleague, option):
        environ = {"PYTHONPATH": str(publisher.work / "hook")}
        publication = publisher.flow("publish-env", directory, environ=environ)
        assert succeeded(publication).startswith("Published")
        assert listing(hadoop, directory).items() > before.items()
        old_sources = succeeded(colleague.flow("run", "job.py")).rpartition("found ")[2]
    [old_name] = re.findall(r"flowyarn-\w{64}\.tar\.gz", old_sources)
    assert f"{directory}/{old_name}" in before

    (colleague.work / "new.py").write_text(f"import team_library\n{JOB}")
    command = ("run-application", "-t", "yarn-application", "-ytm", "1024", option, "new.py")
    [application_id, *_] = re.findall(r"application_\d+_\d+", succeeded(colleague.flow(*command)))
    assert hadoop.wait_for_state(application_id)["finalStatus"] == "SUCCEEDED"
    assert not listing(hadoop, f"/user/{colleague.name}/.flowyarn/envs")


def test_directory_with_a_private_ancestor_is_cached_per_user(
    hadoop: Hadoop, publisher: User, colleague: User, directory: str
) -> None:
    option = publish(publisher, directory)
    parent = directory.rpartition("/")[0]
    hadoop.filesystem.client.set_permission(parent, 0o700)
    command = ("run", "-t", "yarn-per-job", "-ytm", "1024", option, "job.py")
    denied = colleague.flow(*command)
    assert denied.returncode == 1 and "HDFS denies access to" in denied.stderr, denied.stderr

    publication = publisher.flow("publish-env", directory)
    assert succeeded(publication).startswith("The environment is already published")
    assert f"{parent} exclude other users" in publication.stderr
    hadoop.filesystem.client.set_owner(parent, colleague.name)
    assert re.search(PRIVATE_CACHE, succeeded(colleague.flow(*command)))
