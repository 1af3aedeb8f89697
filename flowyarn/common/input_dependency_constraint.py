"""Input constraints of Flink's legacy batch scheduler."""

from __future__ import annotations

from enum import Enum

__all__ = ["InputDependencyConstraint"]


class InputDependencyConstraint(Enum):
    """The scheduling condition for a task with several inputs, accepted for compatibility.

    The constraint has no effect because the shuffle mode determines when tasks start.
    """

    ANY = 0
    ALL = 1
