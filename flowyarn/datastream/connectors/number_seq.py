"""PyFlink's module of that name; the code is in `flowyarn.io.number_seq`."""

from flowyarn.io.number_seq import NumberSequenceSource

__all__ = ["NumberSequenceSource"]
