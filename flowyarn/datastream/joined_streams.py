"""Window joins: `a.join(b).where(key).equal_to(key).window(assigner).apply(function)`.

PyFlink has no DataStream joins, so these follow Flink's Java API.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Self

from flowyarn.datastream import operator_specs as specs
from flowyarn.datastream.arguments import is_function
from flowyarn.datastream.functions import (
    CoGroupFunction,
    FlatJoinFunction,
    Function,
    JoinFunction,
)
from flowyarn.datastream.output_types import output_type_of
from flowyarn.datastream.utils import ArgumentTypeError, milliseconds
from flowyarn.datastream.window import Evictor, Trigger, WindowAssigner
from flowyarn.errors import ProgramError

if TYPE_CHECKING:
    from flowyarn.datastream.stream import DataStream


class JoinedStreams:
    """A builder for a window join, which pairs records that share a key and a window."""

    _co_group: ClassVar[bool] = False
    _function_kinds: ClassVar[tuple[type[Function], ...]] = (JoinFunction, FlatJoinFunction)

    def __init__(self, first: DataStream, second: DataStream) -> None:
        self._first = first
        self._second = second
        self._keys: dict[str, Any] = {}
        self._assigner: WindowAssigner[Any, Any] | None = None
        self._trigger: Trigger[Any, Any] | None = None
        self._evictor: Evictor | None = None
        self._allowed_lateness_ms = 0

    def where(self, key_selector: Any) -> Self:
        """Set the key of the first stream, in any form that `key_by` accepts."""
        self._keys["where"] = key_selector
        return self

    def equal_to(self, key_selector: Any) -> Self:
        """Set the key of the second stream, in any form that `key_by` accepts."""
        self._keys["equal_to"] = key_selector
        return self

    def window(self, assigner: WindowAssigner[Any, Any]) -> Self:
        """Set the window assigner for both streams."""
        if not isinstance(assigner, WindowAssigner):
            raise ArgumentTypeError(f"expected a WindowAssigner, got {assigner!r}")
        self._assigner = assigner
        return self

    def trigger(self, trigger: Trigger[Any, Any]) -> Self:
        """Set the trigger that fires the windows, replacing the assigner's default trigger."""
        self._trigger = trigger
        return self

    def evictor(self, evictor: Evictor) -> Self:
        """Set the evictor, which removes records from a window when it fires."""
        self._evictor = evictor
        return self

    def allowed_lateness(self, time: Any) -> Self:
        """Set how long a fired window accepts late records, as a `Time`, `Duration` or
        milliseconds.
        """
        self._allowed_lateness_ms = milliseconds(time)
        return self

    def apply(self, function: Callable[..., Any] | Function, output_type: Any = None) -> DataStream:
        """Apply a function to each joined pair or, for a co-group, to each pair of groups.

        Args:
            function: For a join, a `JoinFunction`, a `FlatJoinFunction` or a callable `(left,
                right) -> record`. For a co-group, a `CoGroupFunction` or a callable `(lefts,
                rights) -> records`.
            output_type: The type of the results. By default, it is inferred from the function.

        Returns:
            A stream of the function's results.

        Raises:
            ProgramError: If a key or the window assigner is not set.
            ArgumentTypeError: If `function` has an unsupported type.
        """
        for missing in ("where", "equal_to"):
            if missing not in self._keys:
                raise ProgramError(
                    f"a join requires a key for each stream: {missing}() was not called"
                )
        if self._assigner is None:
            raise ProgramError(
                "a join requires a window assigner: window() was not called",
                hint="call window(), or use interval_join() on keyed streams",
            )
        plain = callable(function) and not is_function(function)
        if not plain and not isinstance(function, self._function_kinds):
            names = ", ".join(function_class.__name__ for function_class in self._function_kinds)
            raise ArgumentTypeError(
                f"the input must be a {names} or a callable function", detail=f"got {function!r}"
            )
        many = self._co_group or isinstance(function, FlatJoinFunction)
        method = "co_group" if self._co_group else "join"
        output = output_type_of(function, method, output_type, many=many)
        spec = specs.WindowJoinSpec(
            assigner=self._assigner,
            trigger=self._trigger or self._assigner.get_default_trigger(self._first._env),
            evictor=self._evictor,
            allowed_lateness_ms=self._allowed_lateness_ms,
            function=function,
            co_group=self._co_group,
        )
        first = self._first.key_by(self._keys["where"])
        second = self._second.key_by(self._keys["equal_to"])
        return first._two_input_operator(second, type(self)._operator_name, spec, output)

    _operator_name: ClassVar[str] = "Window Join"


class CoGroupedStreams(JoinedStreams):
    """A builder for a co-group, which groups records that share a key and a window."""

    _co_group = True
    _function_kinds = (CoGroupFunction,)
    _operator_name = "Window CoGroup"
