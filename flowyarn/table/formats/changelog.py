"""Change data capture (CDC) formats: Debezium, Canal, Maxwell, and Oracle GoldenGate.

A Canal message can contain several changes. A message in the other formats contains exactly one. As
in Flink, only inserts and deletes are written, so an update becomes a delete and an insert.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import RowTypeInfo, Types
from flowyarn.common.types import Row, RowKind
from flowyarn.formats.json.format import (
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.records.data_types import RowField
from flowyarn.table.connector_options import DeclaredOption, option_value
from flowyarn.table.formats.base import row_type
from flowyarn.table.formats.change_metadata import (
    CANAL_METADATA,
    DEBEZIUM_METADATA,
    MAXWELL_METADATA,
    OGG_METADATA,
    MetadataField,
)
from flowyarn.table.formats.options import (
    DATABASE_INCLUDE,
    IGNORE_PARSE_ERRORS,
    SCHEMA_INCLUDE,
    TABLE_INCLUDE,
    TIMESTAMP_STANDARD,
)
from flowyarn.table.formats.text import TextFormat

#: Field of a Canal message -> the option that filters by it.
_INCLUDED: Final = {"database": DATABASE_INCLUDE, "table": TABLE_INCLUDE}
_KINDS: Final = list(RowKind)


@dataclass(frozen=True)
class _MessageLayout:
    """The message layout and operation names of a CDC format.

    Attributes:
        kind: The name of the field that holds the operation.
        inserted: The operation names for an insert. The first name is used for writing.
        updated: The operation name for an update.
        deleted: The operation name for a delete.
        ignored: Operations that do not change rows and are skipped.
        has_before_after: Whether messages have `before` and `after` rows. Otherwise, `data` holds
            the row and `old` holds the previous values of the changed columns.
        in_list: Whether `data` is written as a list.
    """

    kind: str
    inserted: tuple[str, ...]
    updated: str
    deleted: str
    ignored: tuple[str, ...] = ()
    has_before_after: bool = True
    in_list: bool = False


class _ChangeFormat(TextFormat):
    """Base class for CDC message formats."""

    options: Collection[DeclaredOption] = (IGNORE_PARSE_ERRORS, TIMESTAMP_STANDARD)
    is_changelog = True
    _form: _MessageLayout
    _metadata: Mapping[str, MetadataField]

    def __init__(self) -> None:
        self.metadata_types = {key: field.data_type for key, field in self._metadata.items()}

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        return self.reading_with_metadata(options, fields, ())

    def reading_with_metadata(
        self, options: Mapping[str, str], fields: Sequence[RowField], metadata: Sequence[RowField]
    ) -> DeserializationSchema:
        ignores_errors = option_value(options, IGNORE_PARSE_ERRORS)
        metadata_fields = [
            replace(self._metadata[field.name], data_type=field.data_type) for field in metadata
        ]
        return _ChangelogDeserializer(
            self._form, row_type(fields), options, ignores_errors, metadata_fields
        )

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        return _ChangelogSerializer(self._form, row)


class Debezium(_ChangeFormat):
    """The `debezium-json` format for Debezium."""

    options = (*_ChangeFormat.options, SCHEMA_INCLUDE)
    _form = _MessageLayout("op", ("c", "r"), "u", "d")
    _metadata = DEBEZIUM_METADATA


class Canal(_ChangeFormat):
    """The `canal-json` format for Alibaba Canal."""

    options = (*_ChangeFormat.options, *_INCLUDED.values())
    _form = _MessageLayout("type", ("INSERT",), "UPDATE", "DELETE", ("CREATE",), False, True)
    _metadata = CANAL_METADATA


class Maxwell(_ChangeFormat):
    """The `maxwell-json` format for Maxwell."""

    _form = _MessageLayout("type", ("insert",), "update", "delete", has_before_after=False)
    _metadata = MAXWELL_METADATA


class GoldenGate(_ChangeFormat):
    """The `ogg-json` format for Oracle GoldenGate."""

    _form = _MessageLayout("op_type", ("I",), "U", "D")
    _metadata = OGG_METADATA


class _ChangelogDeserializer(JsonRowDeserializationSchema):
    """A schema that deserializes each CDC message into a list of rows with row kinds."""

    returns_lists = True

    def __init__(
        self,
        form: _MessageLayout,
        row: RowTypeInfo,
        options: Mapping[str, str],
        ignores_errors: bool,
        metadata: Sequence[MetadataField],
    ) -> None:
        self._metadata = {f"$metadata{index}": field for index, field in enumerate(metadata)}
        metadata_types = [field.data_type.to_type_info() for field in metadata]
        json_types = [
            Types.LONG() if field.to_micros else type_info
            for field, type_info in zip(metadata, metadata_types, strict=True)
        ]
        change = Types.ROW_NAMED(["kind", "row"], [Types.INT(), row])
        changes = Types.ROW_NAMED(
            ["changes", *self._metadata], [Types.OBJECT_ARRAY(change), *json_types]
        )
        super().__init__(changes, False, ignores_errors, option_value(options, TIMESTAMP_STANDARD))
        self._form = form
        self._row = Types.ROW_NAMED(
            [*row.get_field_names(), *self._metadata], [*row.get_field_types(), *metadata_types]
        )
        self._included = {
            field: pattern
            for field, option in _INCLUDED.items()
            if (pattern := option_value(options, option)) is not None
        }

    def open(self) -> None:
        super().open()
        parse = self._parse
        self._parse = lambda message: self._envelope(parse(message))

    def deserialize(self, message: bytes) -> list[Row] | None:  # type: ignore[override]
        record = super().deserialize(message)
        if record is None:
            return None
        metadata = self._metadata_values(record) if self._metadata else ()
        rows = []
        for row_kind, values in record[0]:
            row = Row.of_kind(_KINDS[row_kind], *values, *metadata)
            row.set_field_names(self._row.get_field_names())
            rows.append(row)
        return rows

    def deserialize_columns(self, messages: list[bytes]) -> None:
        """Return None, because CDC messages do not map one-to-one to rows."""

    def get_produced_type(self) -> RowTypeInfo:
        return self._row

    def _envelope(self, message: dict[str, Any]) -> dict[str, Any]:
        """Return the changes and the metadata of a message as one JSON object."""
        envelope = {"changes": list(self._changes(message))}
        for name, field in self._metadata.items():
            try:
                envelope[name] = field.read(message)
            except (ValueError, TypeError):
                if not self._ignore_parse_errors:
                    raise
        return envelope

    def _metadata_values(self, record: Row) -> list[Any]:
        values = list(record)[1:]
        for index, field in enumerate(self._metadata.values()):
            if field.to_micros and values[index] is not None:
                seconds, micros = divmod(values[index], 1_000_000)
                values[index] = Instant(seconds, micros * 1_000)
        return values

    def _changes(self, message: dict[str, Any]) -> Iterator[dict[str, Any]]:
        form = self._form
        # If a Debezium message includes its schema, the change is nested in `payload`.
        if isinstance(message.get("payload"), dict):
            message = message["payload"]
        for field, pattern in self._included.items():
            if not re.fullmatch(pattern, message.get(field) or ""):
                return
        operation = message.get(form.kind)
        if operation in form.ignored:
            return
        if operation in form.inserted:
            kinds: tuple[RowKind, ...] = (RowKind.INSERT,)
        elif operation == form.updated:
            kinds = RowKind.UPDATE_BEFORE, RowKind.UPDATE_AFTER
        elif operation == form.deleted:
            kinds = (RowKind.DELETE,)
        else:
            raise ValueError(f"unknown operation in field {form.kind}: {operation!r}")
        for before, after in self._rows(message):
            for row_kind in kinds:
                is_old = row_kind in (RowKind.UPDATE_BEFORE, RowKind.DELETE)
                row = before if is_old else after
                if not isinstance(row, dict):
                    raise ValueError(
                        f"change event {operation!r} is missing its row; PostgreSQL requires "
                        "REPLICA "
                        "IDENTITY FULL to include the previous row"
                    )
                yield {"kind": row_kind.value, "row": row}

    def _rows(self, message: Mapping[str, Any]) -> Iterator[tuple[Any, Any]]:
        """Yield the before and after images of each row in a message."""
        if self._form.has_before_after:
            yield message.get("before"), message.get("after")
            return
        data, old = message.get("data"), message.get("old")
        if not isinstance(data, list):
            data, old = [data], [old]
        for after, changed in zip(data, old or [None] * len(data), strict=True):
            # `old` contains only the changed columns.
            yield {**after, **(changed or {})}, after


class _ChangelogSerializer(SerializationSchema):
    def __init__(self, form: _MessageLayout, row: RowTypeInfo) -> None:
        self._form = form
        fields: list[tuple[str, Any]] = [("before", row), ("after", row)]
        if not form.has_before_after:
            fields = [("data", Types.OBJECT_ARRAY(row) if form.in_list else row)]
        fields.append((form.kind, Types.STRING()))
        type_info = Types.ROW_NAMED(
            [name for name, _ in fields], [field_type for _, field_type in fields]
        )
        self._schema = JsonRowSerializationSchema(type_info)

    def open(self) -> None:
        self._schema.open()

    def serialize(self, element: Row) -> bytes:
        form = self._form
        is_retraction = element.get_row_kind() in (RowKind.UPDATE_BEFORE, RowKind.DELETE)
        operation = form.deleted if is_retraction else form.inserted[0]
        if form.has_before_after:
            rows: Sequence[Any] = (element, None) if is_retraction else (None, element)
        else:
            rows = ([element] if form.in_list else element,)
        return self._schema.serialize(Row(*rows, operation))
