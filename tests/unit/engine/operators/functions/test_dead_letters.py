"""Tests that function operators dead-letter failing records and track their timestamps."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from flowyarn.datastream import CoFlatMapFunction, CoMapFunction, CoProcessFunction, ProcessFunction
from flowyarn.datastream.operator_specs import (
    CoFlatMapSpec,
    CoMapSpec,
    CoProcessSpec,
    FilterSpec,
    FlatMapSpec,
    MapSpec,
    OperatorSpec,
    ProcessSpec,
)
from flowyarn.errors import OutputError
from flowyarn.testing import OperatorHarness
from flowyarn_engine.state.rocks.store import RocksStore


def checked(value: int) -> int:
    if value % 3 == 0:
        raise ValueError(value)
    return value


class Processed(ProcessFunction):
    def process_element(self, value: Any, ctx: Any) -> Any:
        yield value
        checked(value)


class CoMapped(CoMapFunction):
    def map1(self, value: Any) -> Any:
        return value

    def map2(self, value: Any) -> Any:
        return checked(value)


class CoFlatMapped(CoFlatMapFunction):
    def flat_map1(self, value: Any) -> Any:
        return [value]

    def flat_map2(self, value: Any) -> Any:
        yield checked(value)


class CoProcessed(CoProcessFunction):
    def process_element1(self, value: Any, ctx: Any) -> Any:
        yield value

    def process_element2(self, value: Any, ctx: Any) -> Any:
        yield checked(value)


SPECS = [
    MapSpec(function=checked),
    FilterSpec(function=checked),
    FlatMapSpec(function=lambda value: [checked(value)]),
    ProcessSpec(function=Processed()),
    CoMapSpec(function=CoMapped()),
    CoFlatMapSpec(function=CoFlatMapped()),
    CoProcessSpec(function=CoProcessed(), keyed=False),
]


@pytest.mark.parametrize("timed", [False, True], ids=["untimed", "timed"])
@pytest.mark.parametrize("spec", SPECS, ids=lambda spec: type(spec).__name__)
def test_failing_records_are_dead_lettered_and_others_are_emitted(
    spec: OperatorSpec, timed: bool
) -> None:
    inputs = 2 if type(spec).__name__.startswith("Co") else 1
    options = {"task.dead-letter.max-records": "10"}
    with OperatorHarness(spec, keys=(None,) * inputs, configuration=options) as harness:
        times = range(1001, 1008) if timed else None
        harness.process_elements(*range(1, 8), timestamps=times, input=inputs - 1)
        assert harness.records == [1, 2, 4, 5, 7]
        assert len(harness.dead_letter) == 2
        (operator,) = harness.chain.operators.values()
        assert operator.failed_at_ms == (1006 if timed else None)  # type: ignore[attr-defined]


def read_corrupt_database(directory: str) -> Any:
    with closing(RocksStore({}, directory)) as store:
        store.ingest((b"%05d" % number, bytes(100)) for number in range(10_000))
        [table] = store.directory.rglob("*.sst")
        with table.open("r+b") as file:
            file.seek(table.stat().st_size // 3)  # the first block is already cached
            file.write(b"damaged")
        return len(list(store.rows(b"0")))


def test_corrupt_state_fails_the_task_instead_of_dead_lettering(tmp_path: Path) -> None:
    spec, options = MapSpec(function=read_corrupt_database), {"task.dead-letter.max-records": "10"}
    with (
        pytest.raises(Exception, match="Corruption"),
        OperatorHarness(spec, configuration=options) as harness,
    ):
        harness.process_element(str(tmp_path))


def write_to_full_disk(directory: str) -> None:
    with closing(RocksStore({}, directory)) as store:
        (store.directory / "ingested.sst").symlink_to("/dev/full")
        store.ingest((b"%05d" % number, bytes(100)) for number in range(10_000))


@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_full_state_disk_fails_the_task_instead_of_dead_lettering(tmp_path: Path) -> None:
    spec, options = MapSpec(function=write_to_full_disk), {"task.dead-letter.max-records": "10"}
    with (
        pytest.raises(OutputError, match="cannot write state to RocksDB"),
        OperatorHarness(spec, configuration=options) as harness,
    ):
        harness.process_element(str(tmp_path))
