"""PyFlink-compatible import path for file sources and sinks."""

from typing import TYPE_CHECKING

from flowyarn.common.serialization import BulkWriterFactory, RowDataBulkWriterFactory
from flowyarn.connectors.files.compactors import (
    ConcatFileCompactor,
    FileCompactor,
    FileCompactStrategy,
    IdenticalFileCompactor,
)
from flowyarn.connectors.files.sink import FileSink, StreamingFileSink
from flowyarn.connectors.files.sink_config import (
    BucketAssigner,
    DefaultRollingPolicy,
    OnCheckpointRollingPolicy,
    OutputFileConfig,
    RollingPolicy,
)
from flowyarn.datastream.pyflink_exports import all_names
from flowyarn.io.file_source import (
    BulkFormat,
    FileEnumeratorProvider,
    FileSource,
    FileSourceBuilder,
    FileSplitAssignerProvider,
    StreamFormat,
)

__all__ = [
    "BucketAssigner",
    "BulkFormat",
    "BulkWriterFactory",
    "ConcatFileCompactor",
    "DefaultRollingPolicy",
    "FileCompactStrategy",
    "FileCompactor",
    "FileEnumeratorProvider",
    "FileSink",
    "FileSource",
    "FileSourceBuilder",
    "FileSplitAssignerProvider",
    "IdenticalFileCompactor",
    "OnCheckpointRollingPolicy",
    "OutputFileConfig",
    "RollingPolicy",
    "RowDataBulkWriterFactory",
    "StreamFormat",
    "StreamingFileSink",
]

if not TYPE_CHECKING:
    __getattr__ = all_names(__name__)
