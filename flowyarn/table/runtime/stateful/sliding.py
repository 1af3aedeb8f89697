"""Aggregate kernels for the frame of an OVER window, which retracts values in arrival order."""

from __future__ import annotations

import operator
from collections.abc import Callable, Sequence
from typing import Any

from flowyarn.records.data_types import DataType
from flowyarn.table.functions.aggregates import Kernel
from flowyarn.table.functions.type_rules import FLOATS
from flowyarn.table.plan.aggregates import Aggregate
from flowyarn.table.runtime.fragments.columns import is_opaque
from flowyarn.table.runtime.stateful.collections import Entries, opened
from flowyarn.table.runtime.stateful.paged_lists import saved_list
from flowyarn.table.runtime.stateful.percentiles import running_kernel


def _is_less(value: float, other: float) -> bool:
    return value < other or (other != other and value == value)  # NaN is the greatest number


def _is_greater(value: float, other: float) -> bool:
    return value > other or (value != value and other == other)


class SlidingExtreme(Kernel):
    """Kernel for MIN and MAX, as a monotonic queue.

    The state is a list of the frame's values that no later value beats, in arrival order. The first
    of them is the result. A beaten value leaves the frame too early to become the result again.

    >>> minimum = SlidingExtreme(operator.lt, entries=None)
    >>> minimum.add([1, 5, 7], 3)
    [1, 3]
    >>> minimum.retract([1, 3], 1)
    [3]
    >>> minimum.retract([3], 5)  # `add` has removed this value already
    [3]
    """

    mutates = True

    def __init__(self, beats: Callable[[Any, Any], Any], entries: Entries) -> None:
        self._beats = beats
        self._entries = entries

    def add(self, state: Any, value: Any) -> Any:
        if state is None:
            return [value]
        end = len(state)
        while end and self._beats(value, state[end - 1]):
            end -= 1
        state[end:] = (value,)
        return state

    def retract(self, state: Any, value: Any) -> Any:
        if not self._beats(state[0], value):
            del state[:1]
        return state

    def merge(self, state: Any, other: Any) -> Any:
        raise AssertionError("frames cannot be merged")

    def result(self, state: Any) -> Any:
        return state[0] if state else None

    def opened(self, value: Any) -> Any:
        return opened(self._entries, value)

    def saved(self, state: Any, key: Any) -> Any:
        return saved_list(self._entries, key, state) if state else None


def frame_kernel(
    aggregate: Aggregate, types: Sequence[DataType], retracts: bool, entries: Entries
) -> Kernel:
    """Like `running_kernel`, for values that are retracted in arrival order."""
    is_extreme = aggregate.function is None and aggregate.name in ("MIN", "MAX")
    if not (is_extreme and retracts) or is_opaque(aggregate.data_type):
        return running_kernel(aggregate, types, retracts, entries)
    if aggregate.data_type.name in FLOATS:
        return SlidingExtreme(_is_less if aggregate.name == "MIN" else _is_greater, entries)
    return SlidingExtreme(operator.lt if aggregate.name == "MIN" else operator.gt, entries)
