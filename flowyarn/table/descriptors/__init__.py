"""Tables as programs described them until PyFlink 1.13: `pyflink.table.descriptors`.

t_env.connect(FileSystem().path("words.txt")).with_format(OldCsv()).with_schema(
    Schema().field("word", DataTypes.STRING())
).create_temporary_table("words")

A descriptor collects the options of Flink 1.10, which `connectors/old_options.py` makes today's.
"""

from typing import Any, Final

from flowyarn.table.descriptors.columns import Rowtime, Schema
from flowyarn.table.descriptors.options import (
    ConnectorDescriptor,
    Csv,
    CustomConnectorDescriptor,
    CustomFormatDescriptor,
    Descriptor,
    FileSystem,
    FormatDescriptor,
    Json,
    Kafka,
    OldCsv,
)
from flowyarn.table.descriptors.tables import ConnectTableDescriptor

__all__ = [
    "ConnectTableDescriptor",
    "ConnectorDescriptor",
    "Csv",
    "CustomConnectorDescriptor",
    "CustomFormatDescriptor",
    "Descriptor",
    "FileSystem",
    "FormatDescriptor",
    "Json",
    "Kafka",
    "OldCsv",
    "Rowtime",
    "Schema",
]

#: Descriptors that are not here -> what there is instead.
_ABSENT: Final = {
    "Avro": "write CREATE TABLE with 'format' = 'avro'",
    "Elasticsearch": "write CREATE TABLE with 'connector' = 'elasticsearch-7'",
    "HBase": "flowyarn has no connector to HBase yet",
}


def __getattr__(name: str) -> Any:
    if name in _ABSENT:
        raise ImportError(f"there is no descriptor {name}: {_ABSENT[name]}")
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
