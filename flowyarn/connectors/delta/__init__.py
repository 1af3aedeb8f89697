"""Delta Lake connector, based on the `deltalake` package."""
