"""The connectors of tables, by the names that they have in CREATE TABLE.

Packages add others by entry points of the group `flowyarn.connectors`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Any, Final

from flowyarn.common.watermark_strategy import WatermarkStrategy
from flowyarn.datastream import DataStream, DataStreamSink, StreamExecutionEnvironment
from flowyarn.datastream.transformations import parallelism_behind
from flowyarn.errors import SqlError
from flowyarn.records.data_types import DataType
from flowyarn.system.plugins import Plugins
from flowyarn.system.read_only import is_read_only, require_declaration
from flowyarn.system.text import nearest
from flowyarn.table.connectors.base import SINK_PARALLELISM, Connector, SinkChangelogMode
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.lookup import TableLookup
from flowyarn.table.table_descriptor import TableDescriptor

#: Connectors by their names in CREATE TABLE.
_CONNECTORS: Final = Plugins(
    "flowyarn.connectors",
    {
        "blackhole": "flowyarn.connectors.print_blackhole:Blackhole",
        "datagen": "flowyarn.connectors.datagen:DataGen",
        "delta": "flowyarn.connectors.delta.table:DeltaTable",
        "elasticsearch-7": "flowyarn.connectors.elasticsearch.table:ElasticsearchTable",
        "filesystem": "flowyarn.connectors.files.table:FileSystem",
        "hive": "flowyarn.connectors.hive.table:HiveTable",
        "iceberg": "flowyarn.connectors.iceberg.table:IcebergTable",
        "jdbc": "flowyarn.connectors.jdbc.table:JdbcTable",
        "kafka": "flowyarn.connectors.kafka.table:KafkaTable",
        "mysql-cdc": "flowyarn.connectors.cdc.mysql.table:MySqlCdc",
        "old-csv": "flowyarn.connectors.files.old_csv_table:OldCsvTable",
        "opensearch": "flowyarn.connectors.elasticsearch.table:OpenSearchTable",
        "postgres-cdc": "flowyarn.connectors.cdc.postgres.table:PostgresCdc",
        "print": "flowyarn.connectors.print_blackhole:Print",
        "upsert-kafka": "flowyarn.connectors.kafka.table:UpsertKafkaTable",
    },
)
#: Connectors in `plugins/` -> the package that has to be installed for each.
_ELSEWHERE: Final = {"clickhouse": "flowyarn-clickhouse", "mongodb": "flowyarn-mongodb"}


def _connector_of(table: TableDescriptor, name: str | None = None) -> Connector:
    """Return a table's connector. Pass `name` to plan a read or a write."""
    require_declaration(_factory(table.connector), "connector", table.connector)
    connector = _connector(table.connector)
    if table.pending or (name is not None and is_read_only() and connector.is_missing(table, name)):
        from flowyarn.table.connectors.pending import PendingTable

        return PendingTable(connector)
    return connector


@cache
def _connector(name: str) -> Connector:
    return _factory(name)()


@cache
def _factory(name: str) -> Callable[[], Connector]:
    factory: Callable[[], Connector] | None = _CONNECTORS.load(name)
    if factory is not None:
        return factory
    names = _CONNECTORS.names()
    hint = nearest(name, names) or (
        "a package can bring it: install that for this Python, or write one by "
        "docs/guides/writing-a-connector.md"
    )
    if name in _ELSEWHERE:
        package = _ELSEWHERE[name]
        hint = f"pip install {package}; in a checkout of flowyarn: pip install ./plugins/{package}"
    raise SqlError(
        f"there is no table connector {name!r}",
        detail=f"there are {', '.join(names)}",
        hint=hint,
    )


def check(table: TableDescriptor) -> None:
    """Say at once what is wrong with a table's connector or options.

    Raises:
        SqlError, ConfigurationError: something is.
    """
    _connector_of(table).check(table)


def hinted(table: TableDescriptor, options: Mapping[str, str]) -> TableDescriptor:
    """A table with the options of a hint in place of its own.

    Raises:
        SqlError: its connector does not have one of them.
    """
    changed = replace(table, options={**table.options, **options})
    _connector_of(table).check_keys(changed, options)
    return changed


def gives_changes(table: TableDescriptor) -> bool:
    """Whether a table's rows may be changed or taken back."""
    return _connector_of(table).gives_changes(table)


def gives_latest_rows(table: TableDescriptor) -> bool:
    """Whether a table only tells the latest row of each key."""
    return _connector_of(table).gives_latest_rows


def metadata_types(table: TableDescriptor) -> Mapping[str, DataType]:
    """The types in which a table's connector reads metadata."""
    return _connector_of(table).metadata_types


def gives_typed_values(table: TableDescriptor) -> bool:
    """Whether decimal numbers that are read have as many digits as their type."""
    return _connector_of(table).gives_typed_values(table)


def has_watermarks(table: TableDescriptor) -> bool:
    """Whether a table's source makes watermarks of its own."""
    return _connector_of(table).has_watermarks(table)


def narrowed(table: TableDescriptor, conditions: Sequence[Expression]) -> TableDescriptor:
    """A table, perhaps without rows for which a condition is not true."""
    return _connector_of(table).apply_filters(table, conditions)


def accepts(table: TableDescriptor) -> SinkChangelogMode:
    """Which changes can be written to a table."""
    return _connector_of(table).accepts(table)


def read(
    env: StreamExecutionEnvironment,
    table: TableDescriptor,
    name: str,
    watermarks: WatermarkStrategy | None,
) -> DataStream:
    """A table's rows: the data's columns, then metadata."""
    return _connector_of(table, name).read(env, table, name, watermarks)


def lookup(table: TableDescriptor, keys: Sequence[str]) -> TableLookup:
    """What asks for a table's rows by the values of columns.

    Raises:
        SqlError: the connector cannot.
    """
    return _connector_of(table).lookup(table, keys)


def write(rows: DataStream, table: TableDescriptor, name: str) -> DataStreamSink:
    """Write Rows, which are of the table's type, to it."""
    return _in_parallel(_connector_of(table, name).write(rows, table, name), rows, table)


def overwrite(
    rows: DataStream, table: TableDescriptor, name: str, partition: Sequence[Any] | None
) -> DataStreamSink:
    """The same, in place of what is there; see `Connector.overwrite`."""
    sink = _connector_of(table, name).overwrite(rows, table, name, partition)
    return _in_parallel(sink, rows, table)


def _in_parallel(sink: DataStreamSink, rows: DataStream, table: TableDescriptor) -> DataStreamSink:
    """As the table says; else rows stay where they are, and so in their order."""
    if SINK_PARALLELISM in table.options:
        sink.set_parallelism(int(table.options[SINK_PARALLELISM]))
    elif sink._transformation.parallelism is not None:
        return sink  # an option of the connector's own has said it
    elif (parallelism := parallelism_behind(rows._transformation)) is not None:
        sink.set_parallelism(parallelism)
    return sink


def between_times(table: TableDescriptor) -> str | None:
    """What is between date and time, if times are to be written as texts."""
    return _connector_of(table).between_times(table)


def prints(table: TableDescriptor) -> bool:
    """Whether rows are written as people read them."""
    return table.connector == "print"
