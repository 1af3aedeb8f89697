"""Table: a query of the Table API, and what can be made of it. `pyflink.table.table`."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import RowType
from flowyarn.table.explain_detail import ExplainDetail
from flowyarn.table.expression import Expression, Queried, named_functions
from flowyarn.table.expressions import VECTORIZATION, chosen_columns, col
from flowyarn.table.functions.aggregates import AGGREGATES
from flowyarn.table.grouped_tables import (
    AggregatedTable,
    GroupedTable,
    OverWindowedTable,
    WindowedTable,
    WindowGroupedTable,
)
from flowyarn.table.plan.relations import Relation
from flowyarn.table.resolved_schema import ResolvedSchema
from flowyarn.table.session.session import TableSession
from flowyarn.table.sql.nodes import (
    Alias,
    BoundTable,
    Call,
    Cast,
    Join,
    Name,
    Node,
    Query,
    Select,
    SelectItem,
    SetOperation,
    SortItem,
    Star,
    TableFunction,
    rewritten,
)
from flowyarn.table.statement_set import StatementSet
from flowyarn.table.string_expressions import as_expression, as_expressions
from flowyarn.table.table_descriptor import TableDescriptor
from flowyarn.table.table_schema import TableSchema
from flowyarn.table.udf import (
    AggregateFunctionWrapper,
    FunctionWrapper,
)
from flowyarn.table.window import GroupWindow, OverWindow

if TYPE_CHECKING:
    import pandas as pd

    from flowyarn.table.table_result import TableResult

__all__ = ["GroupedTable", "OverWindowedTable", "Table", "WindowGroupedTable"]


#: Matches the functions for properties of the window that rows are grouped by.
_OF_WINDOW: Final = re.compile("(TUMBLE|HOP|SESSION)_(START|END|ROWTIME|PROCTIME)")


class Table(Queried):
    """Rows with named columns: a query that runs when its result is asked for."""

    def __init__(self, session: TableSession, relation: Relation) -> None:
        self._session = session
        self._relation = relation

    # ------------------------------------------------------------------------------- queries

    @property
    def _source(self) -> BoundTable:
        return BoundTable(self._relation)

    def _as_query(self) -> Query:
        return Query(Select((SelectItem(Star()),), self._source))

    def _query(self, body: Node, used: Sequence[Expression] = (), **more: Any) -> Table:
        """The result of a query over this table."""
        relation = self._session.bound_expressions(Query(body, **more), used)
        return Table(self._session, relation)

    def _select(self, items: Sequence[SelectItem], used: Sequence[Any], **more: Any) -> Table:
        select = Select(tuple(items), self._source, **more)
        return self._query(select, [one for one in used if isinstance(one, Expression)])

    def _all(self) -> list[SelectItem]:
        return [SelectItem(Name((name,)), name) for name in self._relation.names]

    def _expressions(self, fields: Sequence[Any]) -> list[Expression]:
        """Expressions; functions of columns are the columns that they stand for."""
        found = []
        for one in as_expressions(fields):
            node = one.node
            if isinstance(node, Call) and node.name in VECTORIZATION:
                names = chosen_columns(self._relation.names, node)
                found += [col(name) for name in names]
            elif isinstance(node, Star):
                found += [col(name) for name in self._relation.names]
            else:
                found.append(one)
        return found

    def _items(self, given: Sequence[Expression], place: int = 0) -> list[SelectItem]:
        """Expressions as columns from a place on, by Flink's names for those that have none."""
        functions = {**self._session.catalogs.functions, **named_functions(given)}
        aggregates: list[Node] = []

        def note(node: Node) -> Node | None:
            if not isinstance(node, Call) or node.over is not None:
                return None
            is_users = isinstance(functions.get(node.name.lower()), AggregateFunctionWrapper)
            if node.name not in AGGREGATES and not is_users and not _OF_WINDOW.match(node.name):
                return None
            if node not in aggregates:
                aggregates.append(node)
            return node

        items = []
        for number, one in enumerate(given, place):
            rewritten(one.node, note)
            name = one.given_name
            if name is None and one.node in aggregates:
                name = f"EXPR${aggregates.index(one.node)}"
            elif name is None and not isinstance(one.node, Name | Star):
                name = f"_c{number}"
            items.append(SelectItem(one.node, name))
        return items

    def select(self, *fields: Any) -> Table:
        """Some columns, or what is computed from them."""
        given = self._expressions(fields)
        return self._select(self._items(given), given)

    def filter(self, predicate: Any) -> Table:
        """The rows for which a condition is true."""
        condition = as_expression(predicate)
        return self._select(self._all(), [condition], where=condition.node)

    where = filter

    def alias(self, field: str, *fields: str) -> Table:
        """The same columns by other names; one text may have them all: `"a, b"`."""
        names = [field, *fields] if fields else [one.strip() for one in field.split(",")]
        if len(names) > len(self._relation.names):
            raise ProgramError(
                f"the table has {len(self._relation.names)} columns, not {len(names)}"
            )
        items = self._all()
        renamed = [replace(one, alias=name) for one, name in zip(items, names, strict=False)]
        return self._select([*renamed, *items[len(names) :]], ())

    def add_columns(self, *fields: Any) -> Table:
        """All columns, and some that are computed from them."""
        given = as_expressions(fields)
        own = self._all()
        return self._select([*own, *self._items(given, len(own))], given)

    def add_or_replace_columns(self, *fields: Any) -> Table:
        """All columns, and computed ones, which take the place of those of the same name."""
        used = as_expressions(fields)
        given = {str(one.given_name): one for one in used}
        items = [given.pop(one.alias).item if one.alias in given else one for one in self._all()]
        return self._select([*items, *[one.item for one in given.values()]], used)

    def rename_columns(self, *fields: Any) -> Table:
        """All columns, some by other names: `col("a").alias("b")`."""
        names = {one.node.parts[-1]: one.given_name for one in as_expressions(fields)}  # type: ignore[attr-defined]
        items = [replace(one, alias=names.get(one.alias, one.alias)) for one in self._all()]
        return self._select(items, ())

    def drop_columns(self, *fields: Any) -> Table:
        """All columns but some."""
        dropped = {one.node.parts[-1] for one in self._expressions(fields)}  # type: ignore[attr-defined]
        return self._select([one for one in self._all() if one.alias not in dropped], ())

    def distinct(self) -> Table:
        """Each row once."""
        return self._select(self._all(), (), distinct=True)

    # --------------------------------------------------------------------------------- groups

    def group_by(self, *fields: Any) -> GroupedTable:
        """Groups of rows, for aggregates."""
        return GroupedTable(self, self._expressions(fields))

    def window(self, window: GroupWindow) -> WindowedTable:
        """Windows, to be grouped by."""
        if not isinstance(window, GroupWindow):
            raise ProgramError(f"{window!r} is no window", hint="end it in .alias('w')")
        return WindowedTable(self, window)

    def over_window(self, *over_windows: OverWindow) -> OverWindowedTable:
        """Windows for aggregates with `over`."""
        return OverWindowedTable(self, over_windows)

    def aggregate(self, func: Any) -> AggregatedTable:
        """An aggregate of the user's, of all rows."""
        return GroupedTable(self, ()).aggregate(func)

    def flat_aggregate(self, func: Any) -> AggregatedTable:
        """The rows that a function of the user's gives of all rows."""
        return GroupedTable(self, ()).flat_aggregate(func)

    # ---------------------------------------------------------------------------- several tables

    def _joined(self, kind: str, right: Node, predicate: Any, *used: Expression) -> Table:
        condition = None if predicate is None else as_expression(predicate)
        node = None if condition is None else condition.node
        join = Join(
            "CROSS" if node is None and kind == "INNER" else kind, self._source, right, node
        )
        select = Select((SelectItem(Star()),), join)
        return self._query(select, used if condition is None else [*used, condition])

    def join(self, right: Table, join_predicate: Any = None) -> Table:
        """Pairs of rows of two tables; columns of both have different names."""
        return self._joined("INNER", right._source, join_predicate)

    def left_outer_join(self, right: Table, join_predicate: Any = None) -> Table:
        """The same, and rows of this table that have no partner."""
        return self._joined("LEFT", right._source, join_predicate)

    def right_outer_join(self, right: Table, join_predicate: Any) -> Table:
        """The same, and rows of the other table that have no partner."""
        return self._joined("RIGHT", right._source, join_predicate)

    def full_outer_join(self, right: Table, join_predicate: Any) -> Table:
        """The same, and rows of both tables that have no partner."""
        return self._joined("FULL", right._source, join_predicate)

    def join_lateral(self, table_function_call: Any, join_predicate: Any = None) -> Table:
        """Each row beside those that a table function makes of it."""
        return self._lateral("INNER", table_function_call, join_predicate)

    def left_outer_join_lateral(
        self, table_function_call: Any, join_predicate: Any = None
    ) -> Table:
        """The same, and rows for which there are none."""
        return self._lateral("LEFT", table_function_call, join_predicate)

    def _lateral(self, kind: str, call: Any, predicate: Any) -> Table:
        found = self._call(call)
        function = TableFunction(found.node, _alias_of(found))  # type: ignore[arg-type]
        return self._joined(kind, function, predicate, found)

    def union_all(self, right: Table) -> Table:
        """The rows of both tables."""
        return self._set("UNION", right, all_rows=True)

    def union(self, right: Table) -> Table:
        """The rows of both tables, each once."""
        return self._set("UNION", right, all_rows=False)

    def intersect(self, right: Table) -> Table:
        """The rows that are in both tables, each once."""
        return self._set("INTERSECT", right, all_rows=False)

    def intersect_all(self, right: Table) -> Table:
        """The rows that are in both tables, each as often as in both."""
        return self._set("INTERSECT", right, all_rows=True)

    def minus(self, right: Table) -> Table:
        """The rows that are not in the other table, each once."""
        return self._set("EXCEPT", right, all_rows=False)

    def minus_all(self, right: Table) -> Table:
        """The rows that are not in the other table, or more often here: as often as that."""
        return self._set("EXCEPT", right, all_rows=True)

    def _set(self, kind: str, right: Table, all_rows: bool) -> Table:
        left = Select((SelectItem(Star()),), self._source)
        other = Select((SelectItem(Star()),), right._source)
        return self._query(SetOperation(kind, all_rows, left, other))

    # --------------------------------------------------------------------------------- order

    def order_by(self, *fields: Any) -> Table:
        """The rows in an order."""
        given = as_expressions(fields)
        items = [
            one.node if isinstance(one.node, SortItem) else SortItem(one.node) for one in given
        ]
        return self._query(
            Select((SelectItem(Star()),), self._source), given, order_by=tuple(items)
        )

    def fetch(self, fetch: int) -> Table:
        """The first rows."""
        return self._query(Select((SelectItem(Star()),), self._source), limit=fetch)

    def offset(self, offset: int) -> Table:
        """The rows behind the first ones."""
        return self._query(Select((SelectItem(Star()),), self._source), offset=offset)

    def limit(self, fetch: int, offset: int = 0) -> Table:
        """The first rows, or those behind an offset."""
        select = Select((SelectItem(Star()),), self._source)
        return self._query(select, limit=fetch, offset=offset)

    # ------------------------------------------------------------------------- functions of rows

    def map(self, func: Any) -> Table:
        """A row for each: `func` is a function of a Row that gives a ROW, or a call of one."""
        made = self._call(func)
        fields = self._query(Select((made.item,), self._source), [made])
        row = fields._relation.fields[0]
        if row.data_type.name != "ROW":
            return fields
        names = row.data_type.field_names()  # type: ignore[attr-defined]
        return fields.select(*[col(row.name).get(name).alias(name) for name in names])

    def flat_map(self, func: Any) -> Table:
        """Any number of rows for each."""
        joined = self.join_lateral(self._call(func))
        return joined.drop_columns(*map(col, self._relation.names))

    def _call(self, func: Any) -> Expression:
        """A call: that of a function alone is one with whole rows."""
        if not isinstance(func, FunctionWrapper):
            return as_expression(func)
        columns = Call("ROW", tuple([one.expression for one in self._all()]))
        found = func(Expression(Cast(columns, RowType(self._relation.fields, False))))
        return found.alias(*func.aliases) if func.aliases else found

    # -------------------------------------------------------------------------------- results

    def get_schema(self) -> TableSchema:
        """The columns."""
        return TableSchema(self._relation.names, self._relation.types)

    def get_resolved_schema(self) -> ResolvedSchema:
        """The columns, and which of them are times."""
        return ResolvedSchema(self._relation.fields, self._relation.times)

    def print_schema(self) -> None:
        """Print the columns and their types."""
        print(self.get_resolved_schema())

    def explain(self, *extra_details: ExplainDetail) -> str:
        """How the query is carried out."""
        return self._session.explain([self._relation], extra_details)

    def print_explain(self, *extra_details: ExplainDetail) -> None:
        """Print how the query is carried out."""
        print(self.explain(*extra_details))

    def execute(self) -> TableResult:
        """Run the query; the result can be printed or iterated over."""
        return self._session.collect(self._relation)

    def to_pandas(self) -> pd.DataFrame:
        """Run the query and give the rows that there are in the end as a DataFrame.

        Raises:
            ConfigurationError: pandas is not installed.
        """
        from flowyarn.table.data_frames import load_pandas, to_data_frame

        load_pandas()  # reports missing pandas now, not after the query has run
        with self.execute().collect() as rows:
            return to_data_frame(rows, self._relation.fields)

    def execute_insert(
        self, table_path_or_descriptor: str | TableDescriptor, overwrite: bool = False
    ) -> TableResult:
        """Start a job that writes the rows to a table."""
        statements = StatementSet(self._session)
        return statements.add_insert(table_path_or_descriptor, self, overwrite).execute()

    def insert_into(self, table_path: str) -> None:
        """Have the next `execute` of the environment write the rows to a table (PyFlink 1.13)."""
        StatementSet(self._session, self._session.pending).add_insert(table_path, self)

    def __str__(self) -> str:
        """A name by which SQL knows the table: `f"SELECT * FROM {table}"`."""
        return self._session.name_of(self._relation)

    def __repr__(self) -> str:
        return f"Table({', '.join(map(str, self._relation.fields))})"

    def _repr_html_(self) -> str:
        """The rows, for notebooks: the query is run for a moment."""
        from flowyarn.table.notebook import look

        return look(self.execute())

    def __getattr__(self, name: str) -> Any:
        """A column, as in `table.price`."""
        if name.startswith("_") or name not in self._relation.names:
            raise AttributeError(f"the table has no column {name!r}")
        return col(name)


def _alias_of(call: Expression) -> Alias | None:
    return None if call.given_name is None else Alias("", (call.given_name, *call.more_names))
