"""The dimension of vectorization: a query must return the same rows for columns as for rows.

Each query runs on a Parquet file, which is read as Arrow columns, and on a stream of the same rows.
The rows contain edge values, and the expressions are mostly those that can be vectorized.
"""

from __future__ import annotations

import math
import re
import tempfile
from collections.abc import Iterator
from contextlib import AbstractContextManager
from datetime import date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, Final
from unittest.mock import patch

import pyarrow as pa
import pyarrow.parquet as pq

from flowyarn.common import Row, Types
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn.table.runtime.stateful.layout import Layout
from flowyarn.table.runtime.vectorized.forms.conditions import COMPARISONS
from flowyarn_engine.operators.functions import calc

from .collected import collect_all, difference

#: A task's first batches have 1, 8 and 64 rows. The remaining rows suffice for vectorization.
_ROWS: Final = 220
_START: Final = datetime(2026, 1, 1)
_TEXTS: Final = ["", " ", "a", "Ab", "a%b", "a_", "abcdef", "a\nb", "a.c "]
#: Column name -> its SQL, DataStream and Arrow types, and its values.
COLUMNS: Final[dict[str, tuple[str, Any, pa.DataType, list[Any]]]] = {
    "tiny": ("TINYINT", Types.BYTE(), pa.int8(), [-128, -7, 0, 1, 127]),
    "i": ("INT", Types.INT(), pa.int32(), [-(2**31), -7, -1, 0, 2, 2**31 - 1]),
    "small": ("INT", Types.INT(), pa.int32(), [-7, -2, 1, 3, 50]),
    "big": ("BIGINT", Types.LONG(), pa.int64(), [-(2**63), -1, 0, 2**53 + 1, 2**63 - 1]),
    "f": ("DOUBLE", Types.DOUBLE(), pa.float64(), [math.nan, math.inf, -0.0, 0.0, 0.1, 2.0**53]),
    "halves": ("DOUBLE", Types.DOUBLE(), pa.float64(), [-1.5, 0.0, 0.5, 2.0]),
    "d": (
        "DECIMAL(6, 2)",
        Types.BIG_DEC(),
        pa.decimal128(6, 2),
        [Decimal("-0.05"), Decimal("2.00")],
    ),
    "s": ("STRING", Types.STRING(), pa.string(), _TEXTS),
    "u": ("STRING", Types.STRING(), pa.string(), [*_TEXTS, "ß", "İx", "\uffff", "😀b"]),
    "b": ("BOOLEAN", Types.BOOLEAN(), pa.bool_(), [False, True]),
    "dt": ("DATE", Types.SQL_DATE(), pa.date32(), [date(1969, 12, 31), date(2026, 1, 1)]),
    "t": (
        "TIMESTAMP(3)",
        Types.SQL_TIMESTAMP(),
        pa.timestamp("ms"),
        [datetime(1969, 12, 31, 23, 59, 59, 999_000), _START, _START + timedelta(milliseconds=1)],
    ),
}
_LEAVES: Final = {
    "int": ["tiny", "i", "small", "big", "small", "2", "-1"],
    "float": ["f", "halves", "CAST(small AS DOUBLE)", "1.5E0"],
    "text": ["s", "u", "s", "'a'"],
    "bool": ["b"],
    "time": ["t", "TIMESTAMP '2026-01-01 00:00:00'"],
}
_SIGNS: Final = ("=", "<>", "<", "<=", ">", ">=")
#: Expression templates by result type, with the types of the operands in braces.
_FORMS: Final = {
    "int": [
        *[f"({{int}} {sign} {{int}})" for sign in "+-*"],
        "({int} / small)",
        "({int} / -1)",
        "CHAR_LENGTH({text})",
        "CAST({int} AS BIGINT)",
        "CAST({int} AS TINYINT)",
    ],
    "float": [
        *[f"({{float}} {sign} {{{kind}}})" for sign in "+-*" for kind in ("float", "int")],
        "({float} / f)",
        "CAST({int} AS DOUBLE)",
    ],
    "text": [
        "UPPER({text})",
        "LOWER({text})",
        "({text} || {text})",
        *[f"CAST({{text}} AS {kind})" for kind in ("VARCHAR(2)", "CHAR(3)", "STRING")],
    ],
    "bool": [
        *[f"({{{kind}}} {sign} {{{kind}}})" for sign in _SIGNS for kind in _LEAVES],
        *[f"({{int}} {sign} {other})" for sign in _SIGNS for other in ("{float}", "d")],
        *[f"({{text}} LIKE '{pattern}')" for pattern in ("a%", "_", "%b", "a_b", "a.%", "__", "")],
        *["({bool} AND {bool})", "({bool} OR {bool})", "(NOT {bool})", "({int} IS NULL)"] * 4,
        "(dt < {time})",
    ],
    "time": ["CAST(TO_TIMESTAMP_LTZ(small, 0) AS TIMESTAMP(3))"],
}
_CASES: Final = ("CASE WHEN {bool} THEN {same} ELSE {same} END", "CASE WHEN {bool} THEN {same} END")
#: Sums of other floats depend on the order of the additions, which is unspecified.
_AGGREGATES: Final = (
    "COUNT(*)",
    "COUNT({text})",
    *[f"{name}({value})" for name in ("SUM", "AVG") for value in ("{int}", "halves")],
    *[
        f"{name}({value})"
        for name in ("MIN", "MAX")
        for value in ("{int}", "{text}", "t", "dt", "f")
    ],
)
_KINDS: Final = ("projections", "filters", "groups", "windows")


def filled(template: str, chance: Random, depth: int) -> str:
    """Replace each type in braces with a random expression of that type."""

    def expression(match: re.Match[str]) -> str:
        kind = match[1]
        if depth == 0 or chance.random() < 0.25:
            return chance.choice(_LEAVES[kind])
        form = chance.choice(_CASES if chance.random() < 0.15 else _FORMS[kind])
        return filled(form.replace("same", kind), chance, depth - 1)

    return re.sub(r"\{(\w+)\}", expression, template)


def _query(kind: str, chance: Random) -> str:
    """Return a query on the table `$table`."""
    if kind == "projections":
        value = chance.choice(["{int}", "{float}", "{text}", "{text}", "{bool}"])
        return filled(f"SELECT ts, {value} FROM $table", chance, 2)
    if kind == "filters":
        return filled("SELECT ts, d, dt FROM $table WHERE {bool}", chance, 2)
    keys = ", ".join(chance.sample(["tiny", "big", "s", "u", "b", "dt", "t"], chance.randint(1, 2)))
    calls = filled(", ".join(chance.sample(_AGGREGATES, 2)), chance, chance.randrange(2))
    if kind == "groups":
        return f"SELECT {keys}, {calls} FROM $table GROUP BY {keys}"
    step, size = "INTERVAL '20' SECOND", "INTERVAL '1' MINUTE"
    name = chance.choice(["TUMBLE", "HOP", "CUMULATE"])
    intervals = size if name == "TUMBLE" else f"{step}, {size}"
    return (
        f"SELECT {keys}, window_end, {calls} FROM TABLE({name}(TABLE $table, DESCRIPTOR(ts), "
        f"{intervals})) GROUP BY {keys}, window_start, window_end"
    )


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    chance = Random(seed)
    columns = {
        name: [chance.choice([None, *values]) for _ in range(_ROWS)]
        for name, (*_, values) in COLUMNS.items()
    }
    columns["ts"] = [_START + timedelta(seconds=number) for number in range(_ROWS)]
    types = [*COLUMNS.values(), COLUMNS["t"]]
    options = {
        "parallelism.default": "2" if seed % 3 == 0 else "1",
        "execution.runtime-mode": "batch" if seed % 4 == 0 else "streaming",
        "task.time-slice": "10 min",  # batch sizes must not depend on the speed of the machine
    }

    def declare(env: StreamExecutionEnvironment, tables: StreamTableEnvironment) -> None:
        schema, definitions = Schema.new_builder(), []
        for name, (sql_type, *_) in zip(columns, types, strict=True):
            schema.column(name, sql_type)
            definitions.append(f"{name} {sql_type}")
        tables.execute_sql(
            f"CREATE TABLE of_columns ({', '.join(definitions)}, WATERMARK FOR ts AS ts) WITH "
            f"('connector' = 'filesystem', 'format' = 'parquet', 'path' = '{directory}')"
        )
        rows = [Row(*values) for values in zip(*columns.values(), strict=True)]
        stream = env.from_collection(rows, Types.ROW_NAMED([*columns], [kind[1] for kind in types]))
        table = tables.from_data_stream(stream, schema.watermark("ts", "ts").build())
        tables.create_temporary_view("of_rows", table)

    kinds = [_KINDS[number % len(_KINDS)] for number in range(queries)]
    templates = [_query(kind, Random(f"{seed} {number}")) for number, kind in enumerate(kinds)]
    both = [sql.replace("$table", name) for sql in templates for name in ("of_columns", "of_rows")]
    with tempfile.TemporaryDirectory(prefix="fy-sql-") as directory:
        arrays = [
            pa.array(*pair) for pair in zip(columns.values(), [k[2] for k in types], strict=True)
        ]
        pq.write_table(pa.table(arrays, names=[*columns]), Path(directory, "rows"))
        # On a busy machine, a source may emit only small batches, which are not vectorized.
        with patch.object(calc, "COLUMN_ROWS_MIN", 1):
            results = collect_all(both, declare, _comparable, options)
    for number, kind in enumerate(kinds):
        text = difference(results[2 * number], results[2 * number + 1])
        yield kind, text and f"{options}: {both[2 * number]}\n  {text}"


def _comparable(value: Any) -> str:
    """Return a string that shows a value's type. MIN and MAX may return either sign of zero."""
    return repr(value + 0.0 if isinstance(value, float) else value)


def _comparisons_confuse_their_bounds() -> AbstractContextManager[Any]:
    confused = {"<": "<=", "<=": "<", ">": ">=", ">=": ">"}
    return patch.dict(COMPARISONS, {sign: COMPARISONS[other] for sign, other in confused.items()})


def _stateful_operators_lose_nulls() -> AbstractContextManager[Any]:
    stored_columns = Layout._stored_columns

    def without_nulls(self: Layout, batch: Any) -> list[pa.Array] | None:
        columns = stored_columns(self, batch)
        return columns and [
            pa.Array.from_buffers(part.type, len(part), [None, *part.buffers()[1:]], 0, part.offset)
            for part in columns
        ]

    return patch.object(Layout, "_stored_columns", without_nulls)


#: The bugs that the queries must detect. Each is active within a `with` block, but only in jobs
#: with parallelism 1, which run in this process.
BUGS: Final = {
    "comparisons confuse their bounds": _comparisons_confuse_their_bounds,
    "stateful operators lose NULLs": _stateful_operators_lose_nulls,
}
