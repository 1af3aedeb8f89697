"""Tests for partition columns, which are encoded in directory names."""

from __future__ import annotations

import datetime
import random
from typing import Any

import pytest

from flowyarn.common.typeinfo import Types
from flowyarn.common.types import Row
from flowyarn.connectors.files.partitions import PartitionBuckets
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataTypes

DAY = datetime.date(2026, 12, 21)
TYPE = Types.ROW_NAMED(
    ["day", "n", "text", "ok"], [Types.SQL_DATE(), Types.LONG(), Types.STRING(), Types.BOOLEAN()]
)


@pytest.mark.parametrize("keys", [["text"], ["ok", "day"], ["text", "day", "ok"]])
def test_records_are_grouped_by_partition_directory_in_arrival_order(keys: list[str]) -> None:
    rng = random.Random(len(keys))
    rows = []
    for number in range(200):
        text, day = rng.choice(("a", "a/b=c", "", None)), rng.choice((DAY, None))
        rows.append(Row(day=day, n=number, text=text, ok=rng.choice((True, False, None))))
    buckets = PartitionBuckets(TYPE, keys, "__NONE__")
    expected: dict[str, list[tuple[Any, ...]]] = {}
    for row in rows:
        left = tuple([row[name] for name in TYPE.get_field_names() if name not in keys])
        expected.setdefault(buckets.get_bucket_id(row, 0), []).append(left)
    parts = list(buckets.group_by_bucket(RecordBatch.from_rows(rows, type_info=TYPE), 0))
    assert {directory: list(map(tuple, part.rows())) for directory, part in parts} == expected
    assert [directory for directory, _ in parts] == list(expected), (
        "partitions must be in arrival order"
    )


def test_partition_directory_names_are_escaped() -> None:
    buckets = PartitionBuckets(TYPE, ["text", "day", "ok"], "__NONE__")
    row = Row(day=DAY, n=1, text="50% a/b", ok=True)
    assert buckets.get_bucket_id(row, 0) == "text=50%25 a%2Fb/day=2026-12-21/ok=true"


@pytest.mark.parametrize(
    ("is_hive", "directory"),
    [(False, "at=2024-01-02T03%3A04"), (True, "at=2024-01-02 03%3A04%3A00")],
)
def test_timestamp_partition_is_named_as_in_flink_or_hive(is_hive: bool, directory: str) -> None:
    row_type = Types.ROW_NAMED(["at", "n"], [Types.SQL_TIMESTAMP(), Types.LONG()])
    data_types = {"at": DataTypes.TIMESTAMP(3)}
    buckets = PartitionBuckets(row_type, ["at"], "__NONE__", data_types, is_hive)
    assert buckets.directory_of([datetime.datetime(2024, 1, 2, 3, 4)]) == directory
