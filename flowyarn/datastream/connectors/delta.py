"""Delta Lake connector: `DeltaSource` and `DeltaSink`.

Requires the `delta` extra. PyFlink has no equivalent module, so the class names
follow Delta Lake's Java connector for Flink.
"""

from flowyarn.connectors.delta.sink import DeltaSink
from flowyarn.connectors.delta.source import DeltaSource

__all__ = ["DeltaSink", "DeltaSource"]
