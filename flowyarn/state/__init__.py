"""Read and write the state in savepoints as tables.

    from flowyarn.state import SavepointReader, SavepointWriter

This package is the equivalent of Flink's State Processor API. See
docs/datastream/state-processor-api.md.
"""

from flowyarn.state.savepoint_reader import SavepointReader
from flowyarn.state.savepoint_state import SavepointState
from flowyarn.state.savepoint_writer import SavepointWriter

__all__ = ["SavepointReader", "SavepointState", "SavepointWriter"]
