"""Tests for reading and writing change data capture (CDC) formats."""

from __future__ import annotations

import json
import pickle
from typing import Any

import pytest

from flowyarn.common.types import Row, RowKind
from flowyarn.errors import InputError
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
    reading = message_format(FormatDescriptor(name)).reading(options, FIELDS)
    schema = pickle.loads(pickle.dumps(reading))
    schema.open()
    rows = schema.deserialize(json.dumps(message).encode())
    return [(row.get_row_kind().short_string, *row) for row in rows or ()]


@pytest.mark.parametrize(
    ("name", "message", "expected"),
    [
        ("debezium-json", {"before": None, "after": NEW, "op": "r"}, [("+I", 1, "b")]),
        ("debezium-json", {"before": OLD, "after": NEW, "op": "u"}, UPDATE),
        ("debezium-json", {"payload": {"before": NEW, "after": None, "op": "d"}}, [("-D", 1, "b")]),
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
    schema = message_format(FormatDescriptor(name)).writing({}, FIELDS, row_type(FIELDS), "")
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
