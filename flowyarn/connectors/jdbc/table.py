"""The `jdbc` table connector."""

from __future__ import annotations

import logging
import sys
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any, Final

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.common.types import RowKind
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.jdbc.database import Database
from flowyarn.connectors.jdbc.filters import (
    Predicate,
    pushed_predicates,
    to_predicate,
    with_predicates,
)
from flowyarn.connectors.jdbc.identifiers import Identifiers
from flowyarn.connectors.jdbc.lookup import JdbcLookup
from flowyarn.connectors.jdbc.options import JdbcConnectionOptions, JdbcExecutionOptions
from flowyarn.connectors.jdbc.parameters import JdbcNumericBetweenParametersProvider
from flowyarn.connectors.jdbc.placeholders import with_placeholders
from flowyarn.connectors.jdbc.sink import JdbcSink
from flowyarn.connectors.jdbc.source import JdbcSource
from flowyarn.connectors.jdbc.statement import Statement, Values
from flowyarn.connectors.jdbc.table_options import (
    BUFFER_INTERVAL,
    BUFFER_MAX_ROWS,
    DRIVER,
    FETCH_SIZE,
    FILTER_POLICY,
    LOWER_BOUND,
    OLD_CACHE_MAX_ROWS,
    OLD_CACHE_MISSING_KEY,
    OLD_CACHE_TTL,
    OPTIONS,
    PARTITION_COLUMN,
    PARTITION_COUNT,
    PARTITION_OPTIONS,
    PASSWORD,
    QUOTE_IDENTIFIERS,
    RETRY_TIMEOUT,
    SINK_RETRIES,
    TABLE_NAME,
    UPPER_BOUND,
    URL,
    USERNAME,
)
from flowyarn.connectors.jdbc.values import time_units_of
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import InputError, SqlError
from flowyarn.records.batch import RecordBatch
from flowyarn.table.connectors import lookup_options
from flowyarn.table.connectors.base import Connector, FullLookup, SinkChangelogMode, TableLookup
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.table_descriptor import TableDescriptor

logger = logging.getLogger(__name__)

#: The kinds of databases to which filters are pushed down.
_FILTERING_KINDS: Final = ("postgresql", "mysql", "mariadb")
#: The values of `scan.fetch-size` that select the source's default.
_DEFAULT_FETCH_SIZES: Final = (0, -(2**31))

#: The size of a `PARTIAL` cache for which a table sets no limit, as version 0.1.0 allowed.
_DEFAULT_CACHE_ROWS: Final = 100_000


class JdbcTable(Connector):
    """A database table: a bounded source, a lookup source, and an append or upsert sink."""

    name = "jdbc"
    side_effect_free = True
    options = OPTIONS
    required = (URL.key, TABLE_NAME.key)
    unsupported_options = {
        "compatible-mode": "remove the option; for OceanBase in MySQL mode, use a jdbc:mysql: URL"
    }

    def check(self, table: TableDescriptor) -> None:
        """Validate the table options."""
        super().check(table)
        for group in (PARTITION_OPTIONS, (OLD_CACHE_MAX_ROWS, OLD_CACHE_TTL)):
            keys = [option.key for option in group]
            if 0 < len(table.options.keys() & keys) < len(keys):
                raise SqlError(f"{', '.join(keys[:-1])} and {keys[-1]} must be set together")

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """Return upsert mode if the table has a primary key, and insert-only mode otherwise."""
        return SinkChangelogMode.UPSERTS if table.schema.primary_key else SinkChangelogMode.INSERTS

    def _connection(self, table: TableDescriptor) -> JdbcConnectionOptions:
        builder = JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        builder.with_url(table.option(URL))
        if (username := table.option(USERNAME)) is not None:
            builder.with_user_name(username)
        if (password := table.option(PASSWORD)) is not None:
            builder.with_password(password)
        if (driver := table.option(DRIVER)) is not None:
            builder.with_driver_name(driver)
        builder.with_connection_check_timeout_seconds(_timeout_s(table))
        return builder.build()

    def lookup_settings(self, table: TableDescriptor) -> lookup_options.LookupSettings:
        """Translate the legacy cache options, and handle a cache without a limit or schedule."""
        options, kind = dict(table.options), table.option(lookup_options.CACHE)
        if kind == "PARTIAL" and not lookup_options.has_limit(options):
            options[lookup_options.MAX_ROWS.key] = str(_DEFAULT_CACHE_ROWS)
        elif kind == "FULL" and not lookup_options.has_schedule(options):
            # Flink's JDBC connector accepts FULL, and does not cache.
            logger.warning(
                "Ignoring 'lookup.cache' = 'FULL'; set '%s' to cache the table %s",
                lookup_options.RELOAD_INTERVAL.key,
                table.option(TABLE_NAME),
            )
            kind = options[lookup_options.CACHE.key] = "NONE"
        max_rows, ttl = table.option(OLD_CACHE_MAX_ROWS), table.option(OLD_CACHE_TTL)
        caches_misses = table.option(OLD_CACHE_MISSING_KEY)
        options = lookup_options.with_legacy_cache(options, max_rows, ttl, caches_misses)
        if kind != "NONE" and ttl is not None:
            # As in Flink, the newer options take precedence.
            logger.warning(
                "Ignoring '%s' and '%s' of the table %s; remove 'lookup.cache' to apply them",
                OLD_CACHE_MAX_ROWS.key,
                OLD_CACHE_TTL.key,
                table.option(TABLE_NAME),
            )
        return super().lookup_settings(replace(table, options=options))

    # --------------------------------------------------------------------------------- reading

    def apply_filters(
        self, table: TableDescriptor, conditions: Sequence[Expression]
    ) -> TableDescriptor:
        """Add the conditions that the database can evaluate to the table's queries."""
        predicates = [_predicate(table, condition) for condition in conditions]
        return with_predicates(table, [part for part in predicates if part is not None])

    def evaluates_filter(self, table: TableDescriptor, condition: Expression) -> bool:
        return _predicate(table, condition) is not None

    def projection(self, table: TableDescriptor, names: Collection[str]) -> Collection[str]:
        """Select at least one column, which a SELECT statement requires."""
        return names or table.schema.primary_key or [table.schema.physical_fields[0].name]

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        return env.from_source(self._source(table), watermarks, name)

    def _source(self, table: TableDescriptor) -> JdbcSource:
        quote = _identifiers(table).column
        columns = ", ".join([quote(field.name) for field in table.schema.physical_fields])
        sql = f"SELECT {columns} FROM {_table_sql(table)}"
        builder = (
            JdbcSource.builder()
            .set_db_url(table.option(URL))
            .set_type_information(table.schema.row_type().to_type_info())
        )
        if (username := table.option(USERNAME)) is not None:
            builder.set_username(username)
        if (password := table.option(PASSWORD)) is not None:
            builder.set_password(password)
        builder.set_connection_check_timeout_seconds(_timeout_s(table))
        if table.option(FETCH_SIZE) not in _DEFAULT_FETCH_SIZES:
            builder.set_result_set_fetch_size(table.option(FETCH_SIZE))
        predicates = pushed_predicates(table)
        conditions = [predicate.sql for predicate in predicates]
        builder._set_filter_values([value for part in predicates for value in part.parameters])
        column = table.option(PARTITION_COLUMN)
        if column is not None:
            conditions.append(f"{quote(column)} BETWEEN ? AND ?")
            lower, upper, count = (
                table.option(option) or 0 for option in (LOWER_BOUND, UPPER_BOUND, PARTITION_COUNT)
            )
            provider = JdbcNumericBetweenParametersProvider(lower, upper).of_batch_num(count)
            builder.set_jdbc_parameter_values_provider(provider)
        if conditions:
            sql += f" WHERE {' AND '.join(conditions)}"
        # An ORDER BY clause in a subquery does not define the order of the scan.
        time_units = time_units_of(table.schema.physical_fields)
        return builder.set_sql(sql).build()._for_table(time_units)

    def full_lookup(self, table: TableDescriptor) -> FullLookup:
        # Like a lookup by key, the cache includes the rows outside the bounds of a scan.
        options = {key: text for key, text in table.options.items() if key != PARTITION_COLUMN.key}
        return FullLookup(self._source(replace(table, options=options))._read_all)

    def lookup(self, table: TableDescriptor, keys: Sequence[str]) -> TableLookup:
        return JdbcLookup(
            Database(self._connection(table), InputError),
            _identifiers(table),
            table.option(TABLE_NAME),
            table.schema.read_fields,
            keys,
            pushed_predicates(table),
        )

    # --------------------------------------------------------------------------------- writing

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        """Insert rows, or upsert and delete them if the table has a primary key."""
        type_info = rows.get_type()
        assert isinstance(type_info, RowTypeInfo)
        max_rows = table.option(BUFFER_MAX_ROWS)
        execution = (
            JdbcExecutionOptions.builder()
            .with_batch_size(max_rows if max_rows > 0 else sys.maxsize)
            .with_batch_interval_ms(table.option(BUFFER_INTERVAL).to_millis())
            .with_max_retries(table.option(SINK_RETRIES))
            .build()
        )
        arguments = _statement(table, type_info), type_info, self._connection(table), execution
        if not table.schema.primary_key:
            return rows.sink_to(JdbcSink.sink(*arguments))
        quote, names = _identifiers(table).column, type_info.get_field_names()
        keys = [quote(key_name) for key_name in table.schema.primary_key]
        condition = " AND ".join([f"{key} = ?" for key in keys])
        delete = f"DELETE FROM {_table_sql(table)} WHERE {condition}"
        positions = [names.index(key_name) for key_name in table.schema.primary_key]
        return rows.sink_to(_ChangesSink(delete, positions, *arguments))


class _ChangesSink(JdbcSink):
    """A JDBC sink that applies deletions in addition to upserts.

    Args:
        delete: The statement that deletes a row by its key.
        keys: The positions of the key fields in a row.
    """

    def __init__(self, delete: str, keys: Sequence[int], *more: Any) -> None:
        super().__init__(*more)
        self._delete = delete
        self._keys = tuple(keys)

    def _statement(self, input_type: TypeInformation | None) -> Statement:
        return _Changes(
            self._delete, self._keys, self._database, self._sql, self._type_info, input_type
        )


class _Key(tuple[Any, ...]):
    """The key values of a row to delete."""


class _Changes(Statement):
    """An upsert statement paired with a delete statement."""

    def __init__(self, delete: str, keys: Sequence[int], *more: Any) -> None:
        super().__init__(*more)
        database = self.database
        self._delete = with_placeholders(delete, database.kind, database.engine.dialect.paramstyle)
        self._keys = keys

    def values_of(self, batch: RecordBatch) -> list[Values]:
        """Return the parameters of each row, or only its key if the row is a retraction."""
        values = super().values_of(batch)
        if batch.has_columns and not batch.has_rows:
            return values
        retraction_kinds = (RowKind.DELETE, RowKind.UPDATE_BEFORE)
        return [
            _Key(self._key(value)) if row.get_row_kind() in retraction_kinds else value
            for value, row in zip(values, batch.rows(), strict=True)
        ]

    def _key(self, values: Values) -> tuple[Any, ...]:
        return tuple([values[key] for key in self._keys])

    def execute(self, cursor: Any, batch: Sequence[Values]) -> None:
        """Apply the last change of each key as an upsert or a delete."""
        # Keep the order of the last changes, because the database can treat two keys as equal.
        latest: dict[tuple[Any, ...], Values] = {}
        for change in batch:
            key = change if isinstance(change, _Key) else self._key(change)
            latest.pop(key, None)
            latest[key] = change
        deleted = [change for change in latest.values() if isinstance(change, _Key)]
        written = [change for change in latest.values() if not isinstance(change, _Key)]
        if deleted:
            cursor.executemany(self._delete, deleted)
        if written:
            super().execute(cursor, written)


def _dialect(table: TableDescriptor) -> str:
    url = table.option(URL).removeprefix("jdbc:")
    return url.partition(":")[0].partition("+")[0]


def _identifiers(table: TableDescriptor) -> Identifiers:
    return Identifiers(_dialect(table), table.option(QUOTE_IDENTIFIERS))


def _timeout_s(table: TableDescriptor) -> int:
    return table.option(RETRY_TIMEOUT).to_millis() // 1000


def _predicate(table: TableDescriptor, condition: Expression) -> Predicate | None:
    if table.option(FILTER_POLICY) == "NEVER" or _dialect(table) not in _FILTERING_KINDS:
        return None
    return to_predicate(condition, table, _identifiers(table))


def _table_sql(table: TableDescriptor) -> str:
    return _identifiers(table).table(table.option(TABLE_NAME))


def _statement(table: TableDescriptor, kind: RowTypeInfo) -> str:
    """Build the INSERT statement, as an upsert if the table has a primary key."""
    quote = _identifiers(table).column
    names, keys = kind.get_field_names(), table.schema.primary_key
    columns = ", ".join(map(quote, names))
    placeholders = ", ".join("?" * len(names))
    sql = f"INSERT INTO {_table_sql(table)} ({columns}) VALUES ({placeholders})"
    if not keys:
        return sql
    if _dialect(table) in ("mysql", "mariadb"):
        # The key is updated too, because a collation can match a key with another spelling.
        sets = ", ".join([f"{column} = VALUES({column})" for column in map(quote, names)])
        return f"{sql} ON DUPLICATE KEY UPDATE {sets}"
    changed = [quote(name) for name in names if name not in keys]
    key_columns = ", ".join(map(quote, keys))
    if not changed:
        return f"{sql} ON CONFLICT ({key_columns}) DO NOTHING"
    sets = ", ".join([f"{column} = EXCLUDED.{column}" for column in changed])
    return f"{sql} ON CONFLICT ({key_columns}) DO UPDATE SET {sets}"
