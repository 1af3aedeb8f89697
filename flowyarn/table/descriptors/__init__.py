"""Tables as programs described them until PyFlink 1.13: `pyflink.table.descriptors`.

t_env.connect(FileSystem().path("words.txt")).with_format(OldCsv()).with_schema(
    Schema().field("word", DataTypes.STRING())
).create_temporary_table("words")

A descriptor collects the options of Flink 1.10, which `connectors/old_options.py` makes today's.
"""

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
