"""Fixtures that provide a real Hadoop cluster and check that tests leave nothing on it.

All tests share one cluster, which scripts/hadoop starts in a separate directory and stops at the
end. When developing a test, set FLOWYARN_E2E_HADOOP=1 to use the cluster from HADOOP_CONF_DIR and
PATH instead. That cluster is left running, and previously packed environments in ~/.cache are
reused.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import run_directory
from checkpoint_cases import Place
from client_environment import shared_client_environment
from hadoop import Hadoop, User, running_cluster
from requirements import require_java
from run_directory import scratch_directory
from server_pool import ServerPool

from flowyarn_engine.checkpoint.files import files_of

_failed = pytest.StashKey[bool]()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]):  # type: ignore[no-untyped-def]
    report = yield
    item.stash[_failed] = item.stash.get(_failed, False) or report.failed
    return report


@pytest.fixture(scope="session", autouse=True)
def _java() -> None:
    require_java()


@pytest.fixture(scope="session")
def default_client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A default install that all clusters of a run share, so that it is packed only once.

    Its packed archives belong in the sibling directory `cache`.
    """
    run = run_directory.current() or tmp_path_factory.getbasetemp()
    return shared_client_environment(run / "default-client")


@pytest.fixture(scope="module")
def hadoop(server_pool: ServerPool, default_client: Path) -> Hadoop:
    """The cluster that the tests of this directory share."""
    return server_pool.get("hadoop", lambda: _running_hadoop(default_client))


@contextmanager
def _running_hadoop(client: Path) -> Iterator[Hadoop]:
    directory = scratch_directory()
    try:
        if os.environ.get("FLOWYARN_E2E_HADOOP"):
            yarn = shutil.which("yarn")
            conf_dir = os.environ.get("HADOOP_CONF_DIR")
            assert yarn and conf_dir, "FLOWYARN_E2E_HADOOP needs HADOOP_CONF_DIR and yarn"
            cache = Path.home() / ".cache"
            yield Hadoop(Path(conf_dir), Path(yarn).parent, directory / "users", cache)
            return
        home = directory / "hadoop"
        cache = client.with_name("cache")
        with running_cluster(home):
            yield Hadoop(home / "conf", home / "bin", directory / "users", cache, client)
    finally:
        shutil.rmtree(directory, ignore_errors=True)


@pytest.fixture
def user(hadoop: Hadoop) -> User:
    """Return a user of the cluster."""
    return hadoop.user()


@pytest.fixture
def place(
    hadoop: Hadoop, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[Place]:
    """An empty directory on HDFS for the tests of the checkpoint store."""
    monkeypatch.setenv("HADOOP_CONF_DIR", str(hadoop.conf_dir))
    directory = f"{hadoop.default_fs}/tmp/{request.node.name}"
    place = Place(files_of(directory), directory)
    place.files.remove(directory)
    place.files.make_directories(directory)
    yield place
    place.files.remove(directory)


@pytest.fixture(autouse=True, scope="module")
def _module_leaves_nothing(request: pytest.FixtureRequest) -> Iterator[None]:
    yield from _leaving_nothing(request)


@pytest.fixture(autouse=True)
def _test_leaves_nothing(request: pytest.FixtureRequest) -> Iterator[None]:
    yield from _leaving_nothing(request)


def _leaving_nothing(request: pytest.FixtureRequest) -> Iterator[None]:
    """Check that applications started in this scope have ended and left nothing behind.

    Applications started by module fixtures may run until the end of the module.
    """
    items = [request.node] if isinstance(request.node, pytest.Item) else []
    used = items or request.session.items
    module_items = [item for item in used if item.path == request.path and _uses_hadoop(item)]
    if not module_items:
        yield
        return
    hadoop: Hadoop = request.getfixturevalue("hadoop")
    before = {app["id"] for app in hadoop.applications()}
    yield
    left = hadoop.clean(app["id"] for app in hadoop.ours() if app["id"] not in before)
    # A failed test may not have reached its cleanup code.
    if not any(item.stash.get(_failed, False) for item in module_items):
        assert not left, left


def _uses_hadoop(item: pytest.Item) -> bool:
    return "hadoop" in getattr(item, "fixturenames", ())
