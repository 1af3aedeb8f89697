"""ClickHouse source and sink connectors for flowyarn.

In SQL, use `CREATE TABLE ... WITH ('connector' = 'clickhouse', ...)`. In the DataStream API, use
`ClickHouseSource` and `ClickHouseSink`.
"""

from flowyarn_clickhouse.server import ClickHouse
from flowyarn_clickhouse.sink import ClickHouseSink
from flowyarn_clickhouse.source import ClickHouseSource

__all__ = ["ClickHouse", "ClickHouseSink", "ClickHouseSource"]
