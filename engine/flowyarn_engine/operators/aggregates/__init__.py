"""Keyed running aggregations: the built-in aggregates and `reduce`."""
