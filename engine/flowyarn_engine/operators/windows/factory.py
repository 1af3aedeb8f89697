"""Selection of the window implementation: a fast path if one applies, else the general one."""

from __future__ import annotations

from flowyarn.datastream.operator_specs import WindowSpec
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.windows.aligned import AlignedWindows, is_aligned
from flowyarn_engine.operators.windows.counted import CountWindows, is_counted
from flowyarn_engine.operators.windows.general import GeneralWindows
from flowyarn_engine.operators.windows.operator import WindowOperator, Windows
from flowyarn_engine.operators.windows.sessions import SessionWindows, is_session


def windows_for(spec: WindowSpec) -> type[Windows]:
    """Return the `Windows` implementation for a spec."""
    if is_aligned(spec):
        return AlignedWindows
    if is_session(spec):
        return SessionWindows
    return CountWindows if is_counted(spec) else GeneralWindows


@implements(WindowSpec)
def create_window(spec: WindowSpec) -> WindowOperator:
    """Create the operator for a window spec, without setting it up."""
    return WindowOperator(spec, windows_for(spec))
