"""Programs run embedded, at parallelism 1 (in this process) and 2 (in separate slots)."""

from __future__ import annotations

import pytest

from flowyarn.datastream import StreamExecutionEnvironment


@pytest.fixture(params=[1, pytest.param(2, marks=pytest.mark.integration)])
def parallelism(request):
    return request.param


@pytest.fixture
def env(parallelism):
    return StreamExecutionEnvironment.create_local_environment(parallelism)


@pytest.fixture
def collect():
    """A function that returns the records of a stream, sorted by `repr`."""

    def run(stream):
        with stream.execute_and_collect() as records:
            return sorted(records, key=repr)

    return run
