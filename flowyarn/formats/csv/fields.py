"""Conversion of the fields of a CSV message, as in Flink's `CsvToRowDataConverters`."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import Any

from flowyarn.common.typeinfo import (
    ListTypeInfo,
    RowTypeInfo,
    TypeInformation,
    Types,
    _ArrayTypeInfo,
)
from flowyarn.common.types import Row
from flowyarn.formats.value_parsers import Parse, parser_of


class RowConverter:
    """Converts the fields of a line or of a nested row to a `Row`.

    Args:
        separator: The delimiter of array elements and nested row fields.
        ignores_errors: Whether invalid and missing fields are None instead of an error.
    """

    def __init__(
        self, type_info: RowTypeInfo, separator: str, null_literal: str | None, ignores_errors: bool
    ) -> None:
        self._separator = separator
        self._null_literal = null_literal
        self._ignores_errors = ignores_errors
        self._names = type_info.get_field_names()
        self._parsers = [self._parser(field_type) for field_type in type_info.get_field_types()]

    def convert(self, fields: Sequence[str]) -> Row:
        """Return the row. Raises `ValueError` or `ArithmeticError` unless errors are ignored."""
        if len(fields) == len(self._parsers):
            null = self._null_literal
            try:
                values = [
                    None if field == null else parse(field)
                    for parse, field in zip(self._parsers, fields, strict=True)
                ]
            except (ValueError, ArithmeticError):
                values = self._values(fields)
        elif self._ignores_errors:
            values = self._values(fields)
        else:
            raise ValueError(f"found {len(fields)} fields, expected {len(self._parsers)}")
        row = Row(*values)
        row.set_field_names(self._names)
        return row

    def _values(self, fields: Sequence[str]) -> list[Any]:
        values = list(map(self._value, self._parsers, fields))
        return values + [None] * (len(self._parsers) - len(values))

    def _value(self, parse: Parse, field: str) -> Any:
        if field == self._null_literal:
            return None
        try:
            try:
                return parse(field)
            except ValueError:
                # Flink trims timestamps. Trimming only after an error keeps clean input fast.
                return parse(field.strip())
        except (ValueError, ArithmeticError):
            if self._ignores_errors:
                return None
            raise

    def _parser(self, type_info: TypeInformation) -> Parse:
        separator = self._separator
        if isinstance(type_info, RowTypeInfo):
            nested = RowConverter(type_info, separator, self._null_literal, self._ignores_errors)
            return lambda field: nested.convert(field.split(separator)) if field else None
        if type_info == Types.PRIMITIVE_ARRAY(Types.BYTE()):
            return parser_of(type_info, separator)
        if isinstance(type_info, ListTypeInfo | _ArrayTypeInfo):
            parse = self._parser(
                type_info.elem_type
                if isinstance(type_info, ListTypeInfo)
                else type_info._element_type
            )
            return lambda field: (
                [self._value(parse, element) for element in field.split(separator)] if field else []
            )
        if type_info == Types.BOOLEAN():
            return _parse_boolean
        return _parse_decimal if type_info == Types.BIG_DEC() else parser_of(type_info)


def _parse_boolean(field: str) -> bool:
    """Parse like Java's `Boolean.parseBoolean`, for which every other string is false."""
    return field.strip().lower() == "true"


def _parse_decimal(field: str) -> Decimal:
    value = Decimal(field)
    if not value.is_finite():
        raise ValueError(f"{field!r} is not a decimal number")
    return value
