"""Parsing of JSON messages into Arrow columns by the compiled extension `json_columns`.

This module describes a row type to the extension, as `decoder` does for the row path. The extension
declines every unusual message, which then takes the row path alone.
"""

from __future__ import annotations

import datetime
import enum
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Final

from flowyarn.common.serialization import DeserializationSchema
from flowyarn.common.typeinfo import (
    BasicType,
    BasicTypeInfo,
    DateTypeInfo,
    DecimalTypeInfo,
    LocalTimeTypeInfo,
    MapTypeInfo,
    RowTypeInfo,
    TimeIntervalTypeInfo,
    TimestampTypeInfo,
    TimeTypeInfo,
    TypeInformation,
    element_type,
    is_instant,
)
from flowyarn.common.types import RowKind
from flowyarn.formats.json.decoder import Converters
from flowyarn.native.compiled import extension
from flowyarn.records.conversion import is_bytes

if TYPE_CHECKING:
    import pyarrow as pa

#: Offsets have 32 bits. A message is declined if a column would get more bytes or elements.
OFFSET_MAX: Final = 2**31 - 2


class Notation(enum.IntFlag):
    """The accepted variants of a time or timestamp. The extension has the same values."""

    SPACE = 1
    LETTER_T = 2
    #: `T` is accepted only with six fractional digits.
    LETTER_T_WITH_MICROS = 4
    NO_SECONDS = 8
    NO_ZONE = 16
    LETTER_Z = 32
    OFFSET = 64
    #: The fraction of a second is dropped.
    WHOLE_SECONDS = 128


@dataclass(frozen=True)
class Node:
    """The description of an Arrow array and of the JSON values that it is read from.

    Attributes:
        kind: One of the extension's `KINDS`.
        width: The bytes per value or offset. A boolean has one byte until the batch is complete.
        field_count: The number of a row's leading children that are members of its JSON object.
        scale: The scale of a decimal, or the microseconds per unit of an `epoch`.
        maximum: The largest value of an integer.
        name: The key of a field.
        member: For metadata, the key of the value in the object `name`, or None for `name` itself.
        in_payload: For metadata, whether `name` is a key of the payload instead of the message.
    """

    kind: str
    width: int = 0
    children: tuple[Node, ...] = ()
    field_count: int = 0
    precision: int = 0
    scale: int = 0
    maximum: int = 0
    notation: int = 0
    name: str | None = None
    member: str | None = None
    in_payload: bool = True


@dataclass(frozen=True)
class RowKeys:
    """The location of the rows in a change event.

    Attributes:
        new: The key of the new row.
        old: The key of the previous row, if the format has one.
        old_is_partial: Whether `old` has only the changed columns, and a deleted row is in `new`.
        has_arrays: Whether `new` and `old` are arrays with one element per changed row.
    """

    new: str
    old: str | None
    old_is_partial: bool
    has_arrays: bool


@dataclass(frozen=True)
class Envelope:
    """The layout of a change event, whose values are read like those of `TreeConverters`.

    Attributes:
        operation: The key of the operation.
        operations: The row kinds that each operation emits.
        payload: The key of the event in the message, or None if the message is the event.
        filters: The pattern that each of these fields must match, or the message is skipped.
        metadata: The columns that follow those of the row.
        has_decimals: See `TreeParser`.
    """

    operation: str
    operations: Mapping[str, tuple[RowKind, ...]]
    rows: RowKeys
    payload: str | None
    filters: Mapping[str, re.Pattern[str]]
    metadata: Sequence[Node]
    has_decimals: bool


class _UnsupportedTypeError(Exception):
    """Only the row path can read a type."""


class ColumnParser:
    """The implementation of `deserialize_columns` for a schema that reads JSON.

    Args:
        row_type: The type of the records, which ends with the metadata of `envelope`.
        options: The options of the row path.
        envelope: The layout of the change events, or None if each message is a row.
    """

    def __init__(
        self,
        row_type: RowTypeInfo,
        options: Converters,
        envelope: Envelope | None = None,
    ) -> None:
        from flowyarn.records.arrow import MESSAGE_INDEX, ROW_KIND, arrow_schema

        self._parser = None
        if (native := extension("json_columns")) is None:
            return
        trailing = () if envelope is None else (*envelope.metadata, _integer(1), _integer(4))
        count = len(row_type.get_field_names()) - (len(envelope.metadata) if envelope else 0)
        try:
            plan = _row(row_type, options.timestamp_standard, count)
        except _UnsupportedTypeError:
            return
        plan = replace(plan, children=plan.children + trailing)
        self._schema = arrow_schema(row_type)
        if envelope is not None:
            self._schema = self._schema.append(ROW_KIND).append(MESSAGE_INDEX)
        self._parser = native.Parser(plan, options, envelope, OFFSET_MAX)

    def parse(self, messages: Sequence[bytes]) -> tuple[pa.RecordBatch, list[int]] | None:
        """Return the records of the accepted messages, and the indexes of the declined messages.

        The result is None if the extension is missing or does not support the type.
        """
        return None if self._parser is None else self._parser.parse(messages, self._import)

    def deserialize(
        self, schema: DeserializationSchema, messages: Sequence[bytes]
    ) -> pa.RecordBatch | None:
        """Return the records of all messages, of which `schema` reads those that are declined."""
        if (result := self.parse(messages)) is None:
            return None
        columns, declined = result
        if not declined:
            return columns
        from flowyarn.formats.columnar_fallback import with_declined_messages

        return with_declined_messages(schema, messages, columns, declined)

    def _import(self, address: int) -> pa.RecordBatch:
        import pyarrow as pa

        # Unlike the capsule protocol, this method does not convert the schema for every batch.
        return pa.RecordBatch._import_from_c(address, self._schema)


def _integer(width: int) -> Node:
    return Node("integer", width, maximum=2 ** (8 * width - 1) - 1)


_BASIC: Final = {
    BasicType.STRING: Node("string", 4),
    BasicType.CHAR: Node("string", 4),
    BasicType.BOOLEAN: Node("boolean", 1),
    BasicType.BYTE: _integer(1),
    BasicType.SHORT: _integer(2),
    BasicType.INT: _integer(4),
    BasicType.LONG: _integer(8),
    BasicType.FLOAT: Node("floating", 4),
    BasicType.DOUBLE: Node("floating", 8),
    BasicType.BIG_INT: Node("big_integer", 4),
    BasicType.BIG_DEC: Node("big_decimal", 4),
}
_INTERVAL_MAX_MS: Final = datetime.timedelta.max.days * 86_400_000 - 1


def node_of(type_info: TypeInformation, standard: str | None) -> Node:
    """Return the description of a type. See `Converters` for `standard`."""
    if is_bytes(type_info):
        return Node("binary", 4)
    if isinstance(type_info, RowTypeInfo):
        return _row(type_info, standard, len(type_info.get_field_names()))
    if (element := element_type(type_info)) is not None:
        return Node("array", 4, (node_of(element, standard),))
    if isinstance(type_info, MapTypeInfo):
        key = node_of(type_info._key_type_info, standard)
        if key.children or key.kind == "big_decimal":  # the extension compares keys by their bytes
            raise _UnsupportedTypeError
        entry = Node("row", children=(key, node_of(type_info._value_type_info, standard)))
        return Node("map", 4, (entry,))
    if isinstance(type_info, DecimalTypeInfo):
        return Node("decimal", 16, precision=type_info._precision, scale=type_info._scale)
    if isinstance(type_info, BasicTypeInfo) and type_info._basic_type in _BASIC:
        return _BASIC[type_info._basic_type]
    if isinstance(type_info, TimeIntervalTypeInfo):
        return Node("integer", 8, maximum=_INTERVAL_MAX_MS)
    return _temporal(type_info, standard)


def _row(type_info: RowTypeInfo, standard: str | None, count: int) -> Node:
    """Return the description of the first `count` fields of a row type."""
    names = type_info.get_field_names()[:count]
    if not 0 < len(set(names)) == count:
        raise _UnsupportedTypeError
    fields = zip(names, type_info.get_field_types(), strict=False)
    children = tuple(replace(node_of(field, standard), name=name) for name, field in fields)
    return Node("row", children=children, field_count=count)


def _temporal(type_info: TypeInformation, standard: str | None) -> Node:
    local = type_info._time_type.name if isinstance(type_info, LocalTimeTypeInfo) else None
    if local:
        standard = None
    if isinstance(type_info, DateTypeInfo) or local == "LOCAL_DATE":
        return Node("date", 4)
    if isinstance(type_info, TimeTypeInfo) or local == "LOCAL_TIME":
        seconds = Notation.WHOLE_SECONDS if standard else Notation.NO_SECONDS
        return Node("time", 8, notation=Notation.NO_ZONE | seconds)
    if standard is None:
        notation = Notation.SPACE | Notation.LETTER_T | Notation.NO_SECONDS
        notation |= Notation.NO_ZONE | Notation.LETTER_Z | Notation.OFFSET
    else:
        notation = Notation.LETTER_Z if is_instant(type_info) else Notation.NO_ZONE
        iso = Notation.LETTER_T | Notation.NO_SECONDS | Notation.LETTER_Z
        notation |= Notation.SPACE if standard == "SQL" else iso
    if isinstance(type_info, TimestampTypeInfo) or local:
        return Node("timestamp", 8, notation=notation)
    if is_instant(type_info):
        return Node("instant", children=(_integer(8), _integer(4)), notation=notation)
    raise _UnsupportedTypeError
