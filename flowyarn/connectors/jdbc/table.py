"""The connector `jdbc`: tables of databases."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any, Final

from flowyarn.common.typeinfo import RowTypeInfo, TypeInformation
from flowyarn.common.types import RowKind
from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.connectors.jdbc.database import Database, reason_of
from flowyarn.connectors.jdbc.options import JdbcConnectionOptions, JdbcExecutionOptions
from flowyarn.connectors.jdbc.parameters import JdbcNumericBetweenParametersProvider
from flowyarn.connectors.jdbc.placeholders import with_placeholders
from flowyarn.connectors.jdbc.query import Query, record_maker
from flowyarn.connectors.jdbc.sink import JdbcSink
from flowyarn.connectors.jdbc.source import JdbcSource
from flowyarn.connectors.jdbc.statement import Statement, Values
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.errors import InputError, SqlError
from flowyarn.records.batch import RecordBatch
from flowyarn.table.connectors.base import Connector, SinkChangelogMode, milliseconds, number
from flowyarn.table.formats import base as formats
from flowyarn.table.runtime.evaluation.types import record_type
from flowyarn.table.runtime.operators.lookup import LookupCache, TableLookup
from flowyarn.table.table_descriptor import TableDescriptor

_CACHE: Final = "lookup.partial-cache."
_CACHE_OPTIONS: Final = (
    f"{_CACHE}max-rows",
    f"{_CACHE}expire-after-write",
    f"{_CACHE}expire-after-access",
    f"{_CACHE}cache-missing-key",
)
#: Options of the lookup cache -> their names in Flink 1.15 and earlier.
_OLD_CACHE_OPTIONS: Final = {
    "lookup.cache.max-rows": _CACHE_OPTIONS[0],
    "lookup.cache.ttl": _CACHE_OPTIONS[1],
    "lookup.cache.caching-missing-key": _CACHE_OPTIONS[3],
}
_PARTITION: Final = "scan.partition."
_TIMEOUT: Final = "connection.max-retry-timeout"
#: One query looks up at most this many keys.
_KEYS_MAX: Final = 200


class JdbcTable(Connector):
    """Rows that are there when the job reads them; with a primary key, rows that are replaced."""

    name = "jdbc"
    side_effect_free = True
    options = (
        "url",
        "table-name",
        "username",
        "password",
        "driver",
        _TIMEOUT,
        "scan.partition.column",
        "scan.partition.num",
        "scan.partition.lower-bound",
        "scan.partition.upper-bound",
        "scan.fetch-size",
        # Only Java's driver needs it, which would fetch all rows at once otherwise.
        "scan.auto-commit",
        "lookup.cache",
        "lookup.max-retries",
        *_CACHE_OPTIONS,
        *_OLD_CACHE_OPTIONS,
        "sink.buffer-flush.max-rows",
        "sink.buffer-flush.interval",
        "sink.max-retries",
    )
    required = ("url", "table-name")

    def check(self, table: TableDescriptor) -> None:
        """Say what is wrong with the options."""
        super().check(table)
        parts = [key for key in table.options if key.startswith(_PARTITION)]
        if parts and len(parts) < 4:
            raise SqlError(
                "scan.partition.column, num, lower-bound and upper-bound belong together"
            )
        self._cache(table)

    def accepts(self, table: TableDescriptor) -> SinkChangelogMode:
        """The latest row of each key, if there is a key."""
        return SinkChangelogMode.UPSERTS if table.schema.primary_key else SinkChangelogMode.INSERTS

    def _connection(self, table: TableDescriptor) -> JdbcConnectionOptions:
        builder = JdbcConnectionOptions.JdbcConnectionOptionsBuilder()
        builder.with_url(table.options["url"])
        if "username" in table.options:
            builder.with_user_name(table.options["username"])
        if "password" in table.options:
            builder.with_password(table.options["password"])
        if "driver" in table.options:
            builder.with_driver_name(table.options["driver"])
        if _TIMEOUT in table.options:
            builder.with_connection_check_timeout_seconds(milliseconds(table, _TIMEOUT) // 1000)
        return builder.build()

    def _cache(self, table: TableDescriptor) -> LookupCache:
        """What lookups remember. Older tables only say how much, and for how long."""
        options = dict(table.options)
        for old, new in _OLD_CACHE_OPTIONS.items():
            if old in options:
                options = {new: options[old], "lookup.cache": "PARTIAL", **options}
        table = replace(table, options=options)
        cache_kind = options.get("lookup.cache", "NONE").upper()
        if cache_kind not in ("NONE", "PARTIAL"):
            raise SqlError(f"lookup.cache is NONE or PARTIAL, not {cache_kind!r}")
        given = [key for key in _CACHE_OPTIONS if key in options]
        if cache_kind == "NONE":
            if given:
                raise SqlError(f"{given[0]} has no effect without 'lookup.cache' = 'PARTIAL'")
            return LookupCache()
        written_s, read_s = (
            milliseconds(table, key) / 1000 if key in given else math.inf
            for key in _CACHE_OPTIONS[1:3]
        )
        missing = formats.is_true({_CACHE_OPTIONS[3]: "true", **options}, _CACHE_OPTIONS[3])
        return LookupCache(number(table, _CACHE_OPTIONS[0], 100_000), written_s, read_s, missing)

    # --------------------------------------------------------------------------------- reading

    def read(
        self,
        env: StreamExecutionEnvironment,
        table: TableDescriptor,
        name: str,
        watermarks: WatermarkStrategy | None,
    ) -> DataStream:
        quote = _quoting(table)
        columns = ", ".join([quote(field.name) for field in table.schema.physical_fields])
        sql = f"SELECT {columns} FROM {_named(table)}"
        builder = (
            JdbcSource.builder()
            .set_db_url(table.options["url"])
            .set_type_information(table.schema.row_type().to_type_info())
        )
        if "username" in table.options:
            builder.set_username(table.options["username"])
        if "password" in table.options:
            builder.set_password(table.options["password"])
        if "scan.fetch-size" in table.options:
            builder.set_result_set_fetch_size(number(table, "scan.fetch-size", 0))
        column = table.options.get("scan.partition.column")
        if column is not None:
            sql += f" WHERE {quote(column)} BETWEEN ? AND ?"
            lower, upper, count = (
                number(table, f"{_PARTITION}{one}", 0)
                for one in ("lower-bound", "upper-bound", "num")
            )
            provider = JdbcNumericBetweenParametersProvider(lower, upper).of_batch_num(count)
            builder.set_jdbc_parameter_values_provider(provider)
        source = builder.set_sql(sql).build()
        return env.from_source(source, watermarks, name)

    def lookup(self, table: TableDescriptor, keys: Sequence[str]) -> TableLookup:
        database = Database(self._connection(table), InputError)
        retries = number(table, "lookup.max-retries", 3)
        return _Lookup(table, database, keys, self._cache(table), retries)

    # --------------------------------------------------------------------------------- writing

    def write(self, rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
        """Insert rows, or replace those with the same key."""
        type_info = rows.get_type()
        assert isinstance(type_info, RowTypeInfo)
        execution = (
            JdbcExecutionOptions.builder()
            .with_batch_size(number(table, "sink.buffer-flush.max-rows", 100))
            .with_batch_interval_ms(milliseconds(table, "sink.buffer-flush.interval", "1 s"))
            .with_max_retries(number(table, "sink.max-retries", 3))
            .build()
        )
        arguments = _statement(table, type_info), type_info, self._connection(table), execution
        if not table.schema.primary_key:
            return rows.sink_to(JdbcSink.sink(*arguments))
        quote, names = _quoting(table), type_info.get_field_names()
        keys = [quote(one) for one in table.schema.primary_key]
        delete = f"DELETE FROM {_named(table)} WHERE {' AND '.join([f'{key} = ?' for key in keys])}"
        positions = [names.index(one) for one in table.schema.primary_key]
        return rows.sink_to(_ChangesSink(delete, positions, *arguments))


class _Lookup:
    """Finds rows by the values of some columns."""

    def __init__(
        self,
        table: TableDescriptor,
        database: Database,
        keys: Sequence[str],
        cache: LookupCache,
        retries: int,
    ) -> None:
        self.cache = cache
        self._retries = retries
        quote, fields = _quoting(table), table.schema.read_fields
        columns = ", ".join([quote(field.name) for field in fields])
        self._sql = f"SELECT {columns} FROM {_named(table)} WHERE "
        self._one = f"({' AND '.join([f'{quote(key)} = ?' for key in keys])})"
        self._places = [[field.name for field in fields].index(key) for key in keys]
        self._database = database
        self._type = record_type([field.data_type for field in fields])

    def rows(self, keys: Sequence[tuple[Any, ...]]) -> dict[tuple[Any, ...], list[tuple[Any, ...]]]:
        """The rows of each key.

        Raises:
            InputError: the database does not give them.
        """
        from sqlalchemy.exc import DBAPIError

        for retry in range(self._retries + 1):
            try:
                return self._found(keys)
            except DBAPIError as wrapped:
                error = wrapped.orig
                assert isinstance(error, Exception)
                if retry == self._retries or not self._database.may_pass(error):
                    raise InputError(
                        f"the {self._database.address} cannot be read: {reason_of(error)}",
                        detail=f"statement: {self._sql}{self._one}",
                    ) from error
        raise AssertionError("unreachable")

    def _found(
        self, keys: Sequence[tuple[Any, ...]]
    ) -> dict[tuple[Any, ...], list[tuple[Any, ...]]]:
        rows_of: dict[tuple[Any, ...], list[tuple[Any, ...]]] = {}
        engine = self._database.engine
        with engine.connect() as connection:
            for start in range(0, len(keys), _KEYS_MAX):
                some = keys[start : start + _KEYS_MAX]
                sql = self._sql + " OR ".join([self._one] * len(some))
                parameters = tuple([value for key in some for value in key])
                result = connection.exec_driver_sql(
                    with_placeholders(sql, engine.dialect.paramstyle), parameters
                )
                query = Query(self._database, sql, self._type, None, 0, False)
                for row in record_maker(query, list(result.keys()))(result.fetchall()):
                    key = tuple([row[place] for place in self._places])
                    rows_of.setdefault(key, []).append(row)
        return rows_of


class _ChangesSink(JdbcSink):
    """Also deletes rows.

    Args:
        delete: the statement that deletes one, by its key.
        keys: the positions of its values in rows.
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
    """The values of a row's key that is to be deleted."""


class _Changes(Statement):
    """Two statements: one writes rows, and one deletes them."""

    def __init__(self, delete: str, keys: Sequence[int], *more: Any) -> None:
        super().__init__(*more)
        self._delete = with_placeholders(delete, self.database.engine.dialect.paramstyle)
        self._keys = keys

    def values_of(self, batch: RecordBatch) -> list[Values]:
        """Rows' values, and the keys of those that go."""
        values = super().values_of(batch)
        if not batch.has_rows:
            return values
        gone = (RowKind.DELETE, RowKind.UPDATE_BEFORE)
        return [
            _Key(self._key(value)) if row.get_row_kind() in gone else value
            for value, row in zip(values, batch.rows(), strict=True)
        ]

    def _key(self, values: Values) -> tuple[Any, ...]:
        return tuple([values[key] for key in self._keys])

    def execute(self, cursor: Any, batch: Sequence[Values]) -> None:
        """Write what is the latest of each key, and delete what went."""
        latest = {one if isinstance(one, _Key) else self._key(one): one for one in batch}
        deleted = [one for one in latest.values() if isinstance(one, _Key)]
        written = [one for one in latest.values() if not isinstance(one, _Key)]
        if deleted:
            cursor.executemany(self._delete, deleted)
        if written:
            super().execute(cursor, written)


def _dialect(table: TableDescriptor) -> str:
    url = table.options["url"].removeprefix("jdbc:")
    return url.partition(":")[0].partition("+")[0]


def _quoting(table: TableDescriptor) -> Callable[[str], str]:
    """What writes names as the database has them."""
    mark = "`" if _dialect(table) in ("mysql", "mariadb") else '"'
    return lambda name: f"{mark}{name.replace(mark, mark * 2)}{mark}"


def _named(table: TableDescriptor) -> str:
    """The table's name, which may have its schema in front."""
    quote = _quoting(table)
    return ".".join([quote(part) for part in table.options["table-name"].split(".")])


def _statement(table: TableDescriptor, kind: RowTypeInfo) -> str:
    """INSERT; with a primary key it replaces the row of the same key."""
    quote = _quoting(table)
    names, keys = kind.get_field_names(), table.schema.primary_key
    columns = ", ".join(map(quote, names))
    sql = f"INSERT INTO {_named(table)} ({columns}) VALUES ({', '.join('?' * len(names))})"
    if not keys:
        return sql
    changed = [quote(name) for name in names if name not in keys]
    if _dialect(table) in ("mysql", "mariadb"):
        changed = changed or [quote(keys[0])]
        return f"{sql} ON DUPLICATE KEY UPDATE {', '.join([f'{x} = VALUES({x})' for x in changed])}"
    key_columns = ", ".join(map(quote, keys))
    if not changed:
        return f"{sql} ON CONFLICT ({key_columns}) DO NOTHING"
    sets = ", ".join([f"{one} = EXCLUDED.{one}" for one in changed])
    return f"{sql} ON CONFLICT ({key_columns}) DO UPDATE SET {sets}"
