"""Tables grouped by keys, group windows or over windows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import RowType
from flowyarn.table.expression import Expression, node_of
from flowyarn.table.expression_arguments import as_expressions
from flowyarn.table.expressions import col
from flowyarn.table.functions.type_rules import INTEGERS
from flowyarn.table.plan.row_windows import ROW_WINDOWS
from flowyarn.table.sql.nodes import Call, Name, Node, rewritten
from flowyarn.table.udf import TableAggregateFunctionWrapper
from flowyarn.table.window import GroupWindow, OverWindow

if TYPE_CHECKING:
    from flowyarn.table.table import Table

#: Name of the timestamp column that is derived from an epoch milliseconds column for windowing.
_WINDOW_TIME: Final = "$WINDOW_TIME"


class GroupedTable:
    """A table grouped by keys, as returned by `Table.group_by`.

    Args:
        table: The input table.
        keys: The grouping expressions.
    """

    def __init__(self, table: Table, keys: Sequence[Expression]) -> None:
        self._table = table
        self._keys = list(keys)

    def select(self, *fields: Any) -> Table:
        """Select grouping keys and aggregates.

        Args:
            *fields: Expressions over the grouping keys and aggregate function calls.

        Returns:
            A table with one row per group.
        """
        expressions = as_expressions(fields)
        keys = tuple([key.node for key in self._keys])
        items = self._table._items(expressions)
        return self._table._select(items, [*self._keys, *expressions], group_by=keys)

    def aggregate(self, func: Any) -> AggregatedTable:
        """Apply a user-defined aggregate function to each group.

        Args:
            func: The aggregate function or a call to it. Use `alias` on the call to name the result
                columns.

        Returns:
            An intermediate table. Call its `select` method to choose from the grouping keys and the
            result columns.
        """
        return _with_aggregate(self._table._call(func), self._keys, self.select)

    flat_aggregate = aggregate


def _with_aggregate(
    call: Expression, keys: Sequence[Expression], select: Callable[..., Table]
) -> AggregatedTable:
    """Select the keys and the result columns of one aggregate call.

    A ROW result is flattened into columns. A table aggregate's array result is unnested into rows.
    """
    names = [] if call.explicit_name is None else [call.explicit_name, *call.extra_names]
    result = select(*keys, call.alias("$made"))
    data_type, column = result._relation.fields[-1].data_type, col("$made")
    others = [col(name) for name in result._relation.names[:-1]]
    if call.functions and isinstance(call.functions[0], TableAggregateFunctionWrapper):
        names = names or data_type.parameters[0].names
        rows = Expression(Call("UNNEST", (column.node,)))
        result = result.join_lateral(rows.alias(*names)).drop_columns(column)
    elif isinstance(data_type, RowType) and len(names) in (0, len(data_type)):
        pairs = zip(data_type.names, names or data_type.names, strict=True)
        result = result.select(*others, *[column.get(field).alias(name) for field, name in pairs])
    else:
        result = result.select(*others, column.alias(names[0] if names else "f0"))
    return AggregatedTable(result)


class AggregatedTable:
    """The result of `aggregate` or `flat_aggregate`, to be completed with `select`."""

    def __init__(self, table: Table) -> None:
        self._table = table

    def select(self, *fields: Any) -> Table:
        """Select keys, aggregate result columns and window properties such as `col("w").start`."""

        def change(node: Node) -> Node | None:
            is_part = isinstance(node, Call) and node.name.startswith("$WINDOW_")
            return Name((node.name,)) if is_part else None  # type: ignore[attr-defined]

        expressions = as_expressions(fields)
        return self._table.select(
            *[
                Expression(
                    rewritten(expression.node, change),
                    expression.explicit_name,
                    expression.functions,
                )
                for expression in expressions
            ]
        )


class WindowedTable:
    """A table with a group window, to be completed with `group_by`."""

    def __init__(self, table: Table, window: GroupWindow) -> None:
        self._table = table
        self._window = window

    def group_by(self, *fields: Any) -> WindowGroupedTable:
        """Group the rows by the window's alias and any additional keys."""
        keys = as_expressions(fields)
        window = Name((self._window.name,))
        if window not in [key.node for key in keys]:
            raise ProgramError(f"group_by must include the window {self._window.name!r}")
        return WindowGroupedTable(self._table, self._window, keys)


def _timed(table: Table, window: GroupWindow) -> tuple[Table, GroupWindow]:
    """In batch mode, derive a timestamp column if the window is defined on epoch milliseconds."""
    time, *lengths = window.call.arguments
    if window.call.name == ROW_WINDOWS or not table._session.config.settings.batch:
        return table, window
    if table.select(Expression(time))._relation.types[0].name not in INTEGERS:
        return table, window
    moment = Expression(Call("TO_TIMESTAMP_LTZ", (time, node_of(3)))).alias(_WINDOW_TIME)
    call = Call(window.call.name, (Name((_WINDOW_TIME,)), *lengths))
    return table.add_columns(moment), GroupWindow(window.name, call)


class WindowGroupedTable:
    """A table grouped by a window and optional keys.

    Args:
        table: The input table.
        window: The group window.
        keys: The grouping expressions, including the window's alias.
    """

    def __init__(self, table: Table, window: GroupWindow, keys: Sequence[Expression]) -> None:
        self._table = table
        table, window = _timed(table, window)
        self._groups = GroupedTable(table, [self._placed(window, key) for key in keys])
        self._window = window
        self._keys = [key for key in keys if key.node != Name((window.name,))]

    @staticmethod
    def _placed(window: GroupWindow, expression: Expression) -> Expression:
        """Replace the window's alias and properties in an expression with window function calls."""
        name = Name((window.name,))

        def change(node: Node) -> Node | None:
            if isinstance(node, Call) and node.name.startswith("$WINDOW_"):
                part = node.name.removeprefix("$WINDOW_")
                return Call(f"{window.call.name}_{part}", window.call.arguments)
            return window.call if node == name else None

        return Expression(
            rewritten(expression.node, change), expression.explicit_name, expression.functions
        )

    def aggregate(self, func: Any) -> AggregatedTable:
        """Apply a user-defined aggregate function to each group in each window.

        Args:
            func: The aggregate function or a call to it. Use `alias` on the call to name the result
                columns.

        Returns:
            An intermediate table. Call its `select` method to choose from the grouping keys, the
            result columns and the window properties.
        """
        window, parts = col(self._window.name), []
        if self._window.call.name != ROW_WINDOWS:
            properties = {"START": window.start, "END": window.end, "ROWTIME": window.rowtime}
            parts = [part.alias(f"$WINDOW_{name}") for name, part in properties.items()]
        return _with_aggregate(self._table._call(func), [*self._keys, *parts], self.select)

    flat_aggregate = aggregate

    def select(self, *fields: Any) -> Table:
        """Select grouping keys, aggregates and window properties.

        Args:
            *fields: Expressions over the grouping keys, aggregate function calls and window
                properties such as `col("w").start` and `col("w").end`.

        Returns:
            A table with one row per group and window.
        """
        return self._groups.select(
            *[self._placed(self._window, expression) for expression in as_expressions(fields)]
        )


class OverWindowedTable:
    """A table with over windows, as returned by `Table.over_window`.

    Args:
        table: The input table.
        windows: The windows that aggregates can reference with `over`.
    """

    def __init__(self, table: Table, windows: Sequence[OverWindow]) -> None:
        self._table = table
        self._windows = tuple([(window.name, window.window) for window in windows])

    def select(self, *fields: Any) -> Table:
        """Select columns and over-window aggregates.

        Args:
            *fields: Column expressions and aggregates such as `col("a").sum.over(col("w"))`.

        Returns:
            A table with the selected columns, computed for each input row.
        """
        expressions = as_expressions(fields)
        return self._table._select(
            self._table._items(expressions), expressions, windows=self._windows
        )
