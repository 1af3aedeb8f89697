"""The legacy descriptor API of PyFlink 1.13 and earlier (`pyflink.table.descriptors`).

Descriptors collect Flink 1.10 options, which `connectors/old_options.py` translates to the current
options. A typical table definition looks like this:

    t_env.connect(FileSystem().path("words.txt")).with_format(OldCsv()).with_schema(
        Schema().field("word", DataTypes.STRING())
    ).create_temporary_table("words")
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
