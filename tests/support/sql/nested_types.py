"""The dimension of nested types, as keys and in the identity of rows.

The column `n` has a random type and a few distinct values. Each occurrence of a value is a new
object with its own map order, sign of zero and decimal scale. DuckDB runs the same query on tables
in which each value is replaced with a string.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from decimal import Decimal
from random import Random
from typing import Any, Final
from unittest.mock import patch

import duckdb

from flowyarn.common import Row, RowKind, Types
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream import StreamExecutionEnvironment
from flowyarn.table import Schema, StreamTableEnvironment
from flowyarn.table.runtime.operators import changelog
from flowyarn.table.runtime.stateful import layout

from .collected import collect_all, difference


@dataclass(frozen=True)
class _Type:
    """A column type.

    Attributes:
        create: Returns a value. The first argument selects the value, and the second argument
            selects its representation.
    """

    sql: str
    info: TypeInformation
    create: Callable[[Random, Random], Any]


def _leaf(sql: str, info: TypeInformation, *values: Callable[[Random], Any]) -> _Type:
    return _Type(sql, info, lambda chance, style: chance.choice(values)(style))


_STRING: Final = _leaf(
    "STRING",
    Types.STRING(),
    lambda style: style.choice(["ARRAY", "array".upper()]),
    lambda style: style.choice(["xy", "XY".lower()]),
    lambda _: "",
)
_LEAVES: Final = (
    _STRING,
    _leaf("INT", Types.INT(), lambda _: 0, lambda _: 1000),
    _leaf(
        "DOUBLE", Types.DOUBLE(), lambda style: style.choice([0.0, -0.0]), lambda _: float("nan")
    ),
    _leaf(
        "DECIMAL(6, 2)",
        Types.BIG_DEC(),
        lambda style: Decimal(style.choice(["1.5", "1.50"])),
        lambda style: Decimal(style.choice(["0", "0.0"])),
    ),
    _leaf(
        "BYTES",
        Types.PRIMITIVE_ARRAY(Types.BYTE()),
        lambda style: style.choice([bytes, bytearray])(b"\0"),
        lambda _: b"",
    ),
)


def _nullable(column: _Type, chance: Random, style: Random) -> Any:
    return None if chance.random() < 0.15 else column.create(chance, style)


def _nested_type(chance: Random, depth: int, kind: int | None = None) -> _Type:
    """Return a random type. `kind` selects a MAP (0), an ARRAY (1) or a ROW (2)."""
    if depth == 0:
        return chance.choice(_LEAVES)
    part, other = _nested_type(chance, depth - 1), _nested_type(chance, chance.randrange(depth))

    def array(values: Random, style: Random) -> Any:
        return [_nullable(part, values, style) for _ in range(values.randrange(3))]

    def row(values: Random, style: Random) -> Any:
        return Row(x=_nullable(part, values, style), y=_nullable(other, values, style))

    def mapping(values: Random, style: Random) -> Any:
        pairs = [(key, _nullable(part, values, style)) for key in "abc"[: values.choice([0, 2, 3])]]
        return dict(style.sample(pairs, len(pairs)))

    row_info = Types.ROW_NAMED(["x", "y"], [part.info, other.info])
    types = [
        _Type(f"MAP<STRING, {part.sql}>", Types.MAP(Types.STRING(), part.info), mapping),
        _Type(f"ARRAY<{part.sql}>", Types.OBJECT_ARRAY(part.info), array),
        _Type(f"ROW<x {part.sql}, y {other.sql}>", row_info, row),
    ]
    return chance.choice(types) if kind is None else types[kind]


def _text(value: Any) -> str:
    """Return a string that is the same for all representations of a value."""
    if isinstance(value, dict):
        return f"{{{sorted([f'{_text(key)}={_text(item)}' for key, item in value.items()])}}}"
    if isinstance(value, list):
        return f"[{' '.join(map(_text, value))}]"
    if isinstance(value, Row | tuple):
        return f"({' '.join(map(_text, value))})"
    if isinstance(value, float | Decimal):
        return str(float(value) + 0.0)
    return repr(bytes(value) if isinstance(value, bytearray) else value)


def _comparable(value: Any) -> Any:
    return value if value is None or isinstance(value, int) else _text(value)


def _table(
    chance: Random, column: _Type, values_seed: float, updating: bool
) -> tuple[list[Row], list[tuple[int, int, str | None]]]:
    """Return the changelog of a table with the columns `id`, `k` and `n`, and its final rows."""

    def row(kind: RowKind, identifier: int, number: int) -> Row:
        value = column.create(Random(f"{values_seed} {number}"), chance) if number else None
        return Row.of_kind(kind, identifier, identifier % 3, value)

    numbers = {identifier: chance.randrange(6) for identifier in range(chance.choice([6, 20]))}
    changes = [row(RowKind.INSERT, *pair) for pair in numbers.items()]
    for identifier in chance.sample(list(numbers), len(numbers) // 2) if updating else ():
        if chance.random() < 0.5:
            changes.append(row(RowKind.DELETE, identifier, numbers.pop(identifier)))
            continue
        changes.append(row(RowKind.UPDATE_BEFORE, identifier, numbers[identifier]))
        numbers[identifier] = chance.randrange(6)
        changes.append(row(RowKind.UPDATE_AFTER, identifier, numbers[identifier]))
    final_rows = [row(RowKind.INSERT, *pair) for pair in numbers.items()]
    return changes, [(identifier, k, _comparable(n)) for identifier, k, n in final_rows]


#: Query kind -> templates. In a pair, the second template is for DuckDB.
_QUERIES: Final[dict[str, list[str | tuple[str, str]]]] = {
    "groups": [
        "SELECT n, COUNT(*), MAX(id) FROM {a} GROUP BY n",
        "SELECT k, n, SUM(id) FROM {a} GROUP BY k, n",
        "SELECT DISTINCT n FROM {a}",
        "SELECT n, k, COUNT(*) FROM {a} GROUP BY GROUPING SETS ((n), (n, k))",
    ],
    "aggregates": [
        "SELECT k, COUNT(DISTINCT n) FROM {a} GROUP BY k",
        "SELECT id, LAST_VALUE(n) FROM {a} GROUP BY id",
    ],
    "multisets": [
        (
            "SELECT COUNT(*), MIN(i) FROM "
            "(SELECT MIN(id) AS i, COLLECT(k) AS m FROM {a} GROUP BY n) GROUP BY m",
            "SELECT COUNT(*), MIN(i) FROM "
            "(SELECT MIN(id) AS i, list_sort(list(k)) AS m FROM {a} GROUP BY n) GROUP BY m",
        )
    ],
    "join keys": [
        "SELECT x.id, y.id, x.n FROM {a} x {join} {b} y ON x.n = y.n",
        "SELECT x.id, y.id FROM {a} x {join} {b} y ON x.n = y.n AND x.k = y.k",
        "SELECT id FROM {a} WHERE n IN (SELECT n FROM {b} WHERE k = 1)",
        "SELECT id FROM {a} x WHERE NOT EXISTS (SELECT * FROM {b} y WHERE y.n = x.n AND k = 1)",
    ],
    "joined rows": [
        "SELECT x.n, y.n FROM {a} x {join} {b} y ON x.k = y.k",
        "SELECT x.id, y.id FROM {a} x {join} {b} y ON x.k = y.k AND x.n <> y.n",
        "SELECT x.id, y.id FROM {a} x JOIN {b} y ON x.k = y.k WHERE x.n IS DISTINCT FROM y.n",
    ],
    "top n": [
        "SELECT id, n, r FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY {key} ORDER BY id) AS r "
        "FROM {a}) WHERE r <= 2",
        "SELECT id, n FROM {a} ORDER BY id DESC LIMIT 3",
    ],
    "set operations": ["SELECT {columns} FROM {a} {operation} SELECT {columns} FROM {b}"],
}


def _query(kind: str, chance: Random) -> tuple[str, str]:
    """Return a query for flowyarn and its equivalent for DuckDB."""
    template = chance.choice(_QUERIES[kind])
    parts = {
        "a": chance.choice("ab"),
        "b": chance.choice("ab"),
        "join": chance.choice(["JOIN", "LEFT JOIN", "FULL JOIN"]),
        "key": chance.choice(["n", "k", "k, n"]),
        "columns": chance.choice(["n", "k, n"]),
        "operation": chance.choice(["UNION", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"]),
    }
    sql, duck = (template, template) if isinstance(template, str) else template
    duck = duck.replace("LAST_VALUE(", "MAX(")
    return sql.format(**parts), duck.format(**parts)


def differences(seed: int, queries: int) -> Iterator[tuple[str, str]]:
    """Yield the kind of each random query and its difference, which is empty if it is right."""
    chance, streaming = Random(seed), seed % 4 != 0
    options = {
        "parallelism.default": str((seed - 1) % 3 + 1),
        "execution.runtime-mode": "streaming" if streaming else "batch",
        "state.backend.type": "rocksdb" if seed % 5 in (2, 3) else "hashmap",
    }
    column, values_seed = (
        _nested_type(chance, chance.choice([1, 2, 2, 3]), seed // 2 % 3),
        chance.random(),
    )
    contents = {name: _table(chance, column, values_seed, streaming) for name in "ab"}

    def declare(env: StreamExecutionEnvironment, tables: StreamTableEnvironment) -> None:
        info = Types.ROW_NAMED(["id", "k", "n"], [Types.INT(), Types.INT(), column.info])
        schema = Schema.new_builder().column("id", "INT").column("k", "INT").column("n", column.sql)
        create = tables.from_changelog_stream if streaming else tables.from_data_stream
        for name, (changes, _) in contents.items():
            stream = env.from_collection(changes, info)
            tables.create_temporary_view(name, create(stream, schema.build()))

    kinds = [[*_QUERIES][number % len(_QUERIES)] for number in range(queries)]
    pairs = [_query(kind, Random(f"{seed} {number}")) for number, kind in enumerate(kinds)]
    results = collect_all([sql for sql, _ in pairs], declare, _comparable, options)
    with duckdb.connect(config={"threads": 1}) as database:
        for name, (_, rows) in contents.items():
            database.execute(f"CREATE TABLE {name} (id INT, k INT, n VARCHAR)")
            database.executemany(f"INSERT INTO {name} VALUES (?, ?, ?)", rows)
        for kind, (sql, duck), actual in zip(kinds, pairs, results, strict=True):
            text = difference(actual, Counter(database.execute(duck).fetchall()))
            yield kind, text and f"{column.sql}, {options}: {sql}\n  {text}"


def _rows_are_identified_by_pickle() -> AbstractContextManager[Any]:
    return patch.object(layout.Layout, "is_exact", True)


@contextmanager
def _keys_depend_on_the_representation() -> Iterator[None]:
    with patch.object(changelog, "canonical", repr), patch.object(layout, "canonical", repr):
        yield


#: The bugs that the queries must detect. Each is active within a `with` block, but only in jobs
#: with parallelism 1, which run in this process.
BUGS: Final = {
    "rows are identified by pickle": _rows_are_identified_by_pickle,
    "keys depend on the representation": _keys_depend_on_the_representation,
}
