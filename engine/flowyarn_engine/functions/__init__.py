"""Static analysis of user functions."""
