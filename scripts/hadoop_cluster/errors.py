"""The exception type of scripts/hadoop."""

from __future__ import annotations


class HadoopError(Exception):
    """An error that the user of the tool can fix.

    Args:
        message: A one-line description of the failure.
        hint: The suggested remedy.
    """

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint
