"""`pyflink.table.sources`: tables to be read, as objects."""

from flowyarn.table.csv_tables import CsvTableSource, TableSource

__all__ = ["CsvTableSource", "TableSource"]
