"""Windows of the Table API: `pyflink.table.window`.

table.window(Tumble.over(lit(10).minutes).on(col("ts")).alias("w")).group_by(col("w"), col("a"))
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.errors import ProgramError
from flowyarn.table.expression import Expression, node_of
from flowyarn.table.plan.row_windows import ROW_WINDOWS
from flowyarn.table.sql.nodes import Call, Frame, FrameBound, Literal, Name, Node, SortItem
from flowyarn.table.sql.nodes import Over as OverNode
from flowyarn.table.string_expressions import as_expression, as_expressions

__all__ = ["GroupWindow", "Over", "OverWindow", "Session", "Slide", "Tumble"]


def _limit(value: Any) -> Node:
    """Where a window with `over` begins or ends; a text is an expression: `"2.rows"`."""
    return as_expression(value).node if isinstance(value, str) else node_of(value)


def _length(value: Expression | str) -> Expression:
    """How long windows are. Programs of PyFlink before 1.13 write `"10.minutes"` and `"2.rows"`."""
    if not isinstance(value, str):
        return value
    with suppress(ProgramError):
        length = as_expression(value)
        if isinstance(length.node, Literal):
            return length
    raise ProgramError(f"{value!r} is no length of a window", hint="lit(10).minutes")


class GroupWindow:
    """Windows to group by.

    Attributes:
        name: by which expressions know them.
        call: the window in GROUP BY.
    """

    def __init__(self, name: str, call: Call) -> None:
        self.name = name
        self.call = call


class _Open:
    """A window of which not everything is said yet."""

    def __init__(self, kind: str, lengths: Sequence[Any], time: Any = None) -> None:
        self._kind = kind
        self._lengths = list(lengths)
        self._time = time

    def every(self, slide: Expression | str) -> _Open:
        """How far it is from one window to the next."""
        return _Open(self._kind, [_length(slide), *self._lengths], self._time)

    def on(self, time_field: Any) -> _Open:
        """The column that windows go by."""
        return _Open(self._kind, self._lengths, as_expression(time_field))

    def alias(self, alias: str) -> GroupWindow:
        """Give the windows a name."""
        if self._time is None:
            raise ProgramError(f"the window {alias!r} has no time: call on(...)")
        if (self._kind == "HOP") != (len(self._lengths) == 2):
            raise ProgramError(f"the sliding window {alias!r} has no slide: call every(...)")
        lengths = [length.node for length in self._lengths]
        values = [length.value if isinstance(length, Literal) else None for length in lengths]
        if all(type(value) is int and value > 0 for value in values) and self._kind != "SESSION":
            return GroupWindow(alias, Call(ROW_WINDOWS, (self._time.node, lengths[0], lengths[-1])))
        if not all(isinstance(value, datetime.timedelta) for value in values):
            raise ProgramError(
                f"the window {alias!r} has no length",
                hint="lit(10).minutes, or row_interval(10); of sessions a time",
            )
        return GroupWindow(alias, Call(self._kind, (self._time.node, *lengths)))


class Tumble:
    """Windows of a length, or of so many rows, one behind the other."""

    @staticmethod
    def over(size: Expression | str) -> _Open:
        """Their length."""
        return _Open("TUMBLE", [_length(size)])


class Slide:
    """Windows of a length, or of so many rows, that begin at shorter intervals."""

    @staticmethod
    def over(size: Expression | str) -> _Open:
        """Their length."""
        return _Open("HOP", [_length(size)])


class Session:
    """Windows that end when nothing came for some time."""

    @staticmethod
    def with_gap(gap: Expression | str) -> _Open:
        """For how long nothing comes."""
        return _Open("SESSION", [_length(gap)])


class Over:
    """The rows before each row, for aggregates with `over`.

    Over.partition_by(col("a")).order_by(col("ts")).preceding(lit(1).hours).alias("w")
    """

    @classmethod
    def partition_by(cls, *partition_by: Any) -> OverWindowPartitioned:
        """Rows that have these in common."""
        return OverWindowPartitioned(partition_by)

    @classmethod
    def order_by(cls, order_by: Any) -> OverWindowPartitionedOrdered:
        """All rows, in the order of their time."""
        return OverWindowPartitioned(()).order_by(order_by)


class OverWindowPartitioned:
    """A window of which the order is not said yet."""

    def __init__(self, partition_by: Sequence[Any]) -> None:
        self._partition_by = tuple([one.node for one in as_expressions(partition_by)])

    def order_by(self, order_by: Any) -> OverWindowPartitionedOrdered:
        """The rows' time."""
        node = as_expression(order_by).node
        item = node if isinstance(node, SortItem) else SortItem(node)
        return OverWindowPartitionedOrdered(OverNode(self._partition_by, (item,)))


class OverWindowPartitionedOrdered:
    """A window that reaches from the first row to each row, if nothing else is said."""

    def __init__(self, window: OverNode) -> None:
        self._window = window

    def preceding(self, preceding: Any) -> OverWindowPartitionedOrdered:
        """How many rows before each row, or for how long before it, count."""
        node = _limit(preceding)
        now = FrameBound(node_of(0))
        if isinstance(node, Name) and node.parts[0] in _UNBOUNDED:
            frame = Frame(_UNBOUNDED[node.parts[0]], FrameBound(None), now)
        else:
            is_range = isinstance(node, Literal) and isinstance(node.value, datetime.timedelta)
            frame = Frame("RANGE" if is_range else "ROWS", FrameBound(node), now)
        return OverWindowPartitionedOrdered(replace(self._window, frame=frame))

    def following(self, following: Any) -> OverWindowPartitionedOrdered:
        """Where the window ends: at each row itself."""
        node = _limit(following)
        if not isinstance(node, Name) or node.parts[0] not in ("$current_row", "$current_range"):
            raise ProgramError("a window ends at CURRENT_ROW or CURRENT_RANGE")
        return self

    def alias(self, alias: str) -> OverWindow:
        """Give the window a name."""
        return OverWindow(alias, self._window)


@dataclass(frozen=True)
class OverWindow:
    """A window by its name."""

    name: str
    window: OverNode


_UNBOUNDED: Final = {"$unbounded_row": "ROWS", "$unbounded_range": "RANGE"}
