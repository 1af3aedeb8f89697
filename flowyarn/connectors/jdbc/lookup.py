"""The lookup source of the `jdbc` table connector.

Only the database knows which rows match a key, because its collations and types define equality.
A lookup query therefore returns each row with bit masks of the keys that the row matches. Unlike a
union of one query per key, this query reads a table without an index only once. Integers
compare the same way everywhere, so integer keys skip the masks, which double the cost of a query.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from ctypes import c_float
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.jdbc.database import Database
from flowyarn.connectors.jdbc.filters import Predicate
from flowyarn.connectors.jdbc.identifiers import Identifiers
from flowyarn.connectors.jdbc.query import execute_query, read_error
from flowyarn.connectors.jdbc.values import (
    sqlite_parameter,
    time_units_of,
    typed_rows,
    use_text_values,
)
from flowyarn.errors import InputError
from flowyarn.records.data_types import DataType, RowField
from flowyarn.table.connectors.base import TableLookup
from flowyarn.table.runtime.operators.lookup_cache import Record

if TYPE_CHECKING:
    from sqlalchemy import Connection

#: The maximum number of keys per lookup query.
_KEYS_MAX: Final = 200
#: The number of keys per bit mask, which must fit into a 32-bit integer.
_MASK_BITS: Final = 30

_INTEGER_TYPES: Final = ("TINYINT", "SMALLINT", "INT", "BIGINT")


class _TransientQueryError(InputError):
    """A lookup query has failed, and may succeed on a new connection."""


class JdbcLookup(TableLookup):
    """A lookup source that queries rows by their key columns, on one connection.

    Args:
        table_name: The value of the `table-name` option.
        fields: The columns to return.
        keys: The names of the key columns.
        predicates: Additional conditions that the rows must satisfy.
    """

    def __init__(
        self,
        database: Database,
        identifiers: Identifiers,
        table_name: str,
        fields: Sequence[RowField],
        keys: Sequence[str],
        predicates: Sequence[Predicate] = (),
    ) -> None:
        self._database = database
        self._connection: Connection | None = None
        self._predicates = predicates
        self._fields = tuple(fields)
        self._table = identifiers.table(table_name)
        self._columns = ", ".join([identifiers.column(field.name) for field in fields])
        self._condition = " AND ".join([f"{identifiers.column(key)} = ?" for key in keys])
        self._key_positions = [[field.name for field in fields].index(key) for key in keys]
        self._key_types = [fields[position].data_type for position in self._key_positions]
        self._needs_masks = any(key_type.name not in _INTEGER_TYPES for key_type in self._key_types)

    def rows(self, keys: Sequence[Record]) -> dict[Record, list[Record]]:
        """Return the matching rows for each key.

        Raises:
            InputError: If the query fails or the database is unreachable.
        """
        from sqlalchemy import exc

        try:
            if self._connection is None:
                self._connection = self._database.engine.connect()
                use_text_values(self._connection)
            # An open transaction would hold locks, and hide later changes in MySQL.
            with self._connection.begin():
                return self._query_rows(self._connection, keys)
        except exc.DBAPIError as wrapped:
            self.close()
            error = wrapped.orig
            assert isinstance(error, Exception)
            sql = f"SELECT {self._columns} FROM {self._table} WHERE {self._condition}"
            failure = read_error(self._database, error, f"statement: {sql}")
            if self._database.is_retryable(error):
                failure = _TransientQueryError(failure.message, detail=failure.detail)
            raise failure from error

    def is_transient(self, error: Exception) -> bool:
        """Return whether to repeat a query. Connection attempts have their own retries."""
        return isinstance(error, _TransientQueryError)

    def close(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def _query_rows(
        self, connection: Connection, keys: Sequence[Record]
    ) -> dict[Record, list[Record]]:
        rows_by_key: dict[Record, list[Record]] = {}
        width = len(self._fields)
        names = [field.name for field in self._fields]
        types = [field.data_type.to_type_info() for field in self._fields]
        time_units = time_units_of(self._fields)
        has_masks = self._needs_masks or any(
            type(value) is not int for key in keys for value in key
        )
        for start in range(0, len(keys), _KEYS_MAX):
            key_chunk = keys[start : start + _KEYS_MAX]
            parameters = [
                _parameter(self._database.kind, data_type, value)
                for key in key_chunk
                for data_type, value in zip(self._key_types, key, strict=True)
            ]
            if has_masks:
                parameters *= 2  # for the masks and for the filter
            parameters += [value for part in self._predicates for value in part.parameters]
            sql = self._sql(len(key_chunk), has_masks)
            result = execute_query(connection, sql, parameters)
            convert = typed_rows(self._database, result, types, names, time_units)
            results = result.fetchall()
            rows = map(tuple, convert([row[:width] for row in results]))
            for row, result_row in zip(rows, results, strict=True):
                if has_masks:
                    matches = [key_chunk[index] for index in _key_indexes(result_row[width:])]
                else:
                    matches = [tuple([row[position] for position in self._key_positions])]
                for key in matches:
                    rows_by_key.setdefault(key, []).append(row)
        return rows_by_key

    def _sql(self, key_count: int, has_masks: bool) -> str:
        columns = [self._columns, *(self._masks(key_count) if has_masks else ())]
        condition = " OR ".join([f"({self._condition})"] * key_count)
        condition = " AND ".join([f"({condition})", *[part.sql for part in self._predicates]])
        return f"SELECT {', '.join(columns)} FROM {self._table} WHERE {condition}"

    def _masks(self, key_count: int) -> list[str]:
        bits = [
            f"CASE WHEN {self._condition} THEN {1 << index % _MASK_BITS} ELSE 0 END"
            for index in range(key_count)
        ]
        return [
            f"{' + '.join(bits[start : start + _MASK_BITS])} AS key_mask_{start}"
            for start in range(0, key_count, _MASK_BITS)
        ]


def _key_indexes(masks: Sequence[Any]) -> Iterator[int]:
    """Yield the indexes of the keys whose bits are set."""
    for number, mask in enumerate(map(int, masks)):
        while mask:
            bit = mask.bit_length() - 1
            yield number * _MASK_BITS + bit
            mask ^= 1 << bit


def _parameter(kind: str, column_type: DataType, value: Any) -> Any:
    """Convert a key value to a parameter for a kind of database."""
    if isinstance(value, datetime.datetime):
        if kind == "postgresql":
            # A string takes the column's type. `timestamp` ignores the offset, and `timestamptz`
            # needs it to be independent of the session's time zone.
            return f"{value}+00:00"
        if column_type.name == "TIMESTAMP_LTZ":
            value = value.replace(tzinfo=datetime.UTC)
    if kind == "sqlite":
        return sqlite_parameter(value)
    # The database widens a single-precision column to compare it with a parameter.
    return c_float(value).value if column_type.name == "FLOAT" else value
