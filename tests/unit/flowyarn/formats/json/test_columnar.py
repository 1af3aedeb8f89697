"""The compiled JSON parser, compared with the row path."""

from __future__ import annotations

import pickle
import random
from collections.abc import Callable
from typing import Any

import pytest

from flowyarn.common.typeinfo import TypeInformation, Types
from flowyarn.formats.json import columnar
from flowyarn.formats.json.format import JsonRowDeserializationSchema
from flowyarn.formats.message_files import MessageLineFormat
from flowyarn.native.compiled import extension
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.formats.changelog import Debezium
from tests.fuzz.json_formats import check_changelog, check_rows, compare_with_rows

pytestmark = pytest.mark.skipif(
    not extension("json_columns"), reason="needs the compiled JSON parser"
)


def schema_of(field_type: TypeInformation) -> JsonRowDeserializationSchema:
    return JsonRowDeserializationSchema(Types.ROW_NAMED(["a"], [field_type]), False, False)


@pytest.mark.parametrize("check", [check_rows, check_changelog])
def test_columns_match_rows_for_random_messages(check: Callable[[random.Random], None]) -> None:
    for seed in range(100):
        check(random.Random(seed))


def test_unusual_message_takes_row_path_alone() -> None:
    messages = [b'{"a":[1]}', b'{"a":[2," 3"]}', b"", '{"a":[4]}'.encode("utf-16"), b'{"a":[5]}']
    schema = schema_of(Types.LIST(Types.INT()))
    assert compare_with_rows(schema, messages) == [1, 2, 3]
    columns: Any = schema.deserialize_columns(messages)
    assert columns.to_pydict() == {"a": [[1], [2, 3], [4], [5]], "$message": [0, 1, 3, 4]}


def test_invalid_message_results_in_no_columns() -> None:
    assert schema_of(Types.INT()).deserialize_columns([b'{"a":1}', b'{"a":"x"}']) is None


@pytest.mark.parametrize(
    ("field_type", "value"),
    [
        (Types.SQL_TIME(), b'"09:30:00+01:00"'),
        (Types.MAP(Types.STRING(), Types.LIST(Types.SQL_TIME())), b'{"k":["09:30:00Z"]}'),
    ],
    ids=["field", "nested"],
)
def test_time_with_offset_results_in_no_columns(field_type: TypeInformation, value: bytes) -> None:
    schema, message = schema_of(field_type), b'{"a":%b}' % value
    assert "tzinfo" in repr(schema.deserialize(message))
    assert schema.deserialize_columns([b"{}", message]) is None


def test_deep_nesting_is_declined() -> None:
    messages = [b'{"a":' + b"[" * depth + b"]" * depth + b"}" for depth in (63, 64)]
    messages.append(b'{"a":' + b"[" * 1_000_000)
    assert compare_with_rows(schema_of(Types.STRING()), messages) == [1, 2]


@pytest.mark.parametrize(
    ("field_type", "value"),
    [(Types.STRING(), b'"abc"'), (Types.LIST(Types.INT()), b"[1,2,3]")],
    ids=["bytes", "elements"],
)
def test_message_beyond_offset_limit_is_declined(
    field_type: TypeInformation, value: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(columnar, "OFFSET_MAX", 8)
    messages = [b'{"a":%b}' % value] * 3 + [b"{}"]
    assert compare_with_rows(schema_of(field_type), messages) == [2]


def test_rows_are_read_without_extension(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(columnar, "extension", lambda name: None)
    assert schema_of(Types.INT()).deserialize_columns([b'{"a":1}']) is None


def test_changelog_file_is_read_as_columns_by_a_copy_of_a_used_schema() -> None:
    schema: Any = Debezium().create_deserializer({}, [RowField("id", DataTypes.INT())])
    schema.deserialize_columns([])
    lines = MessageLineFormat(pickle.loads(pickle.dumps(schema)), schema.get_produced_type())
    batch = lines.batch(b'{"op":"u","before":{"id":1},"after":{"id":2}}\r\n\r\n', "file", 0)
    assert batch is not None
    assert not batch.has_rows
    rows = [(row.get_row_kind().short_string, *row) for row in batch.rows()]
    assert rows == [("-U", 1), ("+U", 2)]
