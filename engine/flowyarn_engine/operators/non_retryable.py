"""Detection of user code errors that are caused by the program rather than its environment."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

from flowyarn.errors import StateError


def is_programming_error(error: Exception) -> bool:
    """Return whether `error` is probably a bug in the program, such as a TypeError.

    All built-in exceptions count as bugs, except for I/O and memory errors.
    """
    from_outside = isinstance(error, OSError | EOFError | MemoryError)
    return type(error).__module__ == "builtins" and not from_outside


@contextmanager
def flag_programming_errors() -> Iterator[None]:
    """Mark programming errors that are raised in the block as likely to recur.

    Every exception gets a `persists` attribute, which is true for a programming error. The
    JobMaster stops restarting a job if such an error keeps recurring.
    """
    try:
        yield
    except Exception as error:
        with suppress(AttributeError):
            error.persists = is_programming_error(error)  # type: ignore[attr-defined]
        raise


@contextmanager
def restoring(source: str) -> Iterator[None]:
    """Convert programming errors to `StateError` while a source restores its state.

    Raises:
        StateError: If the source cannot use the state that the checkpoint stores under its uid. A
            restart does not help.
    """
    try:
        yield
    except Exception as error:
        if not is_programming_error(error):
            raise
        raise StateError(
            f"{source} cannot restore its state from the checkpoint",
            detail=f"{type(error).__name__}: {error}",
            hint="if the state belongs to another source, assign this source its own uid and "
            "skip that state with -n",
        ) from error
