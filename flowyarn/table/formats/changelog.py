"""Formats of messages that tell what was done to a table of a database.

Debezium, Canal, Maxwell and Oracle GoldenGate watch databases. Canal's messages may have several
changes, those of the others have one. Only insertions and deletions are written: an update is one
of each, as in Flink.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import RowTypeInfo, Types
from flowyarn.common.types import Row, RowKind
from flowyarn.formats.json.format import (
    JsonRowDeserializationSchema,
    JsonRowSerializationSchema,
)
from flowyarn.records.data_types import RowField
from flowyarn.table.formats.base import is_true, row_type
from flowyarn.table.formats.text import TextFormat

#: Options of Canal's format that filter by database and table.
_INCLUDED: Final = ("database", "table")
_KINDS: Final = list(RowKind)


@dataclass(frozen=True)
class _Form:
    """What a format calls things.

    Attributes:
        kind: the field that says what was done.
        inserted, updated, deleted: its words; the first one is written.
        left_out: words of changes that are none of rows.
        has_both: messages have rows `before` and `after`; else `data`, and in `old` what changed.
        in_list: `data` is a list when it is written.
    """

    kind: str
    inserted: tuple[str, ...]
    updated: str
    deleted: str
    left_out: tuple[str, ...] = ()
    has_both: bool = True
    in_list: bool = False


class _ChangeFormat(TextFormat):
    """A format of messages that tell changes."""

    options: Collection[str] = ("ignore-parse-errors", "timestamp-format.standard")
    tells_changes = True
    _form: _Form

    def reading(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        """What makes Rows, with their kinds, of messages."""
        ignores_errors = is_true(options, "ignore-parse-errors")
        return _Reading(self._form, row_type(fields), options, ignores_errors)

    def writing(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        """What makes messages of Rows, by their kinds."""
        return _Writing(self._form, row)


class Debezium(_ChangeFormat):
    """Of Debezium."""

    options = (*_ChangeFormat.options, "schema-include")
    _form = _Form("op", ("c", "r"), "u", "d")


class Canal(_ChangeFormat):
    """Of Alibaba's Canal."""

    options = (*_ChangeFormat.options, *[f"{one}.include" for one in _INCLUDED])
    _form = _Form("type", ("INSERT",), "UPDATE", "DELETE", ("CREATE",), False, True)


class Maxwell(_ChangeFormat):
    """Of Maxwell."""

    _form = _Form("type", ("insert",), "update", "delete", has_both=False)


class GoldenGate(_ChangeFormat):
    """Of Oracle GoldenGate."""

    _form = _Form("op_type", ("I",), "U", "D")


class _Reading(JsonRowDeserializationSchema):
    """Reads messages as lists of changes, each a kind and a row, and makes Rows of these."""

    gives_lists = True

    def __init__(
        self, form: _Form, row: RowTypeInfo, options: Mapping[str, str], ignores_errors: bool
    ) -> None:
        change = Types.ROW_NAMED(["kind", "row"], [Types.INT(), row])
        changes = Types.ROW_NAMED(["changes"], [Types.OBJECT_ARRAY(change)])
        super().__init__(changes, False, ignores_errors)
        self._form = form
        self._row = row
        self._included = {
            one: options[f"{one}.include"] for one in _INCLUDED if f"{one}.include" in options
        }

    def open(self) -> None:
        super().open()
        parse = self._parse
        self._parse = lambda message: {"changes": list(self._changes(parse(message)))}

    def deserialize(self, message: bytes) -> list[Row] | None:  # type: ignore[override]
        record = super().deserialize(message)
        if record is None:
            return None
        rows = []
        for row_kind, values in record[0]:
            row = Row.of_kind(_KINDS[row_kind], *values)
            row.set_field_names(self._row.get_field_names())
            rows.append(row)
        return rows

    def deserialize_columns(self, messages: list[bytes]) -> None:
        """None: messages are no rows."""

    def get_produced_type(self) -> RowTypeInfo:
        return self._row

    def _changes(self, message: dict[str, Any]) -> Iterator[dict[str, Any]]:
        form = self._form
        # Debezium messages may carry their schema, and have the change in `payload` then.
        if isinstance(message.get("payload"), dict):
            message = message["payload"]
        for field, pattern in self._included.items():
            if not re.fullmatch(pattern, message.get(field) or ""):
                return
        what = message.get(form.kind)
        if what in form.left_out:
            return
        if what in form.inserted:
            kinds: tuple[RowKind, ...] = (RowKind.INSERT,)
        elif what == form.updated:
            kinds = RowKind.UPDATE_BEFORE, RowKind.UPDATE_AFTER
        elif what == form.deleted:
            kinds = (RowKind.DELETE,)
        else:
            raise ValueError(f"{form.kind} is {what!r}, and says nothing of a row")
        for before, after in self._rows(message):
            for row_kind in kinds:
                is_old = row_kind in (RowKind.UPDATE_BEFORE, RowKind.DELETE)
                row = before if is_old else after
                if row is None:
                    raise ValueError(
                        f"a change {what!r} has no row; PostgreSQL needs REPLICA IDENTITY FULL to "
                        "tell rows before a change"
                    )
                yield {"kind": row_kind.value, "row": row}

    def _rows(self, message: Mapping[str, Any]) -> Iterator[tuple[Any, Any]]:
        """Rows before and after."""
        if self._form.has_both:
            yield message.get("before"), message.get("after")
            return
        data, old = message.get("data"), message.get("old")
        if not isinstance(data, list):
            data, old = [data], [old]
        for after, changed in zip(data, old or [None] * len(data), strict=True):
            # `old` has only the columns that have changed.
            yield {**after, **(changed or {})}, after


class _Writing(SerializationSchema):
    def __init__(self, form: _Form, row: RowTypeInfo) -> None:
        self._form = form
        fields: list[tuple[str, Any]] = [("before", row), ("after", row)]
        if not form.has_both:
            fields = [("data", Types.OBJECT_ARRAY(row) if form.in_list else row)]
        fields.append((form.kind, Types.STRING()))
        type_info = Types.ROW_NAMED([name for name, _ in fields], [one for _, one in fields])
        self._schema = JsonRowSerializationSchema(type_info)

    def open(self) -> None:
        self._schema.open()

    def serialize(self, element: Row) -> bytes:
        form = self._form
        is_gone = element.get_row_kind() in (RowKind.UPDATE_BEFORE, RowKind.DELETE)
        what = form.deleted if is_gone else form.inserted[0]
        if form.has_both:
            rows: Sequence[Any] = (element, None) if is_gone else (None, element)
        else:
            rows = ([element] if form.in_list else element,)
        return self._schema.serialize(Row(*rows, what))
