"""Mapping of keys to key groups, and to consecutive integer IDs for indexing arrays."""
