"""Change data capture (CDC) sources: `PostgresIncrementalSource` and `MySqlSource`.

Requires the `cdc` extra. The class names follow Flink CDC's Java API, because Flink
CDC has no Python API. In SQL, use `'connector' = 'postgres-cdc'` or `'mysql-cdc'`, which produce
rows instead of strings.
"""

from flowyarn.connectors.cdc.debezium import JsonDebeziumDeserializationSchema, StartupOptions
from flowyarn.connectors.cdc.mysql.source import MySqlSource, MySqlSourceBuilder
from flowyarn.connectors.cdc.postgres.source import (
    PostgresIncrementalSource,
    PostgresSourceBuilder,
)

__all__ = [
    "JsonDebeziumDeserializationSchema",
    "MySqlSource",
    "MySqlSourceBuilder",
    "PostgresIncrementalSource",
    "PostgresSourceBuilder",
    "StartupOptions",
]
