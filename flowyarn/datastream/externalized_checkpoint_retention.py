"""Retention policies for the checkpoints of a terminated job."""

from __future__ import annotations

from enum import Enum

__all__ = ["ExternalizedCheckpointRetention"]


class ExternalizedCheckpointRetention(Enum):
    """The policy for retaining the latest checkpoint when a job fails or is canceled.

    Attributes:
        DELETE_ON_CANCELLATION: Retain the checkpoint on failure, but delete it on cancellation.
        RETAIN_ON_CANCELLATION: Retain the checkpoint on both failure and cancellation.
        NO_EXTERNALIZED_CHECKPOINTS: Delete the checkpoint in both cases.
    """

    DELETE_ON_CANCELLATION = 0
    RETAIN_ON_CANCELLATION = 1
    NO_EXTERNALIZED_CHECKPOINTS = 2
