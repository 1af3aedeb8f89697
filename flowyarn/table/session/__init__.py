"""Execution of SQL statements and Table API operations in a session."""
