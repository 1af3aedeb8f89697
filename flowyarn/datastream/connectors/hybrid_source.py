"""PyFlink-compatible import path for `flowyarn.connectors.hybrid_source`."""

from flowyarn.connectors.hybrid_source import HybridSource, HybridSourceBuilder

__all__ = ["HybridSource", "HybridSourceBuilder"]
