"""Built-in predicates for the retry strategies of async functions."""

from __future__ import annotations

from typing import Any

__all__ = ["empty_result_predicate", "exception_type_predicate", "has_exception_predicate"]


def empty_result_predicate(result: list[Any] | None) -> bool:
    """Return whether the result is empty or None."""
    return not result


def has_exception_predicate(error: BaseException | None) -> bool:
    """Return whether any exception was raised."""
    return error is not None


def exception_type_predicate(
    error: BaseException | None, expected_error_type: type[BaseException]
) -> bool:
    """Return whether the exception is an instance of `expected_error_type`.

    Bind the type with `functools.partial` or a lambda to use this function as a predicate.
    """
    return isinstance(error, expected_error_type)
