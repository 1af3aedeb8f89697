"""Fixtures of the `network` suite, which is skipped on a machine that cannot create hosts."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hadoop_hosts import Hdfs, Yarn
from hosts import Network, missing_requirements
from requirements import require_java


@pytest.fixture(scope="session", autouse=True)
def namespaces() -> None:
    if (missing := missing_requirements()) is not None:
        pytest.skip(missing)


@pytest.fixture(scope="module")
def shared_yarn() -> Iterator[Yarn]:
    require_java()
    with Network() as network:
        yield Yarn(Hdfs(network))


@pytest.fixture
def yarn(shared_yarn: Yarn) -> Iterator[Yarn]:
    """HDFS and YARN on separate hosts, without faults or applications from earlier tests.

    The cluster takes about a minute to start, so mark its tests `extended`.
    """
    yield shared_yarn
    shared_yarn.reset()
