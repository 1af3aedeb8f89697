"""Window joins of two keyed streams: join and coGroup.

Records of both inputs are tagged with their input index and added to the same windows. The windows
use the same implementations as for a single stream: the fast paths for tumbling, sliding and
session windows, or the general implementation.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from flowyarn.datastream.functions import FlatJoinFunction, WindowFunction
from flowyarn.datastream.operator_specs import WindowJoinSpec, WindowSpec
from flowyarn_engine.operators.functions.function_operator import method_of
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.operators.windows.factory import windows_for
from flowyarn_engine.operators.windows.operator import WindowOperator


class _JoinWindow(WindowFunction[Any, Any, Any, Any]):
    """Window function that passes the records of both inputs to the user's function.

    The elements of a window are `(input, record)` pairs.
    """

    def __init__(self, spec: WindowJoinSpec) -> None:
        self._flat = isinstance(spec.function, FlatJoinFunction)
        self._co_group = spec.co_group
        self._call: Callable[..., Any] = method_of(
            spec.function, "co_group" if spec.co_group else "join"
        )

    def apply(self, key: Any, window: Any, inputs: Iterable[Any]) -> Iterable[Any]:
        sides: tuple[list[Any], list[Any]] = ([], [])
        for side, record in inputs:
            sides[side].append(record)
        lefts, rights = sides
        if self._co_group:
            return self._call(lefts, rights) or ()
        return self._pairs(lefts, rights)

    def _pairs(self, lefts: list[Any], rights: list[Any]) -> Iterator[Any]:
        join = self._call
        for left in lefts:
            for right in rights:
                if self._flat:
                    yield from join(left, right) or ()
                else:
                    yield join(left, right)


@implements(WindowJoinSpec)
def create_window_join(spec: WindowJoinSpec) -> WindowOperator:
    """Create the operator for a window join."""
    windows = WindowSpec(
        assigner=spec.assigner,
        trigger=spec.trigger,
        evictor=spec.evictor,
        allowed_lateness_ms=spec.allowed_lateness_ms,
        function=_JoinWindow(spec),
    )
    return WindowOperator(windows, windows_for(windows), joins=True)
