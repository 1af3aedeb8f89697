"""The columns that stateful operators process, and the packed rows that they store.

A *stored column* has the Arrow type of its SQL type, with three exceptions that make it exact.
Strings are binary, because Python strings may contain unpaired surrogates. Day-time intervals are
in microseconds. Nested and RAW values are *opaque*, which means that they are pickled.

A *packed row* is one `bytes` value. It consists of an optional prefix, the binary values, and a
fixed-size trailer. The trailer has each column's value or length in little-endian order, followed
by one NULL bit per column. Savepoints contain packed rows, so a change needs a new `VERSION`.

This row has the bytes of "hi", the number 7, the length 2, a zero for the NULL, and the NULL bits:

>>> columns = [pa.array([7], pa.int16()), pa.array([b"hi"]), pa.array([None], pa.int8())]
>>> (row,) = Packer([column.type for column in columns]).pack(columns, length=1)
>>> row == bytes.fromhex("6869 0700 02000000 00 04")
True

A row is decoded from its end, so the length of the prefix is not stored.
"""

from __future__ import annotations

import io
import math
import pickle
from array import array
from collections.abc import Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from flowyarn.errors import StateError, TypeMismatchError
from flowyarn.native.compiled import extension
from flowyarn.records.arrow import arrow_schema, values_of
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.records.flat_columns import layouts_of
from flowyarn.records.sql_columns import converted
from flowyarn.records.sql_types import arrow_type, record_type
from flowyarn.system import cloudpickle_io
from flowyarn.table.functions.canonical_values import canonical, is_nested
from flowyarn.table.functions.type_rules import FLOATS, STRING_TYPES
from flowyarn.table.runtime.fragments.columns import is_opaque
from flowyarn.table.runtime.stateful.arrays import (
    Flags,
    Ints,
    binary_column,
    column_of,
    group_ids,
    non_null,
    numbers,
    numpy_type,
    offsets_of,
    take,
)

#: The version of the packed rows, the sort keys and the values that contain them.
VERSION: Final = 1

_BINARY: Final = pa.binary()
_STRING: Final = pa.string()
_EMPTY: Final = binary_column(np.zeros(2), b"")[0]
#: Arrow's binary columns have 32-bit offsets.
_COLUMN_BYTES_MAX: Final = 2**31 - 1


class Changelog(NamedTuple):
    """Rows as stored columns, with the numeric row kind of each row.

    Attributes:
        partials: The two columns that a local aggregation has added, if any. See `PartialRecords`.
    """

    columns: list[pa.Array]
    kinds: npt.NDArray[np.int8]
    partials: Sequence[pa.Array] = ()

    @property
    def sizes(self) -> Ints:
        """The number of input rows that each row represents."""
        return numbers(self.partials[0]) if self.partials else np.ones(self.length, np.int64)

    @property
    def length(self) -> int:
        """The number of rows."""
        return len(self.kinds)

    @property
    def is_retraction(self) -> Flags:
        """Whether each row is an UPDATE_BEFORE or a DELETE, which are the odd row kinds."""
        return (self.kinds & 1).astype(np.bool_)

    @property
    def signs(self) -> Ints:
        """-1 for each retraction, and 1 for each other row."""
        return 1 - 2 * (self.kinds & 1).astype(np.int64)

    def select(self, indices: Ints) -> Changelog:
        """Return the rows at ascending, distinct indices."""
        if len(indices) == self.length:
            return self
        return Changelog(
            take(self.columns, indices), self.kinds[indices], take(self.partials, indices)
        )


def stored_type(data_type: DataType) -> pa.DataType:
    """Return the Arrow type of a stored column."""
    if is_opaque(data_type) or data_type.name in STRING_TYPES:
        return _BINARY
    return pa.duration("us") if data_type.name == "INTERVAL_DAY_TIME" else arrow_type(data_type)


def to_column(values: Sequence[Any], data_type: DataType) -> pa.Array:
    """Convert Python values to a stored column.

    Raises:
        TypeMismatchError: If a value does not have the type.
    """
    if is_opaque(data_type):
        values = [None if value is None else _pickled(value) for value in values]
    try:
        return pa.array(values, stored_type(data_type))
    except UnicodeEncodeError:
        return pa.array([text and text.encode(errors="surrogatepass") for text in values], _BINARY)
    except (TypeError, ValueError, OverflowError) as error:
        raise TypeMismatchError(
            f"a column of type {data_type} contains a value that does not have this type",
            detail=str(error),
            hint="make the values of the stream or function match its declared type, or declare "
            "another type",
        ) from None


def _pickled(value: Any) -> bytes:
    stream = io.BytesIO()
    pickler = pickle.Pickler(stream, 5)
    pickler.fast = True  # without a memo, equal values usually have equal pickles
    try:
        pickler.dump(value)
    except (pickle.PicklingError, AttributeError, RecursionError, TypeError, ValueError):
        return cloudpickle_io.dumps(value, "a value of a query", purpose="stored in state")
    return stream.getvalue()


def to_values(column: pa.Array, data_type: DataType) -> list[Any]:
    """Convert a stored column to Python values."""
    if is_opaque(data_type):
        return [data and pickle.loads(data) for data in values_of(column)]
    if data_type.name not in STRING_TYPES:
        return values_of(column)
    try:
        return values_of(_cast(column, _STRING))
    except pa.ArrowInvalid:
        strings = values_of(column)
        return [None if data is None else data.decode(errors="surrogatepass") for data in strings]


def _cast(column: pa.Array, kind: pa.DataType) -> pa.Array:
    """Return `column.cast(kind)`, with a fifth of its fixed cost for binary to string."""
    if kind != _STRING or column.type != _BINARY:
        return column.cast(kind)
    strings = column.view(_STRING)
    strings.validate(full=True)
    return strings


def is_exact(data_type: DataType) -> bool:
    """Return whether equal values of a type are always stored as equal bytes."""
    return not is_opaque(data_type) and data_type.name not in FLOATS


def concatenated(*columns: pa.Array) -> pa.Array:
    """Concatenate binary columns without NULLs row by row."""
    return pc.call_function("binary_join_element_wise", [*columns, _EMPTY])


def fixed_size_binary(rows: npt.NDArray[Any]) -> pa.Array:
    """Return a binary column with the bytes of each element, or each row, of an array."""
    data = np.ascontiguousarray(rows).view(np.uint8).reshape(-1)
    return binary_column(np.arange(len(rows) + 1) * (len(data) // max(len(rows), 1)), data)


class Packer:
    """Converts between columns of Arrow types and packed rows."""

    def __init__(self, types: Sequence[pa.DataType]) -> None:
        self._types = list(types)
        self._binary = [index for index, kind in enumerate(types) if kind == _BINARY]
        fields: list[Any] = [
            (str(index), "<i4" if kind == _BINARY else numpy_type(kind))
            for index, kind in enumerate(types)
        ]
        self._trailer = np.dtype([*fields, ("nulls", "u1", (len(types) // 8 + 1,))])
        self._layouts = layouts_of(types)

    def pack(
        self, columns: Sequence[pa.Array], length: int, prefixes: pa.Array | None = None
    ) -> list[bytes]:
        """Pack `length` rows. `unpack` ignores the binary `prefixes`."""
        if length and self._layouts and (kernel := extension("columns")):
            # The kernel reads the buffers unchecked, and `python -O` would remove an assertion.
            types = [part.type for part in columns]
            if layouts_of(types) != self._layouts:
                raise TypeError(f"cannot pack columns of the types {types} as {self._types}")
            if prefixes is not None and prefixes.type != _BINARY:
                raise TypeError(f"prefixes must be binary, got {prefixes.type}")
            packed: list[bytes] = kernel.pack(columns, self._layouts, length, prefixes)
            return packed
        return self._pack_with_numpy(columns, length, prefixes)

    def _pack_with_numpy(
        self, columns: Sequence[pa.Array], length: int, prefixes: pa.Array | None
    ) -> list[bytes]:
        trailers = np.zeros(length, self._trailer)
        parts = [] if prefixes is None else [prefixes]
        for index, column in enumerate(columns if length else ()):
            field = trailers[str(index)]
            if index in self._binary:
                offsets = offsets_of(column)
                field[:] = offsets[1:] - offsets[:-1]
                parts.append(column.fill_null(_EMPTY) if column.null_count else column)
            else:
                field[:] = numbers(column)
                if field.dtype.kind == "f":
                    field[np.isnan(field)] = math.nan
            if column.null_count:
                nulls = ~non_null([column], length)
                field[nulls] = np.zeros((), field.dtype)
                trailers["nulls"][:, index // 8] |= nulls.view(np.uint8) << index % 8
        if parts and length:
            return values_of(concatenated(*parts, fixed_size_binary(trailers)))
        rows: list[bytes] = trailers.view(f"V{self._trailer.itemsize}").tolist()
        return rows

    def unpack(self, rows: Sequence[bytes]) -> list[pa.Array]:
        """Return the columns of packed rows.

        Raises:
            StateError: If the rows exceed the size of an Arrow column.
        """
        if not rows:
            return [pa.nulls(0, kind) for kind in self._types]
        if (size := sum(map(len, rows))) > _COLUMN_BYTES_MAX:
            raise StateError(
                f"an operator needs {size} bytes of its state at once, but the limit is 2 GiB",
                hint="select fewer or smaller columns, or use a key with more distinct values",
            )
        if self._layouts and (kernel := extension("columns")):
            return [
                pa.Array.from_buffers(
                    kind, len(rows), [None if part is None else pa.py_buffer(part) for part in data]
                )
                for kind, data in zip(self._types, kernel.unpack(rows, self._layouts), strict=True)
            ]
        return self._unpack_with_numpy(rows)

    def _unpack_with_numpy(self, rows: Sequence[bytes]) -> list[pa.Array]:
        """Concatenate the rows, and select the binary values from the parts of that buffer.

        With two binary columns and a trailer T of 9 bytes, each column has every third part:

            data     ab  c  T  d   efg  T
            offsets  0   2  3  12  13   16
            part     0   1  2  3   4
        """
        data, width, length = b"".join(rows), self._trailer.itemsize, len(rows)
        trailer_starts = np.fromiter(map(len, rows), np.int64, length).cumsum() - width
        # Element n of this view is `data[n : n + width]`.
        ranges = np.ndarray(len(data) - width + 1, f"V{width}", data, strides=(1,))
        trailers = ranges[trailer_starts].view(self._trailer)
        offsets = np.empty((length, len(self._binary) + 1), np.int32)
        offsets[:, -1] = trailer_starts
        for part, index in reversed(list(enumerate(self._binary))):
            offsets[:, part] = offsets[:, part + 1] - trailers[str(index)]
        parts = binary_column(offsets.reshape(-1), data) if self._binary else None
        columns, null_bits = [], np.bitwise_or.reduce(trailers["nulls"]).tolist()
        for index, kind in enumerate(self._types):
            valid, bit = None, 1 << index % 8
            if null_bits[index // 8] & bit:
                valid = trailers["nulls"][:, index // 8] & bit == 0
            if parts is not None and index in self._binary:
                positions = np.arange(self._binary.index(index), offsets.size, offsets.shape[1])
                columns.append(parts.take(column_of(positions, valid=valid)))
            else:
                columns.append(column_of(trailers[str(index)].copy(), kind, valid))
        return columns


class Layout(Packer):
    """Converts between the records of a relation, stored columns and packed rows.

    Args:
        types: The types of the columns.
        has_kinds: Whether the records end with a row kind.
    """

    def __init__(self, types: Sequence[DataType], has_kinds: bool = False) -> None:
        super().__init__([stored_type(data_type) for data_type in types])
        self.types = list(types)
        self.has_kinds = has_kinds
        self._record_type = record_type([*types, *[DataTypes.TINYINT(False)] * has_kinds])
        #: The schema of columnar records, or None if Arrow cannot hold every value.
        self._schema: pa.Schema | None = None
        names = [data_type.name for data_type in types]
        if types and not any(map(is_opaque, types)) and "INTERVAL_DAY_TIME" not in names:
            self._schema = arrow_schema(self._record_type)
            self._record_types = self._schema.types  # pyarrow creates the list on each access

    def changelog(self, batch: RecordBatch) -> Changelog:
        """Convert a non-empty batch of records."""
        width = len(self.types)
        columns = self._stored_columns(batch)
        if columns is None:
            fields = list(zip(*batch.rows(), strict=True))
            columns = list(map(to_column, fields, self.types))
            kinds = np.array(fields[width], np.int8) if self.has_kinds else None
        else:
            kinds = numbers(columns[width]) if self.has_kinds else None
        return Changelog(columns[:width], np.zeros(len(batch), np.int8) if kinds is None else kinds)

    def _stored_columns(self, batch: RecordBatch) -> list[pa.Array] | None:
        if self._schema is None or not batch.has_columns:
            return None
        try:
            columns = list(map(converted, batch.columns().columns, self._record_types))
        except (pa.ArrowException, ArithmeticError, TypeError, ValueError):
            return None
        return [part.view(_BINARY) if part.type == _STRING else part for part in columns]

    def records(self, changelog: Changelog, times_ms: Ints | None = None) -> RecordBatch:
        """Convert stored columns to a batch of records with optional timestamps."""
        timestamps = None if times_ms is None else array("q", times_ms.tobytes())
        if self._schema is not None:
            try:
                columns = [
                    column if column.type == kind else _cast(column, kind)
                    for column, kind in zip(changelog.columns, self._record_types, strict=False)
                ]
            except pa.ArrowInvalid:
                pass  # a string is not valid UTF-8
            else:
                columns += [column_of(changelog.kinds, pa.int8())] if self.has_kinds else []
                batch = pa.RecordBatch.from_arrays(columns, schema=self._schema)
                return RecordBatch.from_columns(batch, self._record_type, timestamps)
        fields = list(map(to_values, changelog.columns, self.types))
        fields += [changelog.kinds.tolist()] if self.has_kinds else []
        rows = list(zip(*fields, strict=True)) if fields else [()] * changelog.length
        return RecordBatch.from_rows(rows, timestamps, type_info=self._record_type, private=True)

    def keys(self, changelog: Changelog, indices: Sequence[int]) -> tuple[list[Any], Ints]:
        """Return the distinct keys in the columns `indices`, and the position of each row's key.

        The keys are in order of first occurrence. They equal the keys by which the exchange has
        partitioned the records, so that the state follows the records after rescaling.
        """
        columns = [changelog.columns[index] for index in indices]
        types = [self.types[index] for index in indices]
        groups, firsts = group_ids(columns, changelog.length)
        if not indices:
            return [0] * len(firsts), groups
        fields = list(map(to_values, take(columns, firsts), types))
        for index, data_type in enumerate(types):
            if data_type.name in FLOATS:  # a dict finds NaN only by identity
                fields[index] = [value if value == value else math.nan for value in fields[index]]
        keys: list[Any] = fields[0] if len(fields) == 1 else list(zip(*fields, strict=True))
        if any(map(is_nested, types)):
            keys = [frozenset((canonical(key),)) for key in zip(*fields, strict=True)]
        if all(map(is_exact, types)):
            return keys, groups
        positions: dict[Any, int] = {}
        regrouped = np.array([positions.setdefault(key, len(positions)) for key in keys], np.int64)
        return list(positions), regrouped[groups]

    @cached_property
    def is_exact(self) -> bool:
        """Whether equal rows are always packed to equal bytes."""
        return all(map(is_exact, self.types))

    def has_variants(self, row: bytes) -> bool:
        """Return whether a row with other bytes may equal a packed row as a SQL value."""
        return not self.is_exact and any(
            is_opaque(data_type) or (data_type.name in FLOATS and column[0].as_py() == 0)
            for column, data_type in zip(self.unpack([row]), self.types, strict=True)
        )

    def find(self, row: bytes, rows: Sequence[bytes]) -> int:
        """Return the index of a packed row that equals `row` as a SQL value, or -1."""
        if row in rows:
            return rows.index(row)
        if not rows or not self.has_variants(row):
            return -1
        fields = map(to_values, self.unpack([row, *rows]), self.types)
        form, *forms = map(canonical, zip(*fields, strict=True))
        return forms.index(form) if form in forms else -1
