"""Copying of records of any type with one field replaced."""

from __future__ import annotations

import copy
from itertools import repeat
from operator import attrgetter
from typing import Any

from flowyarn.common.types import BARE_ROW, Row

_names_of_row = attrgetter("_fields")


class ResolvedField:
    """A reference to a record field, by position or by name.

    A name is resolved to a position if the record has positional fields, as a tuple or `Row` does.
    """

    def __init__(self, field: int | str | None) -> None:
        self._field = field

    def position(self, row: Any) -> int | str:
        """Return the field's position in `row`, or its name if `row` has no positional fields."""
        field = self._field
        assert field is not None, "a field"
        if isinstance(field, int):
            return field
        if isinstance(row, Row):
            names = row._fields
            if names is not None and field in names:
                return list(names).index(field)
        elif hasattr(row, "_fields"):
            return list(row._fields).index(field)
        if isinstance(row, (tuple, list, Row)) and field[:1] == "f" and field[1:].isdigit():
            return int(field[1:])
        return field


def replace_fields(rows: list[Any], field: int | str, values: list[Any]) -> list[Any]:
    """Return copies of `rows` in which `field` is replaced by the matching item of `values`.

    This is the bulk version of `replace_field`, which avoids a function call per record.
    """
    if not rows:
        return []
    kinds = set(map(type, rows))
    record_class = kinds.pop() if len(kinds) == 1 else None
    resolved = ResolvedField(field)
    position = resolved.position(rows[0])
    if record_class is Row and (isinstance(field, int) or _same_names(rows)):
        return _replace_in_rows(rows, position, values)
    if record_class is dict:
        return [{**row, position: value} for row, value in zip(rows, values, strict=True)]
    if record_class is list:
        return _assign(list(map(list.copy, rows)), position, values)
    if record_class is not None and issubclass(record_class, tuple):
        names = getattr(record_class, "_fields", ())
        at = position if isinstance(position, int) else names.index(position)
        if at < 0:
            at += len(rows[0])
        changed = _replace_in_tuples(rows, at, values)
        if record_class is tuple:
            return changed
        # Bypass the class's own `__new__`, as the `_replace` method of a named tuple does.
        if names:
            return list(map(tuple.__new__, repeat(record_class, len(changed)), changed))
    return [
        _with_field(row, resolved.position(row), value)
        for row, value in zip(rows, values, strict=True)
    ]


def _same_names(rows: list[Row]) -> bool:
    names = list(map(_names_of_row, rows))
    return names.count(names[0]) == len(names)


def _replace_in_tuples(rows: list[Any], at: int, values: list[Any]) -> list[tuple[Any, ...]]:
    if at == 1 and set(map(len, rows)) == {2}:
        return [(row[0], value) for row, value in zip(rows, values, strict=True)]
    rest = at + 1
    return [(*row[:at], value, *row[rest:]) for row, value in zip(rows, values, strict=True)]


def _replace_in_rows(rows: list[Row], position: int | str, values: list[Any]) -> list[Any]:
    changed: list[Any] = []
    append = changed.append
    for row, value in zip(rows, values, strict=True):
        copied: Row = BARE_ROW(Row)
        names = copied._fields = row._fields
        copied._row_kind = row._row_kind
        fields = row._values.copy()
        at = position
        if isinstance(at, str):
            assert names is not None, "a Row accessed by name must have field names"
            at = names.index(at)
        fields[at] = value
        copied._values = fields
        append(copied)
    return changed


def _assign(rows: list[Any], position: int | str, values: list[Any]) -> list[Any]:
    for row, value in zip(rows, values, strict=True):
        row[position] = value
    return rows


def replace_field(record: Any, field: int | str, value: Any) -> Any:
    """Return a copy of `record` with one field, specified by position or name, replaced."""
    return _with_field(record, ResolvedField(field).position(record), value)


def _with_field(row: Any, position: int | str, value: Any) -> Any:
    if type(row) is Row:
        return _replace_in_rows([row], position, [value])[0]
    if isinstance(row, Row):
        copied = copy.copy(row)
        copied[position] = value
        return copied
    if hasattr(row, "_replace"):
        name = row._fields[position] if isinstance(position, int) else position
        return row._replace(**{name: value})
    if isinstance(row, tuple) and isinstance(position, int):
        return (*row[:position], value, *row[position + 1 :])
    if isinstance(row, (list, dict)):
        changed = row.copy()
        changed[position] = value  # type: ignore[index]
        return changed
    changed_object = copy.copy(row)
    # `object.__setattr__` works on frozen dataclasses, too.
    object.__setattr__(changed_object, str(position), value)
    return changed_object
