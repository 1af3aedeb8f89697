"""The operators that run inside a task."""
