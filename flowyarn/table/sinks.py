"""The legacy table sinks at PyFlink's import path."""

from flowyarn.table.csv_tables import CsvTableSink, TableSink, WriteMode

__all__ = ["CsvTableSink", "TableSink", "WriteMode"]
