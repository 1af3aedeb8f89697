"""Execution of the user's program in the client or in application mode."""
