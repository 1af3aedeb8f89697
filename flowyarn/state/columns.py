"""Conversion of state values to Arrow columns, with types inferred from all values.

Numbers, strings, dates and times map to the matching Arrow types. Values of unbounded precision
(Decimal, integers wider than 64 bits) become strings, as elsewhere in flowyarn. Objects, tuples and
Rows become structs of their fields. Dicts become structs if they all have the same keys, and are
usually maps otherwise. Values of incompatible types in the same position become strings.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Collection, Sequence
from datetime import date, datetime, time, timedelta
from math import isfinite
from types import NoneType
from typing import Any, Final

import pyarrow as pa

from flowyarn_engine.state.pickled_records import Fields, Record, numbered

#: Python type -> the Arrow type of a column with only such values.
_SCALARS: Final[dict[type, pa.DataType]] = {
    bool: pa.bool_(),
    int: pa.int64(),
    float: pa.float64(),
    str: pa.string(),
    bytes: pa.binary(),
    bytearray: pa.binary(),
    date: pa.date32(),
    datetime: pa.timestamp("us"),
    time: pa.time64("us"),
    timedelta: pa.duration("us"),
}
#: Pairs of Arrow types that may occur in one column -> the common type, and the conversion to it.
_MIXED: Final[dict[frozenset[pa.DataType], tuple[pa.DataType, Callable[[Any], Any]]]] = {
    frozenset((pa.bool_(), pa.int64())): (pa.int64(), int),
    frozenset((pa.int64(), pa.float64())): (pa.float64(), float),
}
_UTC: Final = pa.timestamp("us", "UTC")
_INT64: Final = range(-(2**63), 2**63)
_LISTS: Final = (list, set, frozenset, deque)

#: Dicts with more distinct keys than this are exported as Arrow maps, not as structs.
_FIELDS_MAX: Final = 100

_Convert = Callable[[Any], Any]


class Column:
    """Infers the Arrow type of a column or nested field.

    Pass all values to `observe`, then call `make` to get the type and the converter.

    Args:
        maps: Whether to always treat dicts as maps, regardless of their keys.
    """

    def __init__(self, *, maps: bool = False) -> None:
        self._scalars: set[pa.DataType] = set()
        self._holds_records = False
        self._items: Column | None = None
        #: For objects: attribute name -> column.
        self._fields: dict[str, Column] = {}
        #: For dicts: the columns of the keys and of the values. While the dicts can still become
        #: structs, each key also has its own column.
        self._keys: Column | None = None
        self._by_key: dict[str, Column] | None = None if maps else {}
        self._values: Column | None = None
        self._has_same_keys = True

    # ------------------------------------------------------------------------------ type inference

    def observe(self, values: Collection[Any]) -> None:
        """Update the inferred type with more values."""
        kinds = set(map(type, values))
        kinds.discard(NoneType)
        for value_class in kinds:
            same: list[Any] = [value for value in values if type(value) is value_class]
            if value_class in _SCALARS:
                self._scalars.add(_scalar_type(value_class, same))
            elif issubclass(value_class, Record):
                self._holds_records = True
                self.observe([element.value() for element in same])
            elif issubclass(value_class, tuple):
                self._observe_fields(list(map(numbered, same)))
            elif issubclass(value_class, Fields):
                self._observe_fields(same)
            elif issubclass(value_class, dict):
                self._observe_dicts(same)
            elif issubclass(value_class, _LISTS):
                self._items = self._items or Column()
                self._items.observe([item for element in same for item in element])
            else:
                self._scalars.add(pa.string())

    def _observe_fields(self, objects: list[Fields]) -> None:
        for name in dict.fromkeys(name for fields in objects for name in fields):
            column = self._fields.setdefault(name, Column())
            column.observe([fields[name] for fields in objects if name in fields])

    def _observe_dicts(self, dicts: list[dict[Any, Any]]) -> None:
        names = dict.fromkeys(name for mapping in dicts for name in mapping)
        self._keys = self._keys or Column()
        self._keys.observe(names)
        if not all(type(name) is str for name in names):
            self._switch_to_map()
        if self._by_key is not None and len({*self._by_key, *names}) > _FIELDS_MAX:
            self._switch_to_map()
        if self._by_key is None:
            self._values = self._values or Column()
            self._values.observe([value for mapping in dicts for value in mapping.values()])
            return
        before = self._by_key.keys() or names.keys()
        self._has_same_keys = self._has_same_keys and all(
            mapping.keys() == before for mapping in dicts
        )
        for name in names:
            column = self._by_key.setdefault(name, Column())
            column.observe([mapping[name] for mapping in dicts if name in mapping])

    def _switch_to_map(self) -> None:
        self._values = self._any_value()
        self._by_key = None

    def _any_value(self) -> Column:
        """Return a column that merges the dict values of all keys."""
        merged = Column()
        for column in (self._values, *(self._by_key or {}).values()):
            if column is not None:
                merged.add(column)
        return merged

    def add(self, other: Column) -> None:
        self._scalars |= other._scalars
        self._holds_records |= other._holds_records
        if other._items is not None:
            self._items = self._items or Column()
            self._items.add(other._items)
        for name, column in other._fields.items():
            self._fields.setdefault(name, Column()).add(column)
        if other._keys is None:
            return
        self._keys = self._keys or Column()
        self._keys.add(other._keys)
        if self._by_key is None or other._by_key is None:
            self._switch_to_map()
            assert self._values is not None, "set by the previous call"
            self._values.add(other._any_value())
            return
        same = not self._by_key or self._by_key.keys() == other._by_key.keys()
        self._has_same_keys = self._has_same_keys and other._has_same_keys and same
        for name, column in other._by_key.items():
            self._by_key.setdefault(name, Column()).add(column)

    # ---------------------------------------------------------------------------------- conversion

    def make(self) -> tuple[pa.DataType, _Convert | None]:
        """Return the Arrow type and a function that converts a value for pyarrow.

        The function is None if the values need no conversion.
        """
        arrow_type, convert = self._make()
        if not self._holds_records:
            return arrow_type, convert
        return arrow_type, lambda value: _if_any(convert or _same, _unwrap(value))

    def _make(self) -> tuple[pa.DataType, _Convert | None]:
        if sum(map(bool, (self._scalars, self._items, self._fields, self._keys))) > 1:
            return pa.string(), text
        if self._items is not None:
            arrow_type, convert = self._items.make()
            return pa.list_(arrow_type), _each(convert)
        if self._fields:
            return _struct(self._fields)
        if self._keys is None:
            return self._scalar()
        if self._by_key and self._has_same_keys:
            return _struct(self._by_key)
        values = self._any_value()
        value_type, value = values.make()
        is_mixed = value_type == pa.string() and values._scalars != {pa.string()}
        if self._by_key and is_mixed:
            return _struct(self._by_key)
        key_type, key = self._keys.make()
        # All dicts are empty, and a map's keys cannot have the type null.
        if pa.types.is_null(key_type):
            key_type = pa.string()
        return pa.map_(key_type, value_type), _pairs(key or _same, value or _same)

    def _scalar(self) -> tuple[pa.DataType, _Convert | None]:
        scalars = frozenset(self._scalars)
        if len(scalars) > 1:
            return _MIXED.get(scalars) or (pa.string(), text)
        arrow_type = next(iter(scalars), pa.null())
        return arrow_type, text if arrow_type == pa.string() else None


def to_array(values: Sequence[Any], kind: pa.DataType, convert: _Convert | None) -> pa.Array:
    """Build an Arrow array with the type and converter returned by `Column.make`."""
    return pa.array(values if convert is None else _each(convert)(values), kind)


def _scalar_type(kind: type, values: list[Any]) -> pa.DataType:
    if kind is int and not (min(values) in _INT64 and max(values) in _INT64):
        return pa.string()
    if kind is datetime and any(value.tzinfo is not None for value in values):
        aware = all(value.tzinfo is not None for value in values)
        return _UTC if aware else pa.string()
    return _SCALARS[kind]


def _same(value: Any) -> Any:
    return value


def _each(convert: _Convert | None) -> _Convert:
    if convert is None:
        return list
    return lambda values: [None if value is None else convert(value) for value in values]


def _if_any(convert: _Convert, value: Any) -> Any:
    return None if value is None else convert(value)


def _pairs(key: _Convert, value: _Convert) -> _Convert:
    return lambda entries: [
        (key(entry_key), _if_any(value, entry_value)) for entry_key, entry_value in entries.items()
    ]


def _struct(fields: dict[str, Column]) -> tuple[pa.DataType, _Convert]:
    columns = {name: column.make() for name, column in fields.items()}

    def convert(value: Any) -> dict[str, Any]:
        value = _unwrap(value)
        return {
            name: change(field_value) if change is not None else field_value
            for name, (_, change) in columns.items()
            if (field_value := value.get(name)) is not None
        }

    return pa.struct([(name, arrow_type) for name, (arrow_type, _) in columns.items()]), convert


def _unwrap(value: Any) -> Any:
    """Replace a `Record` (a stand-in for a pickled object) with its data.

    A tuple is converted to the fields `f0`, `f1` and so on, as in `Column.observe`.
    """
    while isinstance(value, Record):
        value = value.value()
    return numbered(value) if isinstance(value, tuple) else value


def plain(value: Any) -> Any:
    """Convert a value to JSON-compatible types."""
    value = _unwrap(value)
    if isinstance(value, dict):
        return {text(key): plain(item) for key, item in value.items()}
    if isinstance(value, _LISTS):
        return list(map(plain, value))
    if isinstance(value, float) and not isfinite(value):
        return str(value)  # JSON cannot represent infinity or NaN
    if value is None or isinstance(value, int | float | str):
        return value
    if isinstance(value, bytes | bytearray):
        return value.hex()
    return value.isoformat() if isinstance(value, date | datetime | time) else str(value)


def text(value: Any) -> str:
    """Convert a value to a string, using JSON for nested values."""
    value = plain(value)
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)
