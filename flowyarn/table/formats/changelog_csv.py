"""The `changelog-csv` format of Flink's examples, with messages such as `INSERT|Ada|10`."""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from typing import Final

from flowyarn.common.config_options import ConfigOption
from flowyarn.common.serialization import DeserializationSchema, SerializationSchema
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.common.types import Row, RowKind
from flowyarn.errors import InputError, SqlError
from flowyarn.records.data_types import DataTypes, RowField
from flowyarn.table.connector_options import option_value
from flowyarn.table.formats.base import MessageFormat, row_type
from flowyarn.table.functions.casts import converter

COLUMN_DELIMITER: ConfigOption[str] = ConfigOption(
    "column-delimiter",
    default="|",
    description="String that separates the row kind and the values. Values cannot be quoted.",
)

_STRING_TYPES: Final = ("CHAR", "VARCHAR")
_CAST_TYPES: Final = (
    *("BOOLEAN", "TINYINT", "SMALLINT", "INT", "BIGINT"),
    *("FLOAT", "DOUBLE", "DECIMAL"),
)


class ChangelogCsv(MessageFormat):
    """A read-only format whose messages consist of the name of a row kind and the values."""

    options = (COLUMN_DELIMITER,)
    is_changelog = True

    def create_deserializer(
        self, options: Mapping[str, str], fields: Sequence[RowField]
    ) -> DeserializationSchema:
        for field in fields:
            if field.data_type.name not in (*_STRING_TYPES, *_CAST_TYPES):
                raise SqlError(
                    f"changelog-csv cannot read column {field.name!r} of type {field.data_type}",
                    hint="declare the column as STRING and cast it in a computed column",
                )
        delimiter = option_value(options, COLUMN_DELIMITER)
        if not delimiter:
            raise SqlError(f"changelog-csv.{COLUMN_DELIMITER.key} must not be empty")
        return _Deserializer(fields, delimiter)

    def create_serializer(
        self, options: Mapping[str, str], fields: Sequence[RowField], row: RowTypeInfo, subject: str
    ) -> SerializationSchema:
        raise SqlError("the changelog-csv format can only be read", hint="write debezium-json")


class _Deserializer(DeserializationSchema):
    prefers_columns = False

    def __init__(self, fields: Sequence[RowField], delimiter: str) -> None:
        self._fields = tuple(fields)
        self._delimiter = delimiter

    def open(self) -> None:
        self._names = [field.name for field in self._fields]
        self._parsers = [
            str
            if field.data_type.name in _STRING_TYPES
            else converter(DataTypes.STRING(), field.data_type, datetime.UTC) or str
            for field in self._fields
        ]

    def deserialize(self, message: bytes) -> Row:
        kind, *texts = message.decode(errors="replace").split(self._delimiter)
        try:
            if kind not in RowKind.__members__:
                raise ValueError(f"the row kind must be one of {', '.join(RowKind.__members__)}")
            if len(texts) < len(self._parsers):
                raise ValueError(f"expected {len(self._parsers)} values, got {len(texts)}")
            values = [parse(text) for parse, text in zip(self._parsers, texts, strict=False)]
        except (ValueError, ArithmeticError) as error:
            raise InputError(
                f"invalid changelog-csv message {message[:200]!r}", detail=str(error)
            ) from error
        row = Row.of_kind(RowKind[kind], *values)
        row.set_field_names(self._names)
        return row

    def get_produced_type(self) -> RowTypeInfo:
        return row_type(self._fields)
