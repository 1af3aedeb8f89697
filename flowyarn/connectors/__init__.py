"""Connectors to external systems, with one package per system.

A package has the modules `source`, `sink` and, for SQL, `table`. Programs import connectors under
their PyFlink names from `flowyarn.datastream.connectors`.
"""
