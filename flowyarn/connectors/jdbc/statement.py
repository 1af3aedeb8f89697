"""The SQL statement of a JDBC sink: parameter binding, execution and error reporting."""

from __future__ import annotations

import datetime
import logging
import re
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any, Final

from flowyarn.common.java_format import java_float
from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo, TypeInformation, Types, is_instant
from flowyarn.common.types import Row
from flowyarn.connectors.jdbc.database import Database, reason_of
from flowyarn.connectors.jdbc.placeholders import with_placeholders
from flowyarn.connectors.jdbc.values import sqlite_parameter
from flowyarn.errors import FlowyarnError, OutputError, OutputTargetError
from flowyarn.records.batch import RecordBatch
from flowyarn.records.conversion import all_are, converter
from flowyarn.records.sql_values import utc_time
from flowyarn.system.text import short, shortened

_LATER_VALUES: Final = re.compile(r"\bON\s+DUPLICATE\s.*%s", re.IGNORECASE | re.DOTALL)
#: The types that the SQLite driver rejects. Unlike `==`, a name matches decimals of any precision.
_SQLITE_STRING_TYPES: Final = (str(Types.BIG_DEC()), str(Types.SQL_TIME()))

#: The statement parameters for one record.
Values = Sequence[Any]


class Statement:
    """A SQL statement in the driver's parameter style, with record-to-parameter conversion.

    Args:
        type_info: The record type that the sink requires.
        input_type: The actual type of the input records, if known.
    """

    def __init__(
        self,
        database: Database,
        sql: str,
        type_info: RowTypeInfo | TupleTypeInfo,
        input_type: TypeInformation | None = None,
    ) -> None:
        self.database = database
        self._original_sql = sql
        self.sql = with_placeholders(sql, database.kind, database.engine.dialect.paramstyle)
        if database.kind == "postgresql":
            # Silence psycopg's warnings, which only report the consequences of errors that it also
            # raises.
            logging.getLogger("psycopg").setLevel(logging.ERROR)
        # PyMySQL's `executemany` merges INSERTs into one multi-row statement and loses any
        # placeholders after `VALUES (...)`. A statement with such placeholders is therefore
        # executed once per record.
        in_mysql = database.kind in ("mysql", "mariadb")
        self._one_by_one = in_mysql and _LATER_VALUES.search(self.sql) is not None
        self._type_info = type_info
        self._as_tuples = Types.TUPLE(type_info.get_field_types())
        self._convert = None if input_type == type_info else converter(self._as_tuples)
        adapters = [_adapter(database, field_type) for field_type in type_info.get_field_types()]
        self._adapters = [(index, adapt) for index, adapt in enumerate(adapters) if adapt]

    def values_of(self, batch: RecordBatch) -> list[Values]:
        """Return the statement's positional parameters for each record of a batch.

        No other code modifies the returned sequences, so the caller can buffer them.

        Raises:
            TypeMismatchError: If a record does not match the sink's type.
        """
        if batch.has_columns and not batch.has_rows and batch.type_info == self._type_info:
            from flowyarn.records.arrow import rows_from_columns

            values: list[Values] = rows_from_columns(batch.columns(), self._as_tuples)
        else:
            values = batch.rows()
            if all_are(Row, values):
                values = list(map(tuple, map(attrgetter("_values"), values)))
            if self._convert is not None:
                values = self._convert(values)
        return list(map(self._adapted, values)) if self._adapters else values

    def _adapted(self, values: Values) -> Values:
        parameters = list(values)
        for index, adapt in self._adapters:
            if parameters[index] is not None:
                parameters[index] = adapt(parameters[index])
        return parameters

    def execute(self, cursor: Any, batch: Sequence[Values]) -> None:
        """Execute the statement for each record, in as few round trips as the driver allows."""
        if self._one_by_one:
            for values in batch:
                cursor.execute(self.sql, values)
        else:
            cursor.executemany(self.sql, batch)

    def error(self, error: Exception, record: Values | None) -> FlowyarnError:
        """Build the user-facing error for a failed write."""
        driver = self.database.driver
        is_record_error = isinstance(error, driver.DataError | driver.IntegrityError)
        subject = (
            "a record" if is_record_error or not isinstance(error, driver.Error) else "a statement"
        )
        detail = f"statement: {shortened(self._original_sql, 1000)}"
        message = f"the {self.database.address} rejected {subject}: {reason_of(error)}"
        if self.database.is_missing_name(error):
            return OutputTargetError(message, detail=detail, hint=self.database.missing_name_hint)
        if record is not None:
            detail += f"\nrecord: {short(tuple(record))}"
        return OutputError(message, detail=detail)

    def find_failing_record(
        self, connection: Any, batch: Sequence[Values]
    ) -> tuple[Values, Exception] | None:
        """Execute the records one at a time, and return the first that fails and its error.

        Returns None if no record fails. Nothing is committed.
        """
        cursor = connection.cursor()
        for values in batch:
            try:
                self.execute(cursor, [values])
            except Exception as error:  # a driver error, or a value that cannot be written
                return values, error
        return None


def _adapter(database: Database, field_type: TypeInformation) -> Callable[[Any], Any] | None:
    """Return the function that converts a field's values to parameters, if one is needed."""
    if is_instant(field_type):
        return _as_datetime
    if database.kind == "sqlite" and str(field_type) in _SQLITE_STRING_TYPES:
        return sqlite_parameter
    if field_type != Types.FLOAT():
        return None
    # Without these conversions, 0.1 would be stored as 0.10000000149 in a decimal column.
    if database.driver.__name__ == "psycopg":
        from psycopg.types.numeric import Float4

        return Float4
    if database.driver.__name__ == "pymysql":
        return lambda value: float(java_float(value, single=True))
    return None


def _as_datetime(instant: Any) -> Any:
    return utc_time(instant).replace(tzinfo=datetime.UTC)
