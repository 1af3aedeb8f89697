"""Operators that call user functions, either record by record or vectorized."""
