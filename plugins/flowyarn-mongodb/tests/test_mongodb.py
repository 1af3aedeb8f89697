"""Tests for the MongoDB source and sink, under job failures and in SQL."""

from __future__ import annotations

import datetime
from decimal import Decimal
from typing import Any

import pytest
from bson import ObjectId
from bson.decimal128 import Decimal128
from conftest import Server

from flowyarn.common import Row, RowKind
from flowyarn.errors import ConfigurationError, InputError, JobFailedError
from flowyarn.table import DataTypes, EnvironmentSettings, TableEnvironment
from flowyarn.testing import check_sink, check_source
from flowyarn_mongodb import MongoCollection, MongoSink, MongoSource

PAIR = DataTypes.ROW(
    [DataTypes.FIELD("id", DataTypes.BIGINT()), DataTypes.FIELD("name", DataTypes.STRING())]
)


@pytest.fixture
def tables() -> TableEnvironment:
    tables = TableEnvironment.create(EnvironmentSettings.in_batch_mode())
    tables.get_config().set_local_timezone("UTC")
    return tables


def declared(collection: MongoCollection, columns: str) -> str:
    return (
        f"CREATE TABLE {collection.name} ({columns}) WITH ('connector' = 'mongodb', "
        f"'uri' = '{collection.uri}', 'database' = 'tests', 'collection' = '{collection.name}')"
    )


@pytest.mark.parametrize("seed", range(3))
def test_source_reads_each_document_exactly_once_despite_failures(
    server: Server, seed: int
) -> None:
    """The IDs are a mix of integers, strings and ObjectIds."""
    ids: list[Any] = [*range(60), *map(str, range(50)), *(ObjectId() for _ in range(40))]
    documents = [
        {"_id": document_id, "id": number, "name": str(document_id)}
        for number, document_id in enumerate(ids)
    ]
    collection = server.filled(documents)
    source = MongoSource(collection, PAIR, fetch_documents=7)
    check_source(
        source, [Row(id=document["id"], name=document["name"]) for document in documents], seed
    )


def test_source_splits_collection_into_ranges_and_reads_all_documents(server: Server) -> None:
    collection = server.filled([{"_id": number, "id": number} for number in range(500)])
    source = MongoSource(collection, PAIR, range_documents=50, fetch_documents=20)
    assert len(source._splits()) == 10
    check_source(source, [Row(id=number, name=None) for number in range(500)])


@pytest.mark.parametrize("seed", range(3))
def test_sink_loses_no_rows_despite_failures(server: Server, seed: int) -> None:
    collection = server.filled([])
    rows = [Row(id=number, name=f"'{number}'") for number in range(60)]

    def written() -> list[str]:
        return [document["name"] for document in server.documents(collection)]

    sink = MongoSink(collection, bulk_documents=7)
    check_sink(sink, rows, written, seed, expected=[row.name for row in rows])


@pytest.mark.parametrize("key", [["id"], ["id", "group"]])
def test_upsert_sink_keeps_latest_row_per_key(server: Server, key: list[str]) -> None:
    collection = server.filled([])
    rows = [Row(id=number % 10, group="a", name=str(number)) for number in range(60)]
    for row in rows[55:]:  # keys 5 to 9 end up deleted
        row.set_row_kind(RowKind.DELETE)

    def written() -> list[str]:
        return [document["name"] for document in server.documents(collection)]

    sink = MongoSink(collection, key=key, bulk_documents=4)
    expected = [str(number) for number in range(50, 55)]
    check_sink(sink, rows, written, key=lambda row: row.id, expected=expected)


def test_sql_types_round_trip(server: Server, tables: TableEnvironment) -> None:
    collection = server.filled([])
    columns = (
        "a INT, b DECIMAL(10, 2), c TIMESTAMP(3), d TIMESTAMP_LTZ(3), e ARRAY<STRING>, "
        "f ROW<x DOUBLE, y BOOLEAN>, g MAP<STRING, BIGINT>, h DATE, i BYTES"
    )
    tables.execute_sql(declared(collection, columns))
    time = "2026-01-02 03:04:05"
    tables.execute_sql(
        f"INSERT INTO {collection.name} VALUES (CAST(NULL AS INT), 1.25, TIMESTAMP '{time}', "
        "TO_TIMESTAMP_LTZ(1500, 3), ARRAY['x', 'y'], ROW(0.5E0, TRUE), MAP['k', 7], "
        "DATE '2026-01-02', X'00ff')"
    ).wait()
    [document] = server.documents(collection)
    moment = datetime.datetime.fromisoformat(time)
    assert (document["b"], document["c"]) == (Decimal128("1.25"), moment)
    assert document["f"] == {"x": 0.5, "y": True}
    with tables.execute_sql(f"SELECT * FROM {collection.name}").collect() as rows:
        [row] = rows
    assert row[:3] == [None, Decimal("1.25"), moment]
    assert row[3].replace(tzinfo=None) == datetime.datetime(1970, 1, 1, 0, 0, 1, 500_000)
    assert row[4:] == [["x", "y"], Row(0.5, True), {"k": 7}, moment.date(), b"\x00\xff"]


def test_sql_group_by_results_are_upserted_by_primary_key(
    server: Server, tables: TableEnvironment
) -> None:
    collection = server.filled([{"_id": "a", "name": "a", "seen": "by another"}])
    key = "name STRING, n BIGINT, PRIMARY KEY (name) NOT ENFORCED"
    tables.execute_sql(declared(collection, key))
    words = "(VALUES ('a'), ('b'), ('a')) AS t (name)"
    for _ in range(2):
        count = f"SELECT name, COUNT(*) FROM {words} GROUP BY name"
        tables.execute_sql(f"INSERT INTO {collection.name} {count}").wait()
    documents = sorted(server.documents(collection), key=lambda document: document["_id"])
    assert documents == [
        {"_id": "a", "name": "a", "seen": "by another", "n": 2},
        {"_id": "b", "name": "b", "n": 1},
    ]


def test_sql_updates_document_by_object_id(server: Server, tables: TableEnvironment) -> None:
    collection = server.filled([{"n": 1}])
    tables.execute_sql(declared(collection, "_id STRING, n INT, PRIMARY KEY (_id) NOT ENFORCED"))
    upsert = f"INSERT INTO {collection.name} SELECT _id, n + 1 FROM {collection.name}"
    tables.execute_sql(upsert).wait()
    assert [document["n"] for document in server.documents(collection)] == [2]


def test_mismatched_field_type_unsupported_type_and_invalid_uri_are_reported(
    server: Server, tables: TableEnvironment
) -> None:
    collection = server.filled([{"_id": 1, "id": "seven"}])
    with pytest.raises(InputError, match="the field 'id' of a document from str"):
        check_source(MongoSource(collection, PAIR), [])
    with pytest.raises(ConfigurationError, match="does not support type TIME"):
        MongoSource(collection, DataTypes.ROW([DataTypes.FIELD("at", DataTypes.TIME())]))
    with pytest.raises(ConfigurationError, match="invalid MongoDB URI"):
        MongoCollection("localhost", "tests", "t")
    tables.execute_sql(declared(collection, "id INT"))
    with pytest.raises(JobFailedError, match=r"the field 'id'(.|\n)*_id: 1"):
        tables.execute_sql(f"SELECT * FROM {collection.name}").wait()
