"""Fuzz targets that compare the compiled JSON parser with the row path."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, Final
from unittest import mock

import pyarrow as pa

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation, Types
from flowyarn.errors import InputError
from flowyarn.formats.json import columnar
from flowyarn.formats.json.format import JsonRowDeserializationSchema
from flowyarn.records.arrow import MESSAGE_INDEX, ROW_KIND, changelog_from_rows
from flowyarn.records.data_types import RowField
from flowyarn.records.sql_types import row_type, type_info
from flowyarn.table.formats.changelog import Canal, Changelog, Debezium, GoldenGate, Maxwell
from tests.fuzz.json_documents import FRAGMENTS, STREAM_TYPES, Documents, random_fields
from tests.fuzz.mutation import mutated

_ODDITIES: Final = (0, 0.02, 0.1, 0.4)
_MUTANTS: Final = 100
_STRINGS: Final = Types.LIST(Types.STRING())


def check_rows(rng: random.Random) -> None:
    """Check the `json` format and `JsonRowDeserializationSchema` on one random type."""
    fields = random_fields(rng)
    types = [
        rng.choice(STREAM_TYPES) if rng.random() < 0.2 else type_info(field.data_type)
        for field in fields
    ]
    record_type = Types.ROW_NAMED([field.name for field in fields], types)
    requires_fields, ignores_errors = rng.choice([(False, False), (True, False), (False, True)])
    standard = rng.choice(["SQL", "ISO-8601", None])
    schema = JsonRowDeserializationSchema(record_type, requires_fields, ignores_errors, standard)
    documents = Documents(rng, standard, rng.choice(_ODDITIES))
    documents.omits_fields = not requires_fields or documents.is_odd()
    _check(schema, documents, lambda: documents.row(record_type))


def check_changelog(rng: random.Random) -> None:
    """Check one of the changelog formats on one random table."""
    form = rng.choice([Debezium, Debezium, Canal, Canal, Maxwell, GoldenGate, Changelog])()
    standard = rng.choice(["SQL", "ISO-8601"])
    options = {
        "timestamp-format.standard": standard,
        "ignore-parse-errors": rng.choice(["true", "false"]),
    }
    if has_schema := isinstance(form, Debezium) and rng.random() < 0.5:
        options["schema-include"] = "true"
    if isinstance(form, Canal):
        keys = rng.sample(["database.include", "table.include"], rng.randint(0, 2))
        options |= dict.fromkeys(keys, "shop.*")
    fields = random_fields(rng, 2)
    metadata = [RowField(*pair) for pair in form.metadata_types.items() if rng.random() < 0.3]
    schema = form.create_deserializer_with_metadata(options, fields, metadata)
    documents = Documents(rng, standard, rng.choice(_ODDITIES))

    def message() -> str:
        members = _change(documents, form._layout, row_type(fields))
        members += _metadata(documents) if metadata or isinstance(form, Canal) else []
        members = [
            (key, documents.anything() if documents.is_odd() and rng.random() < 0.3 else text)
            for key, text in members
            for _ in range(rng.choice([0, 1, 1, 2]) if documents.is_odd() else 1)
        ]
        event = documents.object(members)
        if has_schema == documents.is_odd():
            return event
        return documents.object([("schema", documents.anything()), ("payload", event)])

    _check(schema, documents, message)


def _change(documents: Documents, layout: Any, table: RowTypeInfo) -> list[tuple[str, str]]:
    rng, keys = documents.rng, layout.row_keys()
    operation = rng.choice(
        [name for name, kinds in layout.operations.items() if kinds or documents.oddity]
    )
    count = rng.randint(1, 3)

    def rows() -> str:
        if not keys.has_arrays:
            return documents.row(table)
        size = rng.randint(0, 3) if documents.is_odd() else count
        element = documents.value if documents.is_odd() else documents.row
        return documents.array([element(table) for _ in range(size)])

    kinds = [kind.short_string for kind in layout.operations[operation]]
    is_old_only = kinds == ["-D"] and not keys.old_is_partial
    new = "null" if is_old_only != documents.is_odd() else rows()
    old = rows() if (is_old_only or len(kinds) == 2) != documents.is_odd() else "null"
    return [(layout.operation_field, f'"{operation}"'), (keys.new, new), (keys.old or "old", old)]


def _metadata(documents: Documents) -> list[tuple[str, str]]:
    rng, value = documents.rng, documents.value

    def epoch() -> str:
        return value(Types.LONG()) if documents.is_odd() else str(rng.randrange(-(10**9), 10**11))

    def timestamp(separator: str) -> str:
        if documents.is_odd():
            standard = rng.choice(["SQL", "ISO-8601"])
            return Documents(rng, standard, documents.oddity).value(Types.SQL_TIMESTAMP())
        return f'"2026-03-01{separator}09:30:00.{rng.randrange(10**6):06}"'

    source = [(name, value(Types.STRING())) for name in ("db", "schema", "table")]
    return [
        ("source", documents.object([*source, ("ts_ms", epoch())])),
        *[(key, epoch()) for key in ("ts_ms", "ts", "es")],
        *[(key, rng.choice(['"shop"', '"shop_ä"', '"other"'])) for key in ("database", "table")],
        *[(key, value(_STRINGS)) for key in ("pkNames", "primary_key_columns", "primary_keys")],
        ("sqlType", value(Types.MAP(Types.STRING(), Types.INT()))),
        ("op_ts", timestamp(" ")),
        ("current_ts", timestamp("T")),
    ]


def _check(schema: Any, documents: Documents, generate: Callable[[], str]) -> None:
    rng = documents.rng
    messages = [generate().encode() for _ in range(rng.choice([1, 3, 10, 20]))]
    offset_max = columnar.OFFSET_MAX
    if documents.oddity:
        messages = [mutated(rng, m, FRAGMENTS) if rng.random() < 0.3 else m for m in messages]
        offset_max = rng.randint(0, 60) if rng.random() < 0.1 else offset_max
    with mock.patch.object(columnar, "OFFSET_MAX", offset_max):
        schema.deserialize_columns([])
    try:
        declined = compare_with_rows(schema, messages)
        assert documents.oddity or not declined, f"declined {messages[declined[0]]!r}"
        # Without the comparison, many more messages can be checked for memory errors.
        messages = [mutated(rng, m, FRAGMENTS) for m in rng.choices(messages, k=_MUTANTS)]
        schema._column_parser.parse(messages)[0].validate(full=True)
    except Exception as error:
        options = {key: value for key, value in vars(schema).items() if not callable(value)}
        error.add_note(f"schema: {options}\nmessages: {messages}")
        raise


def compare_with_rows(schema: Any, messages: list[bytes]) -> list[int]:
    """Assert that columns and rows agree, and return the indexes of the declined messages."""
    record_type = schema.get_produced_type()
    results = [_rows(schema, message) for message in messages]
    merged = schema.deserialize_columns(messages)
    columns, declined = schema._column_parser.parse(messages)
    accepted = [index for index in range(len(messages)) if index not in declined]
    for index in accepted:
        assert results[index] is not None, f"accepted the invalid message {messages[index]!r}"
    _assert_equal(columns, accepted, results, record_type)
    if merged is not None:
        assert None not in results, "an invalid message was not reported"
        _assert_equal(merged, list(range(len(messages))), results, record_type)
    return list(declined)


def _rows(schema: DeserializationSchema, message: bytes) -> Any:
    """Return the rows of a message, or None if it is invalid."""
    try:
        result = schema.deserialize(message)
    except InputError:
        return None
    return [] if result is None else result if schema.returns_lists else [result]


def _assert_equal(
    columns: pa.RecordBatch, indexes: list[int], results: list[Any], record_type: TypeInformation
) -> None:
    columns.validate(full=True)
    expected = changelog_from_rows([row for i in indexes for row in results[i]], record_type)
    count = expected.num_columns - 1
    for actual_column, column in zip(columns.columns, expected.columns[:count], strict=False):
        assert actual_column.type == column.type
        for actual, value in zip(actual_column.to_pylist(), column.to_pylist(), strict=True):
            # Unlike equality, the representation distinguishes zeros and identifies NaN.
            assert repr(actual) == repr(value), f"columns have {actual!r}, rows have {value!r}"
    trailing = dict(zip(columns.schema.names[count:], columns.columns[count:], strict=True))
    kinds = trailing.get(ROW_KIND.name, pa.array([0] * len(columns)))
    assert kinds.to_pylist() == expected.column(count).to_pylist()
    message_indexes = trailing.get(MESSAGE_INDEX.name, pa.array(indexes))
    assert message_indexes.to_pylist() == [index for index in indexes for _ in results[index]]
