"""Conversion between MongoDB documents and rows."""

from __future__ import annotations

import datetime
from collections.abc import Callable, Mapping, Sequence
from decimal import Decimal, localcontext
from typing import Any, Final

from bson import json_util
from bson.decimal128 import Decimal128, create_decimal128_context
from bson.int64 import Int64
from bson.objectid import ObjectId

from flowyarn.common import Row
from flowyarn.common.time import Instant
from flowyarn.common.types import row_maker
from flowyarn.errors import ConfigurationError, InputError, OutputError
from flowyarn.records.data_types import DataType, RowType

#: SQL types that have no MongoDB equivalent.
_UNSUPPORTED_TYPES: Final = ("TIME", "INTERVAL_DAY_TIME", "INTERVAL_YEAR_MONTH", "MULTISET")
_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")


def document_reader(row_type: RowType) -> Callable[[Sequence[Mapping[str, Any]]], list[Row]]:
    """Return a function that converts documents to rows; missing fields become null.

    Raises:
        ConfigurationError: If a column type has no MongoDB equivalent.
        InputError: From the returned function, if a value does not match its column type.
    """
    converters = [(column.name, _converter(column.data_type)) for column in row_type.fields]
    make_rows = row_maker(row_type.names)

    def read(documents: Sequence[Mapping[str, Any]]) -> list[Row]:
        rows = []
        for document in documents:
            values = []
            for name, convert in converters:
                value = document.get(name)
                try:
                    values.append(None if value is None else convert(value))
                except (TypeError, ValueError, ArithmeticError) as error:
                    raise InputError(
                        f"cannot convert the field {name!r} of a document from "
                        f"{type(value).__name__}",
                        detail=f"_id: {document.get('_id')!r}; {error}",
                        hint="declare the column with the field's actual type, or as STRING",
                    ) from error
            rows.append(tuple(values))
        return make_rows(rows)

    return read


def _converter(data_type: DataType) -> Callable[[Any], Any]:
    """Return a function that converts a non-null document value to `data_type`."""
    name = data_type.name
    if name in _UNSUPPORTED_TYPES:
        raise ConfigurationError(f"the MongoDB connector does not support type {data_type}")
    if isinstance(data_type, RowType):
        read = document_reader(data_type)
        return lambda value: read([_require_type(Mapping, value)])[0]
    if name == "ARRAY":
        convert_element = _converter(data_type.parameters[0])
        return lambda value: [
            None if element is None else convert_element(element)
            for element in _require_type(list, value)
        ]
    if name == "MAP":
        convert_element = _converter(data_type.parameters[1])
        return lambda value: {
            key: None if element is None else convert_element(element)
            for key, element in _require_type(Mapping, value).items()
        }
    if name in _INTEGER_TYPES:
        return _to_int
    return _SIMPLE[name]


def _require_type(kind: Any, value: Any) -> Any:
    if not isinstance(value, kind):
        raise TypeError(f"expected a value of type {kind.__name__.lower()}")
    return value


def _to_int(value: Any) -> int:
    """Convert to int, accepting floats because the MongoDB shell writes integers as floats."""
    if isinstance(value, Decimal128):
        value = value.to_decimal()
    if isinstance(value, bool) or not isinstance(value, int | float | Decimal):
        raise TypeError("expected a number")
    integer = int(value)
    if integer != value:
        raise ValueError(f"{value} is not an integer")
    return integer


def _to_float(value: Any) -> float:
    if isinstance(value, Decimal128):
        value = value.to_decimal()
    if isinstance(value, bool) or not isinstance(value, int | float | Decimal):
        raise TypeError("expected a number")
    return float(value)


def _to_decimal(value: Any) -> Decimal:
    if isinstance(value, Decimal128):
        return value.to_decimal()
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise TypeError("expected a number")
    return Decimal(str(value))


def _to_text(value: Any) -> str:
    """Convert any value to a string; documents and lists become relaxed Extended JSON."""
    if isinstance(value, str):
        return value
    if isinstance(value, Mapping | list):
        return json_util.dumps(value, json_options=json_util.RELAXED_JSON_OPTIONS)
    return value.isoformat() if isinstance(value, datetime.datetime) else str(value)


def _to_instant(value: Any) -> Instant:
    moment: datetime.datetime = _require_type(datetime.datetime, value).replace(tzinfo=datetime.UTC)
    return Instant.of_epoch_milli(round(moment.timestamp() * 1000))


_SIMPLE: Final[dict[str, Callable[[Any], Any]]] = {
    "BOOLEAN": lambda value: _require_type(bool, value),
    "FLOAT": _to_float,
    "DOUBLE": _to_float,
    "DECIMAL": _to_decimal,
    "CHAR": _to_text,
    "VARCHAR": _to_text,
    "BINARY": lambda value: bytes(_require_type(bytes, value)),
    "VARBINARY": lambda value: bytes(_require_type(bytes, value)),
    "DATE": lambda value: _require_type(datetime.datetime, value).date(),
    "TIMESTAMP": lambda value: _require_type(datetime.datetime, value),
    "TIMESTAMP_LTZ": _to_instant,
}


def to_document(value: Any) -> Any:
    """Convert a value to its MongoDB form; times are stored in UTC, in milliseconds.

    Raises:
        OutputError: If the value's type has no MongoDB equivalent.
    """
    if value is None or isinstance(
        value, bool | str | float | bytes | datetime.datetime | ObjectId
    ):
        return value
    if isinstance(value, int):  # otherwise the BSON type would depend on the magnitude
        return Int64(value)
    if isinstance(value, Decimal):
        with localcontext(create_decimal128_context()):
            return Decimal128(value)
    if isinstance(value, Row):
        return {name: to_document(element) for name, element in value.as_dict().items()}
    if isinstance(value, Mapping):
        return {str(key): to_document(element) for key, element in value.items()}
    if isinstance(value, list | tuple):
        return [to_document(element) for element in value]
    if isinstance(value, datetime.date):
        return datetime.datetime.combine(value, datetime.time())
    if isinstance(value, Instant):
        return datetime.datetime.fromtimestamp(value.to_epoch_milli() / 1000, datetime.UTC)
    raise OutputError(
        f"the MongoDB connector does not support type {type(value).__name__}",
        hint="convert the value to a string with CAST(... AS STRING)",
    )
