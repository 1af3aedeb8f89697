"""SQL dialects, as in `pyflink.table.sql_dialect`."""

from enum import Enum

__all__ = ["SqlDialect"]


class SqlDialect(Enum):
    """The SQL dialects that Flink defines. Only `DEFAULT` is supported."""

    DEFAULT = 0
    HIVE = 1
