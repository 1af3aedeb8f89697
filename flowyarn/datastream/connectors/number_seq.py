"""PyFlink-compatible import path for `flowyarn.io.number_seq`."""

from flowyarn.io.number_seq import NumberSequenceSource

__all__ = ["NumberSequenceSource"]
