"""CSV files and messages."""
