"""Mapping of keys to key groups and to dense array indices."""
