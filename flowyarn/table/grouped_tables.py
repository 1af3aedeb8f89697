"""Tables whose rows are grouped: by keys, by windows, or each with rows around it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import RowType
from flowyarn.table.expression import Expression, node_of
from flowyarn.table.expressions import col
from flowyarn.table.functions.type_rules import INTEGERS
from flowyarn.table.plan.row_windows import ROW_WINDOWS
from flowyarn.table.sql.nodes import Call, Name, Node, rewritten
from flowyarn.table.string_expressions import as_expressions
from flowyarn.table.udf import TableAggregateFunctionWrapper
from flowyarn.table.window import GroupWindow, OverWindow

if TYPE_CHECKING:
    from flowyarn.table.table import Table

#: The name of the column of times that is made of a column of milliseconds, for windows.
_WINDOW_TIME: Final = "$WINDOW_TIME"


class GroupedTable:
    """Groups of rows."""

    def __init__(self, table: Table, keys: Sequence[Expression]) -> None:
        self._table = table
        self._keys = list(keys)

    def select(self, *fields: Any) -> Table:
        """Keys and aggregates."""
        given = as_expressions(fields)
        keys = tuple([key.node for key in self._keys])
        items = self._table._items(given)
        return self._table._select(items, [*self._keys, *given], group_by=keys)

    def aggregate(self, func: Any) -> AggregatedTable:
        """An aggregate of the user's, to be selected with the keys."""
        return _with_aggregate(self._table._call(func), self._keys, self.select)

    flat_aggregate = aggregate


def _with_aggregate(
    call: Expression, keys: Sequence[Expression], select: Callable[..., Table]
) -> AggregatedTable:
    """Keys, and the columns of one aggregate: a ROW has several, and an array of them rows."""
    names = [] if call.given_name is None else [call.given_name, *call.more_names]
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
    """Groups with one aggregate, of which columns can be selected."""

    def __init__(self, table: Table) -> None:
        self._table = table

    def select(self, *fields: Any) -> Table:
        """Keys, the aggregate's columns, and `col("w").start` and `.end` of windows."""

        def change(node: Node) -> Node | None:
            is_part = isinstance(node, Call) and node.name.startswith("$WINDOW_")
            return Name((node.name,)) if is_part else None  # type: ignore[attr-defined]

        given = as_expressions(fields)
        return self._table.select(
            *[
                Expression(rewritten(one.node, change), one.given_name, one.functions)
                for one in given
            ]
        )


class WindowedTable:
    """A table with windows to group by."""

    def __init__(self, table: Table, window: GroupWindow) -> None:
        self._table = table
        self._window = window

    def group_by(self, *fields: Any) -> WindowGroupedTable:
        """Groups of rows by window, and keys."""
        given = as_expressions(fields)
        window = Name((self._window.name,))
        if window not in [one.node for one in given]:
            raise ProgramError(f"group by the window {self._window.name!r}, too")
        return WindowGroupedTable(self._table, self._window, given)


def _timed(table: Table, window: GroupWindow) -> tuple[Table, GroupWindow]:
    """A table with a time for its windows: in a batch they may go by a column of milliseconds."""
    time, *lengths = window.call.arguments
    if window.call.name == ROW_WINDOWS or not table._session.config.settings.batch:
        return table, window
    if table.select(Expression(time))._relation.types[0].name not in INTEGERS:
        return table, window
    moment = Expression(Call("TO_TIMESTAMP_LTZ", (time, node_of(3)))).alias(_WINDOW_TIME)
    call = Call(window.call.name, (Name((_WINDOW_TIME,)), *lengths))
    return table.add_columns(moment), GroupWindow(window.name, call)


class WindowGroupedTable:
    """Groups of rows by window."""

    def __init__(self, table: Table, window: GroupWindow, keys: Sequence[Expression]) -> None:
        self._table = table
        table, window = _timed(table, window)
        self._groups = GroupedTable(table, [self._placed(window, key) for key in keys])
        self._window = window
        self._keys = [key for key in keys if key.node != Name((window.name,))]

    @staticmethod
    def _placed(window: GroupWindow, expression: Expression) -> Expression:
        """An expression in which the window's name stands for the window."""
        name = Name((window.name,))

        def change(node: Node) -> Node | None:
            if isinstance(node, Call) and node.name.startswith("$WINDOW_"):
                part = node.name.removeprefix("$WINDOW_")
                return Call(f"{window.call.name}_{part}", window.call.arguments)
            return window.call if node == name else None

        return Expression(
            rewritten(expression.node, change), expression.given_name, expression.functions
        )

    def aggregate(self, func: Any) -> AggregatedTable:
        """An aggregate of the user's, to be selected with the keys."""
        window, parts = col(self._window.name), []
        if self._window.call.name != ROW_WINDOWS:
            told = {"START": window.start, "END": window.end, "ROWTIME": window.rowtime}
            parts = [part.alias(f"$WINDOW_{name}") for name, part in told.items()]
        return _with_aggregate(self._table._call(func), [*self._keys, *parts], self.select)

    flat_aggregate = aggregate

    def select(self, *fields: Any) -> Table:
        """Keys, aggregates, and `col("w").start` and `.end`."""
        return self._groups.select(
            *[self._placed(self._window, expression) for expression in as_expressions(fields)]
        )


class OverWindowedTable:
    """A table with windows for aggregates with `over`."""

    def __init__(self, table: Table, windows: Sequence[OverWindow]) -> None:
        self._table = table
        self._windows = tuple([(window.name, window.window) for window in windows])

    def select(self, *fields: Any) -> Table:
        """Columns and aggregates."""
        given = as_expressions(fields)
        return self._table._select(self._table._items(given), given, windows=self._windows)
