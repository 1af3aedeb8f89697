"""Format factories for the `format` option of SQL tables."""
