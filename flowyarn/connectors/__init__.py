"""Connectors to external systems, usually with one package per system.

A typical package has the modules `source`, `sink` and, for SQL, `table`. Programs import connectors
under their PyFlink names from `flowyarn.datastream.connectors`.
"""
