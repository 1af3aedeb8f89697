"""The JSON format for files and messages."""
