"""For programs to import; the code is in `flowyarn.io.split_assigner`."""

from flowyarn.io.split_assigner import FixedSplitEnumerator

__all__ = ["FixedSplitEnumerator"]
