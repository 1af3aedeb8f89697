"""What connects to other systems, a directory for each: `source`, `sink`, and `table` for SQL.

Programs import connectors by PyFlink's names, from `flowyarn.datastream.connectors`.
"""
