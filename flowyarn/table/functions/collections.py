"""Functions of arrays, maps and rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType
from flowyarn.table.functions.registry import builtin, first
from flowyarn.table.functions.type_rules import common_type, with_nullability


def _array_type(types: Sequence[DataType]) -> DataType | None:
    element = common_type(types) if types else DataType("NULL")
    return element and DataTypes.ARRAY(element, False)


@builtin("ARRAY", "any*", _array_type, strict=False, alike="common")
def array(*values: Any) -> list[Any]:
    """An array of values."""
    return list(values)


def _map_type(types: Sequence[DataType]) -> DataType | None:
    if len(types) % 2:
        return None
    keys, values = common_type(types[::2]), common_type(types[1::2])
    return DataTypes.MAP(keys, values, False) if keys and values else None


@builtin("MAP", "any*", _map_type, strict=False)
def make_map(*pairs: Any) -> dict[Any, Any]:
    """A map of keys and values in turn."""
    return dict(zip(pairs[::2], pairs[1::2], strict=True))


def _row_type(types: Sequence[DataType]) -> DataType:
    return RowType([RowField(f"EXPR${n}", data_type) for n, data_type in enumerate(types)], False)


@builtin("ROW", "any*", _row_type, strict=False)
def make_row(*values: Any) -> tuple[Any, ...]:
    """A row of values."""
    return values


def _item_type(types: Sequence[DataType]) -> DataType | None:
    if types[0].name not in ("ARRAY", "MAP"):
        return None
    return with_nullability(types[0].parameters[-1], True)


@builtin("ITEM", "any, any", _item_type, may_be_null=True)
def item(collection: Any, key: Any) -> Any:
    """An array's element, from 1 on, or a map's value; NULL if there is none."""
    if isinstance(collection, dict):
        return collection.get(key)
    return collection[key - 1] if 0 < key <= len(collection) else None


@builtin("FIELD", "any, word", lambda types: types[1], may_be_null=True)
def field(row: Any, index: int) -> Any:
    """A row's field, by its position."""
    return row[index]


@builtin("CARDINALITY", "any", DataTypes.INT())
def cardinality(collection: Any) -> int:
    """How many elements there are."""
    return len(collection)


@builtin("ELEMENT", "array", lambda types: types[0].parameters[0], may_be_null=True)
def element(values: list[Any]) -> Any:
    """The only element of an array."""
    if len(values) > 1:
        raise ValueError("ELEMENT was called with an array of more than one element")
    return values[0] if values else None


@builtin("ARRAY_CONTAINS", "array, any", DataTypes.BOOLEAN())
def array_contains(values: list[Any], value: Any) -> bool:
    """Whether an array has a value."""
    return value in values


@builtin("ARRAY_DISTINCT", "array", first)
def array_distinct(values: list[Any]) -> list[Any]:
    """An array without repetitions."""
    distinct: list[Any] = []
    for value in values:
        if value not in distinct:
            distinct.append(value)
    return distinct


def _with_element(types: Sequence[DataType]) -> DataType | None:
    """An array that may also have the second argument."""
    element = common_type([types[0].parameters[0], types[1]])
    return element and DataTypes.ARRAY(element, types[0].nullable)


@builtin("$TIMES", "number", DataTypes.ARRAY(DataTypes.INT(False)))
def times(count: int) -> list[int]:
    """An array of so many values; without any for less than one."""
    return list(range(count))


@builtin("ARRAY_APPEND", "array, any", _with_element, strict=False)
def array_append(values: list[Any] | None, value: Any) -> list[Any] | None:
    """An array with one value more at its end."""
    return None if values is None else [*values, value]


@builtin("ARRAY_PREPEND", "array, any", _with_element, strict=False)
def array_prepend(values: list[Any] | None, value: Any) -> list[Any] | None:
    """An array with one value more at its start."""
    return None if values is None else [value, *values]


@builtin("ARRAY_REMOVE", "array, any", first, strict=False)
def array_remove(values: list[Any] | None, value: Any) -> list[Any] | None:
    """An array without a value."""
    return None if values is None else [one for one in values if one != value]


def _same_arrays(types: Sequence[DataType]) -> DataType | None:
    """An array of what all of them have."""
    element = common_type([data_type.parameters[0] for data_type in types])
    return element and DataTypes.ARRAY(element)


@builtin("ARRAY_CONCAT", "array, array*", _same_arrays)
def array_concat(*arrays: list[Any]) -> list[Any]:
    """Arrays one behind the other."""
    return [value for one in arrays for value in one]


@builtin("ARRAY_UNION", "array, array", _same_arrays)
def array_union(left: list[Any], right: list[Any]) -> list[Any]:
    """The values of both arrays, each once."""
    return array_distinct([*left, *right])


@builtin("ARRAY_INTERSECT", "array, array", _same_arrays)
def array_intersect(left: list[Any], right: list[Any]) -> list[Any]:
    """The values that are in both arrays, each once."""
    return array_distinct([one for one in left if one in right])


@builtin("ARRAY_EXCEPT", "array, array", _same_arrays)
def array_except(left: list[Any], right: list[Any]) -> list[Any]:
    """The values that are not in the second array, each once."""
    return array_distinct([one for one in left if one not in right])


@builtin("ARRAY_SLICE", "array, integer, integer?", first)
def array_slice(values: list[Any], start: int, end: int | None = None) -> list[Any]:
    """A part of an array, from 1 on; negative positions count from its end."""
    count = len(values)
    begin = start + count + 1 if start < 0 else max(start, 1)
    last = count if end is None else end + count + 1 if end < 0 else end
    return values[max(begin, 1) - 1 : max(last, 0)]


@builtin("ARRAY_SORT", "array, boolean?, boolean?", first)
def array_sort(
    values: list[Any], ascending: bool = True, nulls_first: bool | None = None
) -> list[Any]:
    """An array in order; NULLs are where its least values are, if nothing else is said."""
    known = sorted([one for one in values if one is not None], reverse=not ascending)
    nulls = [None] * (len(values) - len(known))
    before = ascending if nulls_first is None else nulls_first
    return [*nulls, *known] if before else [*known, *nulls]


@builtin("ARRAY_POSITION", "array, any", DataTypes.INT())
def array_position(values: list[Any], value: Any) -> int:
    """Where an array has a value, from 1 on; 0: nowhere."""
    return values.index(value) + 1 if value in values else 0


@builtin("ARRAY_REVERSE", "array", first)
def array_reverse(values: list[Any]) -> list[Any]:
    """An array from its end."""
    return values[::-1]


@builtin("ARRAY_JOIN", "array, text, text?", DataTypes.STRING())
def array_join(values: list[Any], separator: str, for_null: str | None = None) -> str:
    """An array's texts with something between them."""
    texts = [for_null if value is None else value for value in values]
    return separator.join([text for text in texts if text is not None])


def _element_type(types: Sequence[DataType]) -> DataType:
    return with_nullability(types[0].parameters[0], True)


@builtin("ARRAY_MAX", "array", _element_type, may_be_null=True)
def array_max(values: list[Any]) -> Any:
    """The greatest element."""
    return max([value for value in values if value is not None], default=None)


@builtin("ARRAY_MIN", "array", _element_type, may_be_null=True)
def array_min(values: list[Any]) -> Any:
    """The least element."""
    return min([value for value in values if value is not None], default=None)


@builtin("MAP_KEYS", "map", lambda types: DataTypes.ARRAY(types[0].parameters[0]))
def map_keys(values: dict[Any, Any]) -> list[Any]:
    """A map's keys."""
    return list(values)


@builtin("MAP_VALUES", "map", lambda types: DataTypes.ARRAY(types[0].parameters[1]))
def map_values(values: dict[Any, Any]) -> list[Any]:
    """A map's values."""
    return list(values.values())


def _entries_type(types: Sequence[DataType]) -> DataType:
    key, value = types[0].parameters
    return DataTypes.ARRAY(RowType([RowField("key", key), RowField("value", value)]))


@builtin("MAP_ENTRIES", "map", _entries_type)
def map_entries(values: dict[Any, Any]) -> list[tuple[Any, Any]]:
    """A map's pairs."""
    return list(values.items())


@builtin(
    "MAP_FROM_ARRAYS",
    "array, array",
    lambda types: DataTypes.MAP(types[0].parameters[0], types[1].parameters[0]),
)
def map_from_arrays(keys: list[Any], values: list[Any]) -> dict[Any, Any]:
    """A map of keys and values that stand in two arrays."""
    if len(keys) != len(values):
        raise ValueError("MAP_FROM_ARRAYS needs as many values as keys")
    return dict(zip(keys, values, strict=True))


@builtin("MAP_UNION", "map, map*", lambda types: common_type(types))
def map_union(*maps: dict[Any, Any]) -> dict[Any, Any]:
    """The pairs of all maps; the last one counts."""
    return {key: value for one in maps for key, value in one.items()}


@builtin("STR_TO_MAP", "text, text?, text?", DataTypes.MAP(DataTypes.STRING(), DataTypes.STRING()))
def text_to_map(text: str, between: str = ",", behind_key: str = "=") -> dict[str, str | None]:
    """The map that a text is, as `a=1,b=2`."""
    pairs = [part.partition(behind_key) for part in text.split(between)]
    return {key: value if separator else None for key, separator, value in pairs}
