"""The legacy table sources at PyFlink's import path, `pyflink.table.sources`."""

from flowyarn.table.csv_tables import CsvTableSource, TableSource

__all__ = ["CsvTableSource", "TableSource"]
