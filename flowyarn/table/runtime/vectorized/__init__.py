"""Expressions and operators that process Arrow columns."""
