"""Tests for reading and writing change data capture (CDC) formats."""

from __future__ import annotations

import json
import pickle
from typing import Any

import fastavro
import pytest

from flowyarn.common.types import Row, RowKind
from flowyarn.errors import InputError, SqlError
from flowyarn.formats.schema_registry import SchemaRegistry
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.formats.base import message_format, row_type
from flowyarn.table.table_descriptor import FormatDescriptor

FIELDS = [RowField("id", DataTypes.INT()), RowField("name", DataTypes.STRING())]
OLD, NEW = {"id": 1, "name": None}, {"id": 1, "name": "b"}
UPDATE = [("-U", 1, None), ("+U", 1, "b")]


def changes(name: str, message: Any, ignores: bool = False, **options: str) -> list[Any]:
    """Deserialize a message into tuples of the short row kind and the field values."""
    if ignores:
        options["ignore-parse-errors"] = "true"
    reading = message_format(FormatDescriptor(name)).create_deserializer(options, FIELDS)
    schema = pickle.loads(pickle.dumps(reading))
    schema.open()
    rows = schema.deserialize(json.dumps(message).encode())
    return [(row.get_row_kind().short_string, *row) for row in rows or ()]


@pytest.mark.parametrize(
    ("name", "message", "expected"),
    [
        ("debezium-json", {"before": None, "after": NEW, "op": "r"}, [("+I", 1, "b")]),
        ("debezium-json", {"before": OLD, "after": NEW, "op": "u"}, UPDATE),
        ("debezium-json", {"before": NEW, "after": None, "op": "d"}, [("-D", 1, "b")]),
        ("ogg-json", {"before": OLD, "after": NEW, "op_type": "U"}, UPDATE),
        ("ogg-json", {"after": NEW, "op_type": "I"}, [("+I", 1, "b")]),
        ("maxwell-json", {"data": NEW, "old": {"name": None}, "type": "update"}, UPDATE),
        ("maxwell-json", {"data": NEW, "type": "delete"}, [("-D", 1, "b")]),
        ("canal-json", {"data": [NEW], "old": [{"name": None}], "type": "UPDATE"}, UPDATE),
        ("canal-json", {"data": [NEW, NEW], "type": "DELETE"}, [("-D", 1, "b"), ("-D", 1, "b")]),
        ("canal-json", {"data": None, "type": "CREATE"}, []),
    ],
)
def test_cdc_message_is_deserialized_to_changelog_rows(
    name: str, message: Any, expected: list[Any]
) -> None:
    assert changes(name, message) == expected


def test_canal_include_options_filter_tables_and_databases() -> None:
    message = {"data": [NEW], "type": "INSERT", "database": "shop", "table": "orders_1"}
    assert len(changes("canal-json", message, **{"table.include": r"orders_\d+"})) == 1
    assert changes("canal-json", message, **{"table.include": "orders"}) == []
    assert changes("canal-json", message, **{"database.include": "other"}) == []


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        ({"op": "t"}, "unknown operation in field"),
        ({"before": None, "after": NEW, "op": "u"}, "REPLICA IDENTITY FULL"),
    ],
)
def test_invalid_change_event_raises_unless_errors_are_ignored(message: Any, reason: str) -> None:
    with pytest.raises(InputError) as caught:
        changes("debezium-json", message)
    assert reason in str(caught.value)
    assert changes("debezium-json", message, ignores=True) == []


@pytest.mark.parametrize("name", ["debezium-json", "canal-json", "maxwell-json", "ogg-json"])
def test_cdc_format_round_trips(name: str) -> None:
    schema = message_format(FormatDescriptor(name)).create_serializer(
        {}, FIELDS, row_type(FIELDS), ""
    )
    schema.open()
    for kind, expected in zip(RowKind, ("+I", "-D", "+I", "-D"), strict=True):
        row = Row.of_kind(kind, 1, "b")
        row.set_field_names(["id", "name"])
        message = json.loads(schema.serialize(row))
        assert changes(name, message) == [(expected, 1, "b")]
    assert message in (
        {"before": NEW, "after": None, "op": "d"},
        {"data": [NEW], "type": "DELETE"},
        {"data": NEW, "type": "delete"},
        {"before": NEW, "after": None, "op_type": "D"},
    )


def test_debezium_payload_requires_schema_include() -> None:
    message = {"schema": {}, "payload": {"after": NEW, "op": "c"}}
    assert changes("debezium-json", message, **{"schema-include": "true"}) == [("+I", 1, "b")]
    with pytest.raises(InputError, match="schema-include must be true"):
        changes("debezium-json", message)


@pytest.mark.parametrize("kind", RowKind)
def test_changelog_json_preserves_row_kind(kind: RowKind) -> None:
    schema = message_format(FormatDescriptor("changelog-json")).create_serializer(
        {}, FIELDS, row_type(FIELDS), ""
    )
    schema.open()
    message = schema.serialize(Row.of_kind(kind, 1, "b"))
    assert message.decode() == f'{{"data":{{"id":1,"name":"b"}},"op":"{kind.short_string}"}}'
    assert changes("changelog-json", json.loads(message)) == [(kind.short_string, 1, "b")]


@pytest.mark.parametrize("message", [{"data": NEW, "op": "I"}, {"data": NEW}, {"op": "+I"}, []])
def test_changelog_json_rejects_invalid_message(message: Any) -> None:
    with pytest.raises(InputError, match="invalid change event"):
        changes("changelog-json", message)
    assert changes("changelog-json", message, ignores=True) == []


@pytest.fixture
def subjects(monkeypatch: pytest.MonkeyPatch) -> dict[str, Any]:
    """The schemas of a fake registry, by subject. The ID of a schema is its position."""
    schemas: dict[str, Any] = {}

    def register(_: SchemaRegistry, subject: str, text: str) -> int:
        schemas[subject] = fastavro.parse_schema(json.loads(text))
        return list(schemas).index(subject)

    monkeypatch.setattr(SchemaRegistry, "register", register)
    monkeypatch.setattr(SchemaRegistry, "avro_schema", lambda _, index: [*schemas.values()][index])
    return schemas


@pytest.mark.slow
@pytest.mark.parametrize("prefix", ["", "schema-registry."])
def test_debezium_avro_round_trips(subjects: dict[str, Any], prefix: str) -> None:
    form = message_format(FormatDescriptor("debezium-avro-confluent"))
    options = {f"{prefix}url": "http://127.0.0.1:1", f"{prefix}subject": "changes"}
    writing = form.create_serializer(options, FIELDS, row_type(FIELDS), "t-value")
    reading = form.create_deserializer(options, FIELDS)
    writing.open()
    reading.open()
    for kind, expected in zip(RowKind, ("+I", "-D", "+I", "-D"), strict=True):
        [row] = reading.deserialize(writing.serialize(Row.of_kind(kind, 1, "b")))
        assert (row.get_row_kind().short_string, *row) == (expected, 1, "b")
    assert [field["name"] for field in subjects["changes"]["fields"]] == ["before", "after", "op"]
    assert reading.deserialize(b"") == []


def test_confluent_avro_sink_requires_subject() -> None:
    form = message_format(FormatDescriptor("avro-confluent"))
    with pytest.raises(SqlError, match="requires the format option 'subject'"):
        form.create_serializer({"url": "http://127.0.0.1:1"}, FIELDS, row_type(FIELDS), "")
