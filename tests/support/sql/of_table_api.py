"""Generators of Table API queries, with the equivalent SQL for DuckDB."""

from __future__ import annotations

from random import Random
from typing import Any, Final

from flowyarn.table import StreamTableEnvironment, Table
from flowyarn.table.expressions import col, lit
from flowyarn.table.window import Slide, Tumble

from .expressions import SPECIAL, TYPES
from .pieces import Piece, Rows, fields, listed, piece
from .queries import Items, Queries, kind_of_queries

#: Pairs of Table API and DuckDB templates by result type, with operand types in braces.
_FORMS: Final = {
    "int": [
        ("({int} + {int2})", "({int} + {int2})"),
        ("({int} - 1)", "({int} - 1)"),
        ("({int} * {int2})", "({int} * {int2})"),
        ("{int}.abs", "ABS({int})"),
        ("{text}.char_length", "length({text})"),
        ("{bool}.then({int}, 0)", "CASE WHEN {bool} THEN {int} ELSE 0 END"),
    ],
    "text": [
        ("{text}.upper_case", "UPPER({text})"),
        ("({text} + {text2})", "({text} || {text2})"),
        ("{text}.substring(1, 2)", "SUBSTRING({text}, 1, 2)"),
    ],
    "float": [("({float} * {float2})", "({float} * {float2})"), ("{float}.abs", "ABS({float})")],
    "bool": [
        ("({int} > {int2})", "({int} > {int2})"),
        ("({int} == {int2})", "({int} = {int2})"),
        ("({text} != {text2})", "({text} <> {text2})"),
        ("{text}.like('%x%')", "({text} LIKE '%x%')"),
        ("{int}.between(0, 2)", "({int} BETWEEN 0 AND 2)"),
        ("({bool} & {bool2})", "({bool} AND {bool2})"),
        ("({bool} | {bool2})", "({bool} OR {bool2})"),
        ("(~{bool})", "(NOT {bool})"),
        ("{int}.is_null", "({int} IS NULL)"),
    ],
}
_CONSTANTS: Final = {"int": "1", "text": "'x'", "float": "1.5", "bool": "True"}
_AGGREGATES: Final = [
    ("int", "{int}.sum", "CAST(SUM({int}) AS BIGINT)"),
    ("int", "{int}.count", "COUNT({int})"),
    ("int", "{int}.count.distinct", "COUNT(DISTINCT {int})"),
    ("int", "lit(1).count", "COUNT(*)"),
    ("text", "{text}.max", "MAX({text})"),
    ("float", "{float}.avg", "AVG({float})"),
]


def table_of(session: StreamTableEnvironment, query: Piece) -> Table:
    """Return the table for a query written in SQL or the Table API."""
    if query.kind != "program":
        return session.sql_query(f"SELECT * FROM {query.sql()}")
    names = {"t": session.from_path, "col": col, "lit": lit, "Tumble": Tumble, "Slide": Slide}
    table: Table = eval(query.sql(), names)
    return table


class _Programs:
    """Generator of chained Table API operations.

    Args:
        make: Provides the tables and the random number generator.
    """

    def __init__(self, make: Queries) -> None:
        self._make = make
        self._chance: Random = make.chance

    def expression(self, rows: Rows, kind: str, depth: int) -> Piece:
        """Return a random expression of type `kind` over the columns of `rows`."""
        columns = [name for name in rows.columns if name not in SPECIAL and TYPES[name[0]] == kind]
        if depth <= 0 or self._chance.random() < 0.4:
            if columns:
                name = self._chance.choice(columns)
                return piece(kind, f"col('{name}')", name)
            return piece(kind, f"lit({_CONSTANTS[kind]})", _CONSTANTS[kind])
        return self._formed(rows, kind, *self._chance.choice(_FORMS[kind]), depth)

    def _formed(self, rows: Rows, kind: str, text: str, duck: str, depth: int) -> Piece:
        parts = {name: self.expression(rows, name.rstrip("2"), depth - 1) for name in fields(text)}
        return Piece(kind, text, parts, duck)

    def table(self) -> Rows:
        """Return a random source table to start the chain."""
        tables = [name for name in self._make.tables if name.startswith("t")]
        name = self._chance.choice(tables)
        rows = self._make.tables[name]
        return Rows(piece("program", f"t('{name}')", name), rows.columns, timed=rows.timed)

    def select(self, rows: Rows) -> Rows:
        """Append a projection with random expressions."""
        kinds = self._chance.choices(["int", "text", "float"], k=3)
        items = [
            (name, self.expression(rows, kind, 2))
            for name, kind in zip(self._make.named(kinds), kinds, strict=True)
        ]
        return _of("{rows}.select({items})", "(SELECT {items} FROM {rows})", rows, items)

    def where(self, rows: Rows) -> Rows:
        """Append a random filter."""
        text, duck = "{rows}.where({bool})", "(SELECT * FROM {rows} WHERE {bool})"
        parts = {"rows": rows.sql, "bool": self.expression(rows, "bool", 2)}
        return Rows(Piece("program", text, parts, duck), rows.columns, timed=rows.timed)

    def distinct(self, rows: Rows) -> Rows:
        """Append a `distinct` operation."""
        text, duck = "{rows}.distinct()", "(SELECT DISTINCT * FROM {rows})"
        return Rows(Piece("program", text, {"rows": rows.sql}, duck), rows.columns)

    def _aggregates(self, rows: Rows, used_names: list[str]) -> Items:
        calls = self._chance.choices(_AGGREGATES, k=2)
        names = self._make.named([kind for kind, _, _ in calls], used_names)
        return [
            (name, self._formed(rows, kind, text, duck, 1))
            for name, (kind, text, duck) in zip(names, calls, strict=True)
        ]

    def group_by(self, rows: Rows) -> Rows | None:
        """Append an aggregation grouped by one column."""
        keys = [name for name in rows.columns if name not in SPECIAL and name[0] in "is"]
        if not keys:
            return None
        key = self._chance.choice(keys)
        items = [(key, piece("key", f"col('{key}')", key)), *self._aggregates(rows, [key])]
        return _of(
            f"{{rows}}.group_by(col('{key}')).select({{items}})",
            f"(SELECT {{items}} FROM {{rows}} GROUP BY {key})",
            rows,
            items,
        )

    def window(self, rows: Rows) -> Rows | None:
        """Append a tumbling window aggregation."""
        if not rows.timed or "ts" not in rows.columns:
            return None
        start = "time_bucket(INTERVAL '60' SECOND, ts, TIMESTAMP '1970-01-01')"
        bounds = piece("key", "col('w').start", start)
        items = [("t0", bounds), *self._aggregates(rows, ["t0"])]
        over = "Tumble.over(lit(60).seconds).on(col('ts')).alias('w')"
        return _of(
            f"{{rows}}.window({over}).group_by(col('w')).select({{items}})",
            f"(SELECT {{items}} FROM {{rows}} GROUP BY {start})",
            rows,
            items,
        )

    def join(self, rows: Rows) -> Rows | None:
        """Append a join with a source table whose columns are renamed."""
        other = self.table()
        names = [name for name in other.columns if name not in SPECIAL]
        pairs = [(name, f"{name[0]}8{name[1:]}") for name in names]
        keys = [name for name in rows.columns if name not in SPECIAL and name[0] == "i"]
        if not keys or any(new in rows.columns for _, new in pairs):
            return None
        key, by = self._chance.choice(keys), next(new for old, new in pairs if old[0] == "i")
        method, join = self._chance.choice(
            [("join", "JOIN"), ("left_outer_join", "LEFT JOIN"), ("full_outer_join", "FULL JOIN")]
        )
        renamed = _of(
            "{rows}.select({items})",
            "(SELECT {items} FROM {rows})",
            other,
            [(new, piece("name", f"col('{old}')", old)) for old, new in pairs],
        )
        ordinary = [name for name in rows.columns if name not in SPECIAL]
        left = _of(
            "{rows}.select({items})",
            "(SELECT {items} FROM {rows})",
            rows,
            [(name, piece("name", f"col('{name}')", name)) for name in ordinary],
        )
        sql = piece(
            "program",
            f"{{left}}.{method}({{right}}, col('{key}') == col('{by}'))",
            f"(SELECT * FROM {{left}} {join} {{right}} ON {key} = {by})",
            left=left.sql,
            right=renamed.sql,
        )
        return Rows(sql, (*left.columns, *renamed.columns))


def _of(text: str, duck: str, rows: Rows, items: Items) -> Rows:
    """Return a projection of `rows` to `items`, given the Table API and DuckDB templates."""
    columns = listed(
        [piece("item", f"{{of}}.alias('{n}')", f"{{of}} AS {n}", of=c) for n, c in items]
    )
    sql = piece("program", text, duck, rows=rows.sql, items=columns)
    return Rows(sql, tuple([name for name, _ in items]))


@kind_of_queries("table api", 0)  # cannot be nested in SQL
def table_api(make: Queries, depth: int) -> Rows | None:
    """Generate a chain of Table API operations on a source table."""
    programs = _Programs(make)
    rows = programs.table()
    steps: list[Any] = [
        programs.select,
        programs.where,
        programs.distinct,
        programs.group_by,
        programs.window,
        programs.join,
    ]
    for _ in range(depth + 1):
        rows = make.chance.choice(steps)(rows) or rows
    return rows
