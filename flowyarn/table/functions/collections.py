"""Built-in functions for arrays, maps, and rows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType
from flowyarn.table.functions.canonical_values import as_map_key, canonical, index_of, is_nested
from flowyarn.table.functions.registry import builtin, first
from flowyarn.table.functions.type_rules import (
    INTEGERS,
    STRING_TYPES,
    common_type,
    with_nullability,
)


def _array_type(types: Sequence[DataType]) -> DataType | None:
    element = common_type(types) if types else DataType("NULL")
    return element and DataTypes.ARRAY(element, False)


@builtin("ARRAY", "any*", _array_type, strict=False, coercion="common")
def array(*values: Any) -> list[Any]:
    """Create an array from the arguments."""
    return list(values)


def _map_type(types: Sequence[DataType]) -> DataType | None:
    if len(types) % 2:
        return None
    keys, values = common_type(types[::2]), common_type(types[1::2])
    return DataTypes.MAP(keys, values, False) if keys and values else None


@builtin("MAP", "any*", _map_type, strict=False, coercion="entries")
def make_map(*pairs: Any) -> dict[Any, Any]:
    """Create a map from alternating keys and values."""
    return _map_of(pairs[::2], pairs[1::2])


def _map_of(keys: Sequence[Any], values: Sequence[Any]) -> dict[Any, Any]:
    try:
        return dict(zip(keys, values, strict=True))
    except TypeError:  # the keys contain arrays or maps
        return dict(zip(map(as_map_key, map(canonical, keys)), values, strict=True))


def _row_type(types: Sequence[DataType]) -> DataType:
    return RowType([RowField(f"EXPR${n}", data_type) for n, data_type in enumerate(types)], False)


@builtin("ROW", "any*", _row_type, strict=False, never_raises=True)
def make_row(*values: Any) -> tuple[Any, ...]:
    """Create a row from the arguments."""
    return values


def _item_type(types: Sequence[DataType]) -> DataType | None:
    collection, key = types
    is_index = collection.name == "ARRAY" and key.name in ("NULL", *INTEGERS)
    if is_index or (collection.name == "MAP" and common_type([collection.parameters[0], key])):
        return with_nullability(collection.parameters[-1], True)
    return None


@builtin("ITEM", "any, any", _item_type, may_be_null=True)
def item(collection: Any, key: Any) -> Any:
    """Return an array element by 1-based index or a map value by key, or NULL if absent."""
    if isinstance(collection, dict):
        try:
            return collection.get(key)
        except TypeError:  # the key contains an array or a map
            return collection.get(as_map_key(canonical(key)))
    return collection[key - 1] if 0 < key <= len(collection) else None


@builtin("FIELD", "any, word", lambda types: types[1], may_be_null=True, never_raises=True)
def field(row: Any, index: int) -> Any:
    """Return the field of a row at a 0-based index."""
    return row[index]


def _size_type(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.INT() if types[0].name in ("ARRAY", "MAP", "MULTISET", "NULL") else None


@builtin("CARDINALITY", "any", _size_type, never_raises=True)
def cardinality(collection: Any) -> int:
    """Return the number of elements in a collection."""
    return len(collection)


@builtin("ELEMENT", "array", lambda types: types[0].parameters[0], may_be_null=True)
def element(values: list[Any]) -> Any:
    """Return the only element of an array, or NULL if the array is empty."""
    if len(values) > 1:
        raise SqlError(f"ELEMENT requires an array of at most one element, got {len(values)}")
    return values[0] if values else None


def _index(values: list[Any], value: Any) -> int:
    """Return the index of the first element that equals a value, or -1. NaN equals nothing."""
    return index_of(value, values) if value == value else -1


@builtin(
    "ARRAY_CONTAINS",
    "array, any",
    lambda types: DataTypes.BOOLEAN(types[0].nullable),
    strict=False,
    coercion="elements",
)
def array_contains(values: list[Any] | None, value: Any) -> bool | None:
    """Return whether an array contains a value, which can be NULL."""
    return None if values is None else _index(values, value) >= 0


@builtin("ARRAY_DISTINCT", "array", first)
def array_distinct(values: list[Any]) -> list[Any]:
    """Return an array with duplicates removed."""
    distinct: list[Any] = []
    for value in values:
        if _index(distinct, value) < 0:
            distinct.append(value)
    return distinct


def _with_element(types: Sequence[DataType]) -> DataType | None:
    """Return an array type that can hold both the array's elements and the second argument."""
    element = common_type([types[0].parameters[0], types[1]])
    return element and DataTypes.ARRAY(element, types[0].nullable)


@builtin("$TIMES", "number", DataTypes.ARRAY(DataTypes.INT(False)))
def times(count: int) -> list[int]:
    """Return an array of `count` elements, which is empty if `count` is less than 1."""
    return list(range(count))


@builtin("ARRAY_APPEND", "array, any", _with_element, strict=False, coercion="elements")
def array_append(values: list[Any] | None, value: Any) -> list[Any] | None:
    """Return an array with a value appended."""
    return None if values is None else [*values, value]


@builtin("ARRAY_PREPEND", "array, any", _with_element, strict=False, coercion="elements")
def array_prepend(values: list[Any] | None, value: Any) -> list[Any] | None:
    """Return an array with a value prepended."""
    return None if values is None else [value, *values]


@builtin("ARRAY_REMOVE", "array, any", first, strict=False, coercion="elements")
def array_remove(values: list[Any] | None, value: Any) -> list[Any] | None:
    """Return an array with all occurrences of a value removed."""
    return (
        None if values is None else [element for element in values if _index([element], value) < 0]
    )


def _same_arrays(types: Sequence[DataType]) -> DataType | None:
    """Return an array type with the common element type of all arguments."""
    element = common_type([data_type.parameters[0] for data_type in types])
    return element and DataTypes.ARRAY(element)


@builtin("ARRAY_CONCAT", "array, array*", _same_arrays, coercion="elements")
def array_concat(*arrays: list[Any]) -> list[Any]:
    """Concatenate arrays."""
    return [value for values in arrays for value in values]


@builtin("ARRAY_UNION", "array, array", _same_arrays, coercion="elements")
def array_union(left: list[Any], right: list[Any]) -> list[Any]:
    """Return the distinct elements that are in either array."""
    return array_distinct([*left, *right])


@builtin("ARRAY_INTERSECT", "array, array", _same_arrays, coercion="elements")
def array_intersect(left: list[Any], right: list[Any]) -> list[Any]:
    """Return the distinct elements that are in both arrays."""
    return array_distinct([value for value in left if _index(right, value) >= 0])


@builtin("ARRAY_EXCEPT", "array, array", _same_arrays, coercion="elements")
def array_except(left: list[Any], right: list[Any]) -> list[Any]:
    """Return the distinct elements of the first array that are not in the second."""
    return array_distinct([value for value in left if _index(right, value) < 0])


@builtin("ARRAY_SLICE", "array, integer, integer?", first)
def array_slice(values: list[Any], start: int, end: int | None = None) -> list[Any]:
    """Return a slice between inclusive, 1-based positions. Negative ones count from the end."""
    count = len(values)
    begin = start + count + 1 if start < 0 else max(start, 1)
    last = count if end is None else end + count + 1 if end < 0 else end
    # Flink treats position 0 as position 1, also at the end of the slice.
    return values[max(begin, 1) - 1 : max(last or 1, 0)]


def _sorted_type(types: Sequence[DataType]) -> DataType | None:
    return None if is_nested(types[0].parameters[0]) else types[0]


@builtin("ARRAY_SORT", "array, boolean?, boolean?", _sorted_type)
def array_sort(
    values: list[Any], ascending: bool = True, nulls_first: bool | None = None
) -> list[Any]:
    """Sort an array. By default, NULLs sort as the smallest values."""
    non_null = [value for value in values if value is not None]
    non_null.sort(key=lambda value: (value != value, value), reverse=not ascending)
    nulls = [None] * (len(values) - len(non_null))
    before = ascending if nulls_first is None else nulls_first
    return [*nulls, *non_null] if before else [*non_null, *nulls]


@builtin("ARRAY_POSITION", "array, any", DataTypes.INT(), coercion="elements")
def array_position(values: list[Any], value: Any) -> int:
    """Return the 1-based position of the first occurrence of a value, or 0 if it is absent."""
    return _index(values, value) + 1


@builtin("ARRAY_REVERSE", "array", first)
def array_reverse(values: list[Any]) -> list[Any]:
    """Return an array in reverse order."""
    return values[::-1]


def _joined_type(types: Sequence[DataType]) -> DataType | None:
    return DataTypes.STRING() if types[0].parameters[0].name in ("NULL", *STRING_TYPES) else None


@builtin("ARRAY_JOIN", "array, text, text?", _joined_type)
def array_join(values: list[Any], separator: str, for_null: str | None = None) -> str:
    """Join an array's strings with a separator, replacing NULLs with `for_null` or skipping
    them.
    """
    texts = [for_null if value is None else value for value in values]
    return separator.join([text for text in texts if text is not None])


def _element_type(types: Sequence[DataType]) -> DataType | None:
    return _sorted_type(types) and with_nullability(types[0].parameters[0], True)


@builtin("ARRAY_MAX", "array", _element_type, may_be_null=True)
def array_max(values: list[Any]) -> Any:
    """Return the largest non-NULL element of an array."""
    return max([value for value in values if value is not None], default=None)


@builtin("ARRAY_MIN", "array", _element_type, may_be_null=True)
def array_min(values: list[Any]) -> Any:
    """Return the smallest non-NULL element of an array."""
    return min([value for value in values if value is not None], default=None)


@builtin("MAP_KEYS", "map", lambda types: DataTypes.ARRAY(types[0].parameters[0]))
def map_keys(values: dict[Any, Any]) -> list[Any]:
    """Return the keys of a map as an array."""
    return list(values)


@builtin("MAP_VALUES", "map", lambda types: DataTypes.ARRAY(types[0].parameters[1]))
def map_values(values: dict[Any, Any]) -> list[Any]:
    """Return the values of a map as an array."""
    return list(values.values())


def _entries_type(types: Sequence[DataType]) -> DataType:
    key, value = types[0].parameters
    return DataTypes.ARRAY(RowType([RowField("key", key), RowField("value", value)]))


@builtin("MAP_ENTRIES", "map", _entries_type)
def map_entries(values: dict[Any, Any]) -> list[tuple[Any, Any]]:
    """Return the entries of a map as an array of key-value rows."""
    return list(values.items())


@builtin(
    "MAP_FROM_ARRAYS",
    "array, array",
    lambda types: DataTypes.MAP(types[0].parameters[0], types[1].parameters[0]),
)
def map_from_arrays(keys: list[Any], values: list[Any]) -> dict[Any, Any]:
    """Pair each key with the value at its position."""
    if len(keys) != len(values):
        raise SqlError(
            f"MAP_FROM_ARRAYS requires arrays of equal length, got {len(keys)} and {len(values)}"
        )
    return _map_of(keys, values)


@builtin("MAP_UNION", "map, map*", common_type, coercion="common")
def map_union(*maps: dict[Any, Any]) -> dict[Any, Any]:
    """Merge maps. For a duplicate key, the last map takes precedence."""
    return {key: value for mapping in maps for key, value in mapping.items()}
