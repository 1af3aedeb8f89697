"""Columnar values that vectorized expressions operate on.

A value is either a column or a constant that applies to all records. Integers (with their bounds),
floats and booleans are stored in NumPy arrays, and strings in Arrow arrays. A column can also
contain lists of these types.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import pyarrow as pa

from flowyarn.common.types import Row
from flowyarn.expressions.tree import Field

if TYPE_CHECKING:
    import numpy.typing as npt

    Array = npt.NDArray[Any]

#: The bounds of 64-bit integers and of integers that floats represent exactly (53 bits).
LONG: Final = 2**63
EXACT: Final = 2**53

_CONSTANTS: Final = (int, float, str, bool)


class NotVectorizable(Exception):
    """The expression cannot be vectorized for these column types. The message has the reason."""


class RowFallbackRequired(Exception):
    """This batch must be processed by calling the original function for each record."""


class Integers:
    """A column of integers.

    Attributes:
        values: The values as 64-bit integers.
        low: An inclusive lower bound of the values.
        high: An inclusive upper bound of the values.
    """

    __slots__ = ("high", "low", "values")

    def __init__(self, values: Array, low: int, high: int) -> None:
        if low < -LONG or high >= LONG:
            raise RowFallbackRequired("integers may exceed 64 bits")
        self.values = values
        self.low = low
        self.high = high


#: A column or a constant: `Integers`, a NumPy array of floats or booleans, an Arrow string array, a
#: Python scalar, a tuple, `Lists` or a `Record`.
Value = Any


class Lists:
    """A column of lists.

    Attributes:
        items: The concatenated items of all lists, or None if there are no items.
        offsets: The start offset of each list, followed by the end offset of the last list.
    """

    __slots__ = ("items", "offsets")

    def __init__(self, items: Value, offsets: Array) -> None:
        self.items = items
        self.offsets = offsets

    @property
    def lengths(self) -> Array:
        """The length of each list."""
        return np.diff(self.offsets)

    def item(self, index: int) -> Value:
        """Return the item at `index` of each list."""
        lengths = self.lengths
        if not np.all(lengths > index if index >= 0 else lengths >= -index):
            raise RowFallbackRequired("list index out of range")
        return chosen(self.items, (self.offsets[:-1] if index >= 0 else self.offsets[1:]) + index)

    def chosen(self, selection: Array) -> Lists:
        """Return the lists selected by a boolean mask or an index array."""
        lengths = self.lengths[selection]
        offsets = offsets_of(lengths)
        places = np.repeat(self.offsets[:-1][selection] - offsets[:-1], lengths)
        return Lists(chosen(self.items, places + np.arange(offsets[-1])), offsets)


def offsets_of(lengths: Array) -> Array:
    """Return the start offsets of lists with these lengths, plus the final end offset."""
    offsets = np.zeros(len(lengths) + 1, np.int64)
    np.cumsum(lengths, out=offsets[1:])
    return offsets


class Record:
    """A batch of records whose field columns are converted on first access.

    Args:
        fields: One Arrow array or `Value` per field.
        names: The field names if the records are rows, otherwise None.
        readable: One flag per field that is false if expressions must not read the column, for
            example because it stores big integers as strings. None means that all columns are
            readable.
    """

    def __init__(
        self, fields: Sequence[Value], names: Sequence[str] | None = None, readable: Any = None
    ) -> None:
        self.fields = fields
        self._names = names
        self._readable = readable
        self._read: dict[int, Value] = {}

    def position(self, node: Field) -> int:
        """Return the index of the field that `node` accesses."""
        field = node.field
        if isinstance(field, str):
            if self._names is None or field not in self._names:
                raise NotVectorizable(f"the records have no field {field!r}")
            if node.attribute and hasattr(Row, field):
                raise NotVectorizable(f"{field!r} is an attribute of every Row")
            return self._names.index(field)
        if not -len(self.fields) <= field < len(self.fields):
            raise NotVectorizable(f"the records have no field {field}")
        return field % len(self.fields)

    def __getitem__(self, position: int) -> Value:
        if position not in self._read:
            if self._readable is not None and not self._readable[position]:
                raise NotVectorizable("cannot read an encoded field")
            self._read[position] = read_column(self.fields[position])
        return self._read[position]

    def chosen(self, selection: Array) -> Record:
        """Return the records selected by a boolean mask or an index array."""
        return _Chosen(self, selection)


class _Chosen(Record):
    """A lazily evaluated selection from a batch of records."""

    def __init__(self, records: Record, selection: Array) -> None:
        super().__init__(records.fields, records._names)
        self._records = records
        self._selection = selection

    def __getitem__(self, position: int) -> Value:
        if position not in self._read:
            self._read[position] = chosen(self._records[position], self._selection)
        return self._read[position]


def read_column(column: Value) -> Value:
    """Convert an Arrow array to a `Value`. Other values are returned unchanged.

    Raises:
        NotVectorizable: If expressions do not support the column's type.
        RowFallbackRequired: If the column contains nulls.
    """
    if not isinstance(column, pa.Array):
        return column
    if isinstance(column, pa.DictionaryArray):
        column = column.dictionary_decode()
    arrow_type = column.type
    if column.null_count:
        raise RowFallbackRequired("the column contains nulls")
    if pa.types.is_integer(arrow_type) and arrow_type != pa.uint64():
        values = column.to_numpy().astype(np.int64, copy=False)
        low, high = (int(values.min()), int(values.max())) if len(values) else (0, 0)
        return Integers(values, low, high)
    if pa.types.is_floating(arrow_type):
        return column.to_numpy().astype(np.float64, copy=False)
    if pa.types.is_boolean(arrow_type):
        return column.to_numpy(zero_copy_only=False)
    if pa.types.is_string(arrow_type) or pa.types.is_large_string(arrow_type):
        return column.cast(pa.string()) if pa.types.is_large_string(arrow_type) else column
    raise NotVectorizable(f"unsupported column type {arrow_type}")


def kind_of(value: Value) -> str:
    """Return the type name of a value, such as `int`, `float`, `bool`, `str` or `list`."""
    if isinstance(value, Integers):
        return "int"
    if isinstance(value, Lists):
        return "list"
    if isinstance(value, np.ndarray):
        return "bool" if value.dtype.kind == "b" else "float"
    if isinstance(value, pa.Array):
        return "str"
    return type(value).__name__


def is_constant(value: Value) -> bool:
    """Return whether a value is a constant rather than a column."""
    return type(value) in _CONSTANTS


def full(value: Value, length: int) -> Value:
    """Broadcast a constant to `length` rows. A column is returned unchanged."""
    if type(value) is int:
        if not -LONG <= value < LONG:
            raise NotVectorizable("an integer constant exceeds 64 bits")
        return Integers(np.full(length, value, np.int64), value, value)
    if type(value) in (float, bool):
        return np.full(length, value)
    if type(value) is str:
        return pa.array([value], pa.string()).take(pa.array(np.zeros(length, np.int64)))
    return value


def column_of(value: Value, length: int) -> Value:
    """Broadcast a value like `full`, including the elements of tuples."""
    if isinstance(value, tuple):
        return tuple([column_of(item, length) for item in value])
    return full(value, length)


def to_arrow(value: Value, length: int) -> pa.Array:
    """Convert a value to an Arrow array.

    Raises:
        NotVectorizable: If the value is a tuple, a record or a column of lists.
    """
    value = full(value, length)
    if isinstance(value, Integers):
        return pa.array(value.values)
    if isinstance(value, np.ndarray):
        return pa.array(value)
    if isinstance(value, pa.Array):
        return value
    raise NotVectorizable("nested records and lists are not supported")


def chosen(value: Value, selection: Array) -> Value:
    """Return the rows of a value that a boolean mask or an index array selects."""
    if isinstance(value, Integers):
        return Integers(value.values[selection], value.low, value.high)
    if isinstance(value, np.ndarray):
        return value[selection]
    if isinstance(value, pa.Array):
        rows = pa.array(selection)
        return value.filter(rows) if selection.dtype == bool else value.take(rows)
    if isinstance(value, tuple):
        return tuple([chosen(item, selection) for item in value])
    return value.chosen(selection) if isinstance(value, Record | Lists) else value


def merged(mask: Array, yes: Value, no: Value) -> Value:
    """Interleave two columns, taking from `yes` where `mask` is true and `no` elsewhere.

    Each column contains only the values for its own positions.
    """
    if isinstance(yes, tuple) and isinstance(no, tuple) and len(yes) == len(no):
        return tuple([merged(mask, a, b) for a, b in zip(yes, no, strict=True)])
    value_kind = kind_of(yes)
    if value_kind != kind_of(no) or value_kind not in ("int", "float", "bool", "str"):
        raise NotVectorizable(f"cannot combine branches of type {value_kind} and {kind_of(no)}")
    count = int(np.count_nonzero(mask))
    yes, no = full(yes, count), full(no, len(mask) - count)
    if value_kind == "str":
        places = np.empty(len(mask), np.int64)
        places[mask] = np.arange(count)
        places[~mask] = np.arange(count, len(mask))
        return pa.concat_arrays([yes, no]).take(pa.array(places))
    if value_kind == "int":
        column = np.empty(len(mask), np.int64)
        column[mask], column[~mask] = yes.values, no.values
        return Integers(column, min(yes.low, no.low), max(yes.high, no.high))
    column = np.empty(len(mask), yes.dtype)
    column[mask], column[~mask] = yes, no
    return column
