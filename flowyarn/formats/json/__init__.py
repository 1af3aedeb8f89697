"""JSON files and messages."""
