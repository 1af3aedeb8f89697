"""Encodings of stored columns that preserve SQL's sort order.

NaN is greater than all other numbers, and -0.0 equals 0.0. Strings are ordered by code point, which
is the order of their UTF-8 bytes.

A *sort key* encodes the ORDER BY columns of a row as bytes that compare like the rows. For each
column, it has a byte (0 or 1) that places NULL first or last, followed by the value:

- A number is a big-endian integer with its sign bit flipped, so that negative numbers sort first.
  A DECIMAL has 16 bytes. Other fixed-size types have the 8 bytes of their `order_scores`.
- A string has 00 01 for each zero byte, and ends with 00 00. It thus precedes its extensions.
- An ARRAY or a ROW is the string of the sort keys of its elements or fields.

No value's encoding is a prefix of another, so a later column only breaks ties, and inverting the
bytes of a value yields DESC. A zero byte ends the key. Savepoints contain sort keys.

>>> from flowyarn.table import DataTypes
>>> columns, types = [pa.array([5]), pa.array([b"a"])], [DataTypes.BIGINT(), DataTypes.STRING()]
>>> (key,) = sort_keys(columns, types, [Order(0), Order(1, descending=True)], length=1)
>>> key.as_py() == bytes.fromhex("01 8000000000000005  01 9effff  00")
True
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice
from typing import Any, Final

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.errors import SqlError
from flowyarn.records.arrow import values_of
from flowyarn.records.data_types import DataType, RowType
from flowyarn.table.plan.ordering import Order
from flowyarn.table.runtime.fragments.columns import is_opaque
from flowyarn.table.runtime.stateful.arrays import (
    Ints,
    binary_column,
    non_null,
    numbers,
    offsets_of,
)
from flowyarn.table.runtime.stateful.layout import (
    concatenated,
    fixed_size_binary,
    to_column,
    to_values,
)

_SIGN_BIT: Final = np.iinfo(np.int64).min
_MAGNITUDE_BITS: Final = np.iinfo(np.int64).max


def order_scores(column: pa.Array) -> Ints:
    """Return integers that are ordered like the values. The scores of NULLs are arbitrary.

    The scores of binary values and decimals are ranks, which are valid only within the column.
    """
    if column.type == pa.binary() or pa.types.is_decimal(column.type):
        encoded = column.dictionary_encode(null_encoding="encode")
        ranks: Ints = numbers(pc.array_sort_indices(encoded.dictionary)).argsort()
        indices: Ints = numbers(encoded.indices)
        return ranks.take(indices)
    values = numbers(column)
    return _float_scores(values) if values.dtype.kind == "f" else values.astype(np.int64)


def _float_scores(values: npt.NDArray[Any]) -> Ints:
    """Reinterpret floats as integers, and reverse the order of the negative ones.

    A float has a sign and a magnitude, so its bits grow with its distance from zero.

    >>> _float_scores(np.array([-1e-323, -5e-324, -0.0, 0.0, 5e-324])).tolist()
    [-3, -2, 0, 0, 1]
    """
    with np.errstate(all="ignore"):
        # All NaNs become the same positive NaN, and adding 0.0 converts -0.0 to 0.0.
        bits = np.where(np.isnan(values), np.nan, values.astype(np.float64) + 0.0).view(np.int64)
    return np.where(bits < 0, bits ^ _MAGNITUDE_BITS, bits)


def sort_keys(
    columns: Sequence[pa.Array], types: Sequence[DataType], order: Sequence[Order], length: int
) -> pa.Array:
    """Return a binary column whose values are ordered like the rows.

    No key is a prefix of another key, and each key ends with a zero byte.
    """
    parts = []
    for part in order:
        column = columns[part.column]
        valid = non_null([column], length)
        parts.append(fixed_size_binary(valid == part.nulls_first))
        values = _ascending(column, types[part.column])
        parts.append(_inverted(values) if part.descending else values)
    return concatenated(*parts, fixed_size_binary(np.zeros(length, np.uint8)))


def _ascending(column: pa.Array, data_type: DataType) -> pa.Array:
    """Encode values so that no encoding is a prefix of another. All NULLs are encoded alike."""
    length = len(column)
    if is_opaque(data_type):
        column = _nested(column, data_type)
    if column.type == pa.binary():
        escaped = pc.replace_substring(column.fill_null(b""), b"\0", b"\0\1")
        return concatenated(escaped, fixed_size_binary(np.zeros(length, np.uint16)))
    if pa.types.is_decimal(column.type):
        # Arrow stores the less significant of the two 64-bit words first.
        words = numbers(column).view("<i8").reshape(length, 2)[:, ::-1].copy()
    else:
        words = order_scores(column).reshape(length, 1)
    words[:, 0] ^= _SIGN_BIT
    words[~non_null([column], length)] = 0
    return fixed_size_binary(words.astype(">i8"))


def _nested(column: pa.Array, data_type: DataType) -> pa.Array:
    """Concatenate the sort keys of the elements or fields, with NULLs first."""
    values = [value or () for value in to_values(column, data_type)]
    if isinstance(data_type, RowType):
        types = data_type.field_types()
        columns = [
            to_column([row[index] if row else None for row in values], field_type)
            for index, field_type in enumerate(types)
        ]
        return sort_keys(columns, types, list(map(Order, range(len(types)))), len(values))
    elements = [element for value in values for element in value]
    if not elements:
        return pa.array([b""] * len(values), pa.binary())
    if data_type.name != "ARRAY":
        raise SqlError(f"values of type {data_type} cannot be sorted")
    types = [data_type.parameters[0]]
    keys = iter(
        values_of(sort_keys([to_column(elements, *types)], types, [Order(0)], len(elements)))
    )
    return pa.array([b"".join(islice(keys, len(value))) for value in values], pa.binary())


def _inverted(column: pa.Array) -> pa.Array:
    return binary_column(offsets_of(column), ~np.frombuffer(column.buffers()[2], np.uint8))
