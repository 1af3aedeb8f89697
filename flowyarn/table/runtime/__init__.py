"""The code that executes queries in tasks."""
