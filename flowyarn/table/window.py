"""Group windows and over windows of the Table API, compatible with `pyflink.table.window`.

For example, to group a table by a tumbling window and a key:

    window = Tumble.over(lit(10).minutes).on(col("ts")).alias("w")
    table.window(window).group_by(col("w"), col("a"))
"""

from __future__ import annotations

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.errors import ProgramError
from flowyarn.table.expression import Expression, node_of
from flowyarn.table.expression_arguments import as_expression, as_expressions
from flowyarn.table.plan.row_windows import ROW_WINDOWS
from flowyarn.table.sql.nodes import Call, Frame, FrameBound, Literal, Name, Node, SortItem
from flowyarn.table.sql.nodes import Over as OverNode

__all__ = ["GroupWindow", "Over", "OverWindow", "Session", "Slide", "Tumble"]


def _limit(value: Any, example: str) -> Node:
    """Return the syntax node for a bound of an over window. Reject a string with `example`."""
    return node_of(as_expression(value, example) if isinstance(value, str) else value)


def _length(value: Expression) -> Expression:
    return as_expression(value, "lit(10).minutes or row_interval(10)")


class GroupWindow:
    """A named group window, created with `Tumble`, `Slide` or `Session`.

    Args:
        name: The alias by which expressions refer to the window.
        call: The window function call that represents the window in GROUP BY.
    """

    def __init__(self, name: str, call: Call) -> None:
        self.name = name
        self.call = call


class _GroupWindowBuilder:
    """A builder for a group window that is not fully specified yet."""

    def __init__(self, kind: str, lengths: Sequence[Any], time: Any = None) -> None:
        self._kind = kind
        self._lengths = list(lengths)
        self._time = time

    def every(self, slide: Expression) -> _GroupWindowBuilder:
        """Set the slide, which is the distance between the starts of consecutive windows."""
        return _GroupWindowBuilder(self._kind, [_length(slide), *self._lengths], self._time)

    def on(self, time_field: Any) -> _GroupWindowBuilder:
        """Set the time attribute by which rows are assigned to windows."""
        return _GroupWindowBuilder(self._kind, self._lengths, as_expression(time_field))

    def alias(self, alias: str) -> GroupWindow:
        """Assign an alias and return the completed window."""
        if self._time is None:
            raise ProgramError(f"window {alias!r} has no time attribute: call on(...)")
        if (self._kind == "HOP") != (len(self._lengths) == 2):
            raise ProgramError(f"the sliding window {alias!r} has no slide: call every(...)")
        lengths = [length.node for length in self._lengths]
        values = [length.value if isinstance(length, Literal) else None for length in lengths]
        if all(type(value) is int and value > 0 for value in values) and self._kind != "SESSION":
            return GroupWindow(alias, Call(ROW_WINDOWS, (self._time.node, lengths[0], lengths[-1])))
        if not all(isinstance(value, datetime.timedelta) for value in values):
            raise ProgramError(
                f"window {alias!r} has an invalid length",
                hint="use lit(10).minutes or row_interval(10); session windows require a time "
                "interval",
            )
        return GroupWindow(alias, Call(self._kind, (self._time.node, *lengths)))


class Tumble:
    """Builder for tumbling windows, which have a fixed duration or row count and do not overlap."""

    @staticmethod
    def over(size: Expression) -> _GroupWindowBuilder:
        """Start defining a tumbling window of the given size.

        Args:
            size: A time interval such as `lit(10).minutes`, or a row count such as
                `row_interval(10)`.

        Returns:
            A window builder. Call `on` and `alias` to complete the window.

        Raises:
            ProgramError: If `size` is not an expression.
        """
        return _GroupWindowBuilder("TUMBLE", [_length(size)])


class Slide:
    """Builder for sliding windows, which have a fixed duration or row count and can overlap."""

    @staticmethod
    def over(size: Expression) -> _GroupWindowBuilder:
        """Start defining a sliding window of the given size.

        Args:
            size: A time interval such as `lit(10).minutes`, or a row count such as
                `row_interval(10)`.

        Returns:
            A window builder. Call `every`, `on` and `alias` to complete the window.

        Raises:
            ProgramError: If `size` is not an expression.
        """
        return _GroupWindowBuilder("HOP", [_length(size)])


class Session:
    """Builder for session windows, which close after a period of inactivity."""

    @staticmethod
    def with_gap(gap: Expression) -> _GroupWindowBuilder:
        """Start defining a session window with the given gap.

        Args:
            gap: The period of inactivity that closes a session, such as `lit(10).minutes`.

        Returns:
            A window builder. Call `on` and `alias` to complete the window.

        Raises:
            ProgramError: If `gap` is not an expression.
        """
        return _GroupWindowBuilder("SESSION", [_length(gap)])


class Over:
    """Builder for over windows, which aggregate a range of preceding rows for each row.

    For example:

        Over.partition_by(col("a")).order_by(col("ts")).preceding(lit(1).hours).alias("w")
    """

    @classmethod
    def partition_by(cls, *partition_by: Any) -> OverWindowPartitioned:
        """Start defining an over window that is partitioned by the given keys.

        Args:
            *partition_by: The expressions to partition the rows by.

        Returns:
            A window builder. Call `order_by` next.
        """
        return OverWindowPartitioned(partition_by)

    @classmethod
    def order_by(cls, order_by: Any) -> OverWindowPartitionedOrdered:
        """Start defining an unpartitioned over window that is ordered by a time attribute.

        Args:
            order_by: The time attribute to order the rows by.

        Returns:
            A window builder. Optionally call `preceding`, then call `alias` to complete the window.
        """
        return OverWindowPartitioned(()).order_by(order_by)


class OverWindowPartitioned:
    """A builder for a partitioned over window whose order is not specified yet."""

    def __init__(self, partition_by: Sequence[Any]) -> None:
        self._partition_by = tuple([key.node for key in as_expressions(partition_by)])

    def order_by(self, order_by: Any) -> OverWindowPartitionedOrdered:
        """Set the time attribute to order the rows by."""
        node = as_expression(order_by).node
        item = node if isinstance(node, SortItem) else SortItem(node)
        return OverWindowPartitionedOrdered(OverNode(self._partition_by, (item,)))


class OverWindowPartitionedOrdered:
    """A builder for an ordered over window, by default from the first row to the current row."""

    def __init__(self, window: OverNode) -> None:
        self._window = window

    def preceding(self, preceding: Any) -> OverWindowPartitionedOrdered:
        """Set the start of the window as a row count or a time interval before the current row."""
        node = _limit(preceding, "lit(10).minutes, row_interval(10) or UNBOUNDED_RANGE")
        now = FrameBound(node_of(0))
        if isinstance(node, Name) and node.parts[0] in _UNBOUNDED:
            frame = Frame(_UNBOUNDED[node.parts[0]], FrameBound(None), now)
        else:
            is_range = isinstance(node, Literal) and isinstance(node.value, datetime.timedelta)
            frame = Frame("RANGE" if is_range else "ROWS", FrameBound(node), now)
        return OverWindowPartitionedOrdered(replace(self._window, frame=frame))

    def following(self, following: Any) -> OverWindowPartitionedOrdered:
        """Set the end of the window, which must be CURRENT_ROW or CURRENT_RANGE."""
        node = _limit(following, "CURRENT_ROW or CURRENT_RANGE")
        if not isinstance(node, Name) or node.parts[0] not in ("$current_row", "$current_range"):
            raise ProgramError("an over window must end at CURRENT_ROW or CURRENT_RANGE")
        return self

    def alias(self, alias: str) -> OverWindow:
        """Assign an alias and return the completed window."""
        return OverWindow(alias, self._window)


@dataclass(frozen=True)
class OverWindow:
    """A named over window, created with `Over`.

    Args:
        name: The alias by which expressions refer to the window.
        window: The partitioning, order and frame of the window.
    """

    name: str
    window: OverNode


_UNBOUNDED: Final = {"$unbounded_row": "ROWS", "$unbounded_range": "RANGE"}
