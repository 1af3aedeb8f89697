"""Copying and validation of values that are written to state.

By default, values are copied on write, so a function can mutate its own object afterwards without
affecting the state. Reads return the stored object without copying, so large values are cheap to
read. Mutating a value that was read changes the state, as with Flink's heap backend.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any

from flowyarn.errors import StateError
from flowyarn.records.values import no_copy

#: A function that is applied to a value before it is stored in state. It is normally
#: `defensive_copy`. It is `no_copy` if object reuse is enabled or no user code can mutate the
#: value.
Keep = Callable[[Any], Any]


def combining(function: Callable[[Any, Any], Any], keep: Keep) -> Callable[[Any, Any], Any]:
    """Wrap a reduce or merge function so that its result is safe to store in state.

    `function` receives the stored value and the value to combine with it. It may mutate and return
    the stored value, which is then not copied. Any other result is copied with `keep`, because
    `function` may reuse that object.
    """
    if keep is no_copy:
        return function

    def combine(before: Any, value: Any) -> Any:
        combined = function(before, value)
        return combined if combined is before else keep(combined)

    return combine


def check_elements(values: Iterable[Any]) -> None:
    """Raise `StateError` if a list element is None, which Flink also rejects."""
    for value in values:
        if value is None:
            raise StateError("cannot add None to list state", hint="add values that are not None")
