"""Errors of user code that come of the program itself, and not of the world around it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from flowyarn.errors import StateError


def is_mistake(error: Exception) -> bool:
    """Whether an error is one of Python's own, as TypeError, that no server or disk causes."""
    from_outside = isinstance(error, OSError | EOFError | MemoryError)
    return type(error).__module__ == "builtins" and not from_outside


@contextmanager
def persistent_mistakes() -> Iterator[None]:
    """What user code raises within it always will, if it does so again and again."""
    try:
        yield
    except Exception as error:
        with suppress(AttributeError):
            error.persists = is_mistake(error)  # type: ignore[attr-defined]
        raise


@contextmanager
def restoring(source: str) -> Iterator[None]:
    """A source takes up the state that a checkpoint has under its uid.

    Raises:
        StateError: it cannot: no restart helps.
    """
    try:
        yield
    except Exception as error:
        if not is_mistake(error):
            raise
        raise StateError(
            f"{source} cannot go on with the state that the checkpoint has of it",
            detail=f"{type(error).__name__}: {error}",
            hint="is that another source's? Then give this one a uid of its own, and leave the "
            "other's state behind: -n",
        ) from error
