"""What expressions work on: a value of each record, as a column.

A value is a column, or a constant that stands for all records: integers (with how far they reach),
floats and truth values in numpy arrays, texts in Arrow's, and lists of any of these.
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

#: The limit of integers with 64 bits, and that of integers that floats represent exactly (53 bits).
LONG: Final = 2**63
EXACT: Final = 2**53

_CONSTANTS: Final = (int, float, str, bool)


class NotVectorizable(Exception):
    """Columns of these types cannot be worked on; the text says why."""


class RowFallbackRequired(Exception):
    """The records of this batch have to go through the function itself."""


class Integers:
    """A column of integers.

    Attributes:
        values: of 64 bits.
        low, high: no value is beyond these.
    """

    __slots__ = ("high", "low", "values")

    def __init__(self, values: Array, low: int, high: int) -> None:
        if low < -LONG or high >= LONG:
            raise RowFallbackRequired("integers of more than 64 bits")
        self.values = values
        self.low = low
        self.high = high


#: A column or constant: Integers, an array of floats or truth values, an Arrow array of texts, a
#: constant, a tuple, or Lists.
Value = Any


class Lists:
    """A column of lists.

    Attributes:
        items: of all lists, one after the other; None if there are none.
        offsets: where each list starts, and where the last one ends.
    """

    __slots__ = ("items", "offsets")

    def __init__(self, items: Value, offsets: Array) -> None:
        self.items = items
        self.offsets = offsets

    @property
    def lengths(self) -> Array:
        """How many items each list has."""
        return np.diff(self.offsets)

    def item(self, index: int) -> Value:
        """One item of each list."""
        lengths = self.lengths
        if not np.all(lengths > index if index >= 0 else lengths >= -index):
            raise RowFallbackRequired("a list is too short")
        return chosen(self.items, (self.offsets[:-1] if index >= 0 else self.offsets[1:]) + index)

    def chosen(self, which: Array) -> Lists:
        """Some of the lists."""
        lengths = self.lengths[which]
        offsets = offsets_of(lengths)
        places = np.repeat(self.offsets[:-1][which] - offsets[:-1], lengths)
        return Lists(chosen(self.items, places + np.arange(offsets[-1])), offsets)


def offsets_of(lengths: Array) -> Array:
    """Where lists of some lengths start, and where the last one ends."""
    offsets = np.zeros(len(lengths) + 1, np.int64)
    np.cumsum(lengths, out=offsets[1:])
    return offsets


class Record:
    """Records whose fields are columns, each read when it is asked for.

    Args:
        fields: Arrow arrays, or values.
        names: of the fields, where they have some (Rows).
        readable: which columns hold their values as they are.
    """

    def __init__(
        self, fields: Sequence[Value], names: Sequence[str] | None = None, readable: Any = None
    ) -> None:
        self.fields = fields
        self._names = names
        self._readable = readable
        self._read: dict[int, Value] = {}

    def position(self, node: Field) -> int:
        """Where a field is."""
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
                raise NotVectorizable("a field is in an encoded form")
            self._read[position] = read_column(self.fields[position])
        return self._read[position]

    def chosen(self, which: Array) -> Record:
        """Some of the records, as `chosen` has it."""
        return _Chosen(self, which)


class _Chosen(Record):
    """Some of other records."""

    def __init__(self, records: Record, which: Array) -> None:
        super().__init__(records.fields, records._names)
        self._records = records
        self._which = which

    def __getitem__(self, position: int) -> Value:
        if position not in self._read:
            self._read[position] = chosen(self._records[position], self._which)
        return self._read[position]


def read_column(column: Value) -> Value:
    """A column as a value.

    Raises:
        Unfit: its type is none of those that expressions know.
        Inexact: it has nulls.
    """
    if not isinstance(column, pa.Array):
        return column
    if isinstance(column, pa.DictionaryArray):
        column = column.dictionary_decode()
    arrow_type = column.type
    if column.null_count:
        raise RowFallbackRequired("there are nulls")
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
    raise NotVectorizable(f"a column of the type {arrow_type}")


def kind_of(value: Value) -> str:
    """`int`, `float`, `bool`, `str`, `tuple` or `list`."""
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
    """Whether a value is the same for all records."""
    return type(value) in _CONSTANTS


def full(value: Value, length: int) -> Value:
    """A constant as a column; a column as it is."""
    if type(value) is int:
        if not -LONG <= value < LONG:
            raise NotVectorizable("an integer of more than 64 bits")
        return Integers(np.full(length, value, np.int64), value, value)
    if type(value) in (float, bool):
        return np.full(length, value)
    if type(value) is str:
        return pa.array([value], pa.string()).take(pa.array(np.zeros(length, np.int64)))
    return value


def column_of(value: Value, length: int) -> Value:
    """As `full`, for tuples too."""
    if isinstance(value, tuple):
        return tuple([column_of(item, length) for item in value])
    return full(value, length)


def to_arrow(value: Value, length: int) -> pa.Array:
    """A value as an Arrow array.

    Raises:
        Unfit: it is a tuple or a record.
    """
    value = full(value, length)
    if isinstance(value, Integers):
        return pa.array(value.values)
    if isinstance(value, np.ndarray):
        return pa.array(value)
    if isinstance(value, pa.Array):
        return value
    raise NotVectorizable("a record inside of records")


def chosen(value: Value, which: Array) -> Value:
    """The records for which an array is true, or those whose places it has."""
    if isinstance(value, Integers):
        return Integers(value.values[which], value.low, value.high)
    if isinstance(value, np.ndarray):
        return value[which]
    if isinstance(value, pa.Array):
        chosen = pa.array(which)
        return value.filter(chosen) if which.dtype == bool else value.take(chosen)
    if isinstance(value, tuple):
        return tuple([chosen(item, which) for item in value])
    return value.chosen(which) if isinstance(value, Record | Lists) else value


def merged(mask: Array, yes: Value, no: Value) -> Value:
    """One column of two: `yes` has the records where the mask is true, `no` the others."""
    if isinstance(yes, tuple) and isinstance(no, tuple) and len(yes) == len(no):
        return tuple([merged(mask, a, b) for a, b in zip(yes, no, strict=True)])
    value_kind = kind_of(yes)
    if value_kind != kind_of(no) or value_kind not in ("int", "float", "bool", "str"):
        raise NotVectorizable(f"{value_kind} or {kind_of(no)}, as the record says")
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
