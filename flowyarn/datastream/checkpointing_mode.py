"""Consistency guarantees of checkpoints."""

from __future__ import annotations

from enum import Enum

__all__ = ["CheckpointingMode"]


class CheckpointingMode(Enum):
    """The consistency guarantee for state after a recovery.

    With `EXACTLY_ONCE`, each record is reflected in the state exactly once. With `AT_LEAST_ONCE`, a
    record may be reflected more than once.
    """

    EXACTLY_ONCE = 0
    AT_LEAST_ONCE = 1
