"""Relational database connector: `JdbcSource` and `JdbcSink`.

Requires the `jdbc` extra. The connector uses PyFlink's class names and accepts JDBC
URLs, but it connects through SQLAlchemy rather than JDBC. SQLAlchemy and the drivers are loaded
when a database is accessed, not when this module is imported.
"""

from flowyarn.connectors.jdbc.options import (
    JdbcConnectionOptions,
    JdbcExactlyOnceOptions,
    JdbcExecutionOptions,
)
from flowyarn.connectors.jdbc.parameters import (
    JdbcGenericParameterValuesProvider,
    JdbcNumericBetweenParametersProvider,
    JdbcParameterValuesProvider,
)
from flowyarn.connectors.jdbc.sink import JdbcSink
from flowyarn.connectors.jdbc.source import JdbcSource, JdbcSourceBuilder

__all__ = [
    "JdbcConnectionOptions",
    "JdbcExactlyOnceOptions",
    "JdbcExecutionOptions",
    "JdbcGenericParameterValuesProvider",
    "JdbcNumericBetweenParametersProvider",
    "JdbcParameterValuesProvider",
    "JdbcSink",
    "JdbcSource",
    "JdbcSourceBuilder",
]
