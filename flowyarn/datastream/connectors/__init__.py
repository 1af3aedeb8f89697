"""PyFlink-compatible import paths for the sources and sinks in `flowyarn.connectors`.

The main classes from `file_system`, `number_seq`, `kafka` and `jdbc` can also be imported from this
package. They are loaded on first access.
"""

from typing import TYPE_CHECKING, Any

from flowyarn.io.base import DeliveryGuarantee, Sink, Source

if TYPE_CHECKING:
    from flowyarn.datastream.connectors.file_system import (
        BucketAssigner,
        BulkFormat,
        DefaultRollingPolicy,
        FileEnumeratorProvider,
        FileSink,
        FileSource,
        FileSourceBuilder,
        FileSplitAssignerProvider,
        OutputFileConfig,
        RollingPolicy,
        StreamFormat,
        StreamingFileSink,
    )
    from flowyarn.datastream.connectors.number_seq import NumberSequenceSource

__all__ = [
    "BucketAssigner",
    "BulkFormat",
    "DefaultRollingPolicy",
    "DeliveryGuarantee",
    "FileEnumeratorProvider",
    "FileSink",
    "FileSource",
    "FileSourceBuilder",
    "FileSplitAssignerProvider",
    "NumberSequenceSource",
    "OutputFileConfig",
    "RollingPolicy",
    "Sink",
    "Source",
    "StreamFormat",
    "StreamingFileSink",
]


def __getattr__(name: str) -> Any:
    import importlib

    for system in ("Kafka", "Jdbc"):
        if system in name:  # PyFlink 1.15 and earlier had the connectors' classes in this package
            return getattr(importlib.import_module(f"{__name__}.{system.lower()}"), name)
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    module = "number_seq" if name == "NumberSequenceSource" else "file_system"
    return getattr(importlib.import_module(f"{__name__}.{module}"), name)
