"""The kinds of statement results, as in `pyflink.table.result_kind`."""

from __future__ import annotations

from enum import Enum

__all__ = ["ResultKind"]


class ResultKind(Enum):
    """The kind of result that a statement produces.

    Attributes:
        SUCCESS: The statement succeeded and has no meaningful result rows.
        SUCCESS_WITH_CONTENT: The statement succeeded and has result rows.
    """

    SUCCESS = 0
    SUCCESS_WITH_CONTENT = 1
