"""PyFlink-compatible import path for the ORC format in `flowyarn.formats.orc`."""

from flowyarn.formats.orc import OrcBulkWriters, OrcColumnarRowInputFormat

__all__ = ["OrcBulkWriters", "OrcColumnarRowInputFormat"]
