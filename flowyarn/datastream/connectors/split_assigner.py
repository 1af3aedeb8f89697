"""Public import path for the split enumerator in `flowyarn.io.split_assigner`."""

from flowyarn.io.split_assigner import FixedSplitEnumerator

__all__ = ["FixedSplitEnumerator"]
