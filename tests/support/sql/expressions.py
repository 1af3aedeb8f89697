"""Random expressions on which flowyarn and DuckDB must agree."""

from __future__ import annotations

from random import Random
from typing import Final

from .pieces import Piece, Scope, fields, piece

#: Type of a column by the first letter of its name.
TYPES: Final = {"i": "int", "s": "text", "d": "dec", "f": "float", "b": "bool", "t": "time"}
LETTERS: Final = {kind: letter for letter, kind in TYPES.items()}
#: Columns with a special meaning, which are not used as ordinary values.
SPECIAL: Final = ("id", "ts", "window_start", "window_end")

_CONSTANTS: Final = {
    "int": ["1", "2", "0"],
    "text": ["'x'", "'yy'"],
    "dec": ["CAST(1.25 AS DECIMAL(10, 2))"],
    "float": ["CAST(1.5 AS DOUBLE)"],
    "bool": ["TRUE", "FALSE"],
    "time": ["TIMESTAMP '2026-01-01 00:05:00'"],
}
#: Templates that apply to all types. `{same}` has the type of the whole expression.
_COMMON: Final = [
    "CASE WHEN {bool} THEN {same} ELSE {same2} END",
    "CASE WHEN {bool} THEN {same} END",
    "COALESCE({same}, {same2})",
    "NULLIF({same}, {same2})",
]
_NUMERIC: Final = ["({same} + {same2})", "({same} - {same2})", "ABS({same})", "(- {same})"]
#: Expression templates by result type, with operand types in braces. In a pair, the second template
#: is for DuckDB.
_FORMS: Final[dict[str, list[str | tuple[str, str]]]] = {
    "int": [
        *_NUMERIC,
        "MOD({int}, 3)",
        "({int} * {int2})",
        ("({int} / 2)", "({int} // 2)"),
        ("CHAR_LENGTH({text})", "length({text})"),
        "EXTRACT(MINUTE FROM {time})",
        ("CAST({dec} AS BIGINT)", "CAST(trunc({dec}) AS BIGINT)"),
        ("TIMESTAMPDIFF(MINUTE, {time}, {time2})", "date_sub('minute', {time}, {time2})"),
        ("same_int({int})", "{int}"),
    ],
    "dec": [*_NUMERIC, "CAST({int} AS DECIMAL(10, 2))", "ROUND({dec}, 1)"],
    "float": [
        *_NUMERIC,
        "CAST({int} AS DOUBLE)",
        "CAST({dec} AS DOUBLE)",
        "({float} * {float2})",
    ],
    "text": [
        "UPPER({text})",
        "LOWER({text})",
        "TRIM({text})",
        "REVERSE({text})",
        "({text} || {text2})",
        "SUBSTRING({text}, 1, 2)",
        ("CAST({int} AS STRING)", "CAST({int} AS VARCHAR)"),
        "REPLACE({text}, 'x', 'q')",
        ("same_text({text})", "{text}"),
    ],
    "time": [
        "({time} + INTERVAL '90' SECOND)",
        ("FLOOR({time} TO MINUTE)", "date_trunc('minute', {time})"),
    ],
    "bool": [
        *[f"({{some}} {sign} {{some2}})" for sign in ("=", "<>", "<", ">=")],
        *[f"({{int}} {sign} {{int2}})" for sign in ("=", "<", ">=")],
        "({bool} AND {bool2})",
        "({bool} OR {bool2})",
        "(NOT {bool})",
        "({some} IS NULL)",
        "({some} IS NOT NULL)",
        "({bool} IS TRUE)",
        "({bool} IS NOT TRUE)",
        "({text} LIKE '%x%')",
        "({text} LIKE '_')",
        "({int} IN (1, 2, 4))",
        "({int} NOT IN (1, 2, 4))",
        "({int} BETWEEN 0 AND 2)",
        "({some} IS NOT DISTINCT FROM {some2})",
    ],
}


class Expressions:
    """Generator of random expressions over the columns in a scope.

    Attributes:
        chance: The source of all randomness.
    """

    def __init__(self, chance: Random) -> None:
        self.chance = chance

    def maybe(self, share: float) -> bool:
        """Return true with probability `share`."""
        return self.chance.random() < share

    def column(self, scope: Scope, kind: str) -> Piece | None:
        """Return a random column of type `kind`, or `None` if there is no such column."""
        columns = [
            f"{alias}.{column}"
            for alias, rows in scope.items()
            for column in rows.columns
            if column not in SPECIAL and TYPES[column[0]] == kind
        ]
        return piece(kind, self.chance.choice(columns)) if columns else None

    def expression(self, scope: Scope, kind: str, depth: int = 1) -> Piece:
        """Return a random expression.

        Args:
            scope: The inputs whose columns the expression may use.
            kind: The result type.
            depth: The maximum nesting depth.
        """
        if depth <= 0 or self.maybe(0.45):
            column = self.column(scope, kind)
            if column is not None and self.maybe(0.92):
                return column
            return piece(kind, self.chance.choice(_CONSTANTS[kind]))
        forms: list[str | tuple[str, str]] = [*_FORMS[kind]]
        if kind != "bool":
            forms += _COMMON
        form = self.chance.choice(forms)
        text, duck = (form, "") if isinstance(form, str) else form
        any_kind = self.chance.choice(["int", "text", "dec", "float", "time"])
        types = {"same": kind, "some": any_kind}
        parts = {}
        for name in fields(text):
            base_kind = name.rstrip("2")
            parts[name] = self.expression(scope, types.get(base_kind, base_kind), depth - 1)
        return Piece(kind, text, parts, duck)

    def aggregate(self, scope: Scope, *, plain: bool = False) -> Piece:
        """Return a random aggregate call. The `kind` of the piece is its result type.

        Args:
            scope: The inputs whose columns the call may use.
            plain: Whether to exclude DISTINCT, FILTER and user-defined functions.
        """
        kind = self.chance.choice(["int", "int", "dec", "float", "text", "time"])
        calls = ["COUNT({of})", "MIN({of})", "MAX({of})", "COUNT(*)"]
        if kind in ("int", "dec", "float"):
            calls += ["SUM({of})", "SUM({of})"]
        if kind == "float":  # in Flink, the average of integers is an integer
            calls.append("AVG({of})")
        if not plain:
            calls.append("COUNT(DISTINCT {of})")
            if kind in ("int", "dec", "float"):
                calls.append("SUM(DISTINCT {of})")
            if kind == "int":
                calls.append("total({of})")
        call = self.chance.choice(calls)
        parts = {}
        if "{of}" in call:
            parts["of"] = self.expression(scope, kind, self.chance.choice([0, 0, 1]))
        if call.startswith("COUNT"):
            kind = "int"
        if not plain and not call.startswith("total") and self.maybe(0.2):
            call += " FILTER (WHERE {bool})"
            parts["bool"] = self.expression(scope, "bool")
        duck = call.replace("total", "SUM")
        if kind == "int" and "SUM" in duck:  # DuckDB would return a 128-bit integer
            duck = f"CAST({duck} AS BIGINT)"
        return Piece(kind, call, parts, duck)
