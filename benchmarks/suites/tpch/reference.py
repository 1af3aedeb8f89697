"""Expected results of the TPC-H queries, computed by DuckDB with Flink's semantics.

DuckDB parses and runs the original text. Its syntax tree is adapted by the following rules, which
are the same for all queries and use no code of flowyarn:

- NULL sorts before all other values.
- A quotient or an AVG of integers is an integer, truncated toward zero. SUM retains an integer
  type. STDDEV_SAMP of integers is computed from sums in integer arithmetic.
- A product, a quotient or an AVG of DECIMALs is a DECIMAL with Flink's precision and scale, rounded
  half up. DuckDB would divide as DOUBLE, which can change the result of a filter or a ranking.
- CONCAT returns NULL if an argument is NULL.

No approximate number remains, so results are compared exactly, without a tolerance.
"""

from __future__ import annotations

import copy
import datetime
import hashlib
import itertools
import json
import os
import pickle
import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import duckdb

from benchmarks.suites.tpch.data import Dataset

Row = tuple[Any, ...]
Node = dict[str, Any]

_INTEGER_DIGITS = {"TINYINT": 3, "SMALLINT": 5, "INTEGER": 10, "BIGINT": 19, "HUGEINT": 38}
_AGGREGATES = ("sum", "avg", "stddev_samp")
#: The error with which DuckDB rejects a probe. See `_FlinkArithmetic`.
_PROBE_ERROR = re.compile(r"'pi\((?P<types>.*), STRUCT\(probe(?P<index>\d+) INTEGER\)\)'")


@dataclass(frozen=True)
class Answer:
    """The set of correct results of a query.

    Attributes:
        ties: The rows in order, grouped by equal ORDER BY keys. The last group is complete even if
            the LIMIT cuts it, so that any choice from it is accepted.
        count: The number of rows that the query returns.
    """

    ties: list[list[Row]]
    count: int

    def difference(self, rows: Sequence[Row]) -> str | None:
        """Describe the first difference from a correct result, or return None."""
        if len(rows) != self.count:
            return f"expected {self.count} rows, got {len(rows)}"
        numbered_rows = enumerate(rows, 1)
        for group in self.ties:
            remaining = Counter(group)
            for number, row in itertools.islice(numbered_rows, len(group)):
                if not remaining[row]:
                    return f"row {number} is {row}, expected {next(remaining.elements())}"
                remaining[row] -= 1
        return None


def comparable(row: Iterable[Any]) -> Row:
    """Return a row as a tuple, with dates in ISO format."""
    return tuple(str(value) if isinstance(value, datetime.date) else value for value in row)


def connect(tables: dict[str, Path]) -> duckdb.DuckDBPyConnection:
    """Return a single-threaded database with a view for each Parquet file."""
    database = duckdb.connect(config={"threads": 1})
    database.execute("SET enable_progress_bar = false")
    for name, file in tables.items():
        database.read_parquet(str(file)).create_view(name)
    return database


def answer(data: Dataset, query: str) -> Answer:
    """Return the answer to a query. Answers are cached until this module changes."""
    version = hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:12]
    path = data.directory / "answers" / f"{query}-{version}.pickle"
    if not path.exists():
        with connect(data.tables(query)) as database:
            expected = _computed_answer(database, data.original_text(query))
        path.parent.mkdir(exist_ok=True)
        staging = path.with_suffix(f".{os.getpid()}")
        staging.write_bytes(pickle.dumps(expected))
        staging.rename(path)
    cached: Answer = pickle.loads(path.read_bytes())
    return cached


def _computed_answer(database: duckdb.DuckDBPyConnection, text: str) -> Answer:
    database.execute("SET default_null_order = 'nulls_first_on_asc_last_on_desc'")
    query = _parsed(database, text)
    names = [name.lower() for name in database.sql(text).columns]
    limit = _remove_limit(query)
    keys = _select_sort_keys(query, names)
    _FlinkArithmetic(database).adapt(query)
    rows = map(comparable, database.execute(_unparsed(database, query)).fetchall())
    ties, count = [], 0
    for _, group in itertools.groupby(rows, lambda row: [row[key] for key in keys]):
        if limit is not None and count >= limit:
            break
        ties.append([row[: len(names)] for row in group])
        count += len(ties[-1])
    return Answer(ties, count if limit is None else min(count, limit))


def _remove_limit(query: Node) -> int | None:
    """Remove the outermost LIMIT and return its row count."""
    for modifier in query["modifiers"]:
        if modifier["type"] == "LIMIT_MODIFIER":
            query["modifiers"].remove(modifier)
            return int(modifier["limit"]["literal"]["text"])
    return None


def _select_sort_keys(query: Node, names: list[str]) -> list[int]:
    """Return the column index of each ORDER BY key, appending missing keys to the select list."""
    orders = [order for modifier in query["modifiers"] for order in modifier.get("orders", ())]
    indexes, appended_indexes = [], itertools.count(len(names))
    for key in (order["expression"] for order in orders):
        path = [name.lower() for name in key.get("column_names", ())]
        if key["class"] == "CONSTANT":
            indexes.append(int(key["literal"]["text"]) - 1)
        elif len(path) == 1 and path[0] in names:
            indexes.append(names.index(path[0]))
        else:
            indexes.append(next(appended_indexes))
            query["select_list"].append(copy.deepcopy(key) | {"alias": f"key{indexes[-1]}"})
    return indexes


class _FlinkArithmetic:
    """Replaces the calls whose results differ between DuckDB and Flink.

    The replacement depends on the operand types, which DuckDB's syntax tree lacks. Each call is
    therefore first replaced with a probe, an invalid call of `pi` with the same operands. Binding
    the query fails at an innermost probe, and the error message lists the operand types.
    """

    def __init__(self, database: duckdb.DuckDBPyConnection) -> None:
        self._database = database

    def adapt(self, query: Node) -> None:
        """Adapt a query in place."""
        probes: list[tuple[Node, Node]] = []
        for node in list(_calls(query)):
            name = node["function_name"].lower()
            operands = [argument["expression"] for argument in node["arguments"]]
            if name == "concat":
                self._replace(node, " || ".join(f"${i}" for i in range(len(operands))), operands)
            elif name in ("*", "/", *_AGGREGATES):
                call = dict(node)
                if name in _AGGREGATES:
                    operands = [_renamed(call, "min")]
                parameters = ", ".join(f"${index}" for index in range(len(operands)))
                self._replace(node, f"pi({parameters}, {{'probe{len(probes)}': 0}})", operands)
                probes.append((node, call))
        for _ in probes:
            index, types = self._bind_next_probe(query)
            node, call = probes[index]
            self._replace(node, *self._flink_form(call, types))

    def _bind_next_probe(self, query: Node) -> tuple[int, list[str]]:
        """Return the index and the operand types of the first probe that DuckDB binds."""
        try:
            self._database.sql(_unparsed(self._database, query))
        except duckdb.BinderException as error:
            match = _PROBE_ERROR.search(str(error))
            if match is None:
                raise
            return int(match["index"]), match["types"].replace("_LITERAL", "").split(", ")
        raise AssertionError("DuckDB did not bind all calls of the query")

    def _flink_form(self, call: Node, types: list[str]) -> tuple[str, list[Node]]:
        """Return the template and the operands of the expression that replaces a call."""
        name = call["function_name"].lower()
        is_integer = all(type_name in _INTEGER_DIGITS for type_name in types)
        if name not in _AGGREGATES:
            operands = [argument["expression"] for argument in call["arguments"]]
            if is_integer:
                return "$0 // $1" if name == "/" else "$0 * $1", operands
            return _decimal_operation(name, *map(_digits, types)), operands
        operands = [_renamed(call, "sum"), _renamed(call, "count")]
        if name == "sum":
            return f"CAST($0 AS {types[0]})" if is_integer else "$0", operands
        if name == "avg" and is_integer:
            return f"CAST($0 // $1 AS {types[0]})", operands
        if name == "avg":
            _, scale = _digits(types[0])
            return _quotient(scale, 0, 38, max(6, scale)), operands
        assert is_integer, f"no rule for {name} of {types[0]}"
        square: Node = {"alias": ""}
        self._replace(square, "$0 * $0", [call["arguments"][0]["expression"]])
        squares = operands[0] | {"arguments": [{"name": "", "expression": square}]}
        variance = "($2 - $0 * $0 // $1) // NULLIF($1 - 1, 0)"
        return f"CAST(trunc(sqrt({variance})) AS {types[0]})", [*operands, squares]

    def _replace(self, node: Node, template: str, operands: Sequence[Node]) -> None:
        """Overwrite a node with an expression in which `$0`, `$1`, ... denote the operands."""

        def substituted(tree: Any) -> Any:
            if isinstance(tree, list):
                return list(map(substituted, tree))
            if not isinstance(tree, dict):
                return tree
            if tree.get("class") == "COLUMN_REF":
                return operands[int(tree["column_names"][0])]
            return {key: substituted(value) for key, value in tree.items()}

        text = "SELECT " + re.sub(r"\$(\d+)", r'"\1"', template)
        [expression] = _parsed(self._database, text)["select_list"]
        replacement = substituted(expression) | {"alias": node["alias"]}
        node.clear()
        node.update(replacement)


def _digits(type_name: str) -> tuple[int, int]:
    """Return the precision and scale of a DECIMAL or integer type."""
    if type_name in _INTEGER_DIGITS:
        return _INTEGER_DIGITS[type_name], 0
    match = re.fullmatch(r"DECIMAL\((\d+),(\d+)\)", type_name)
    assert match, f"no rule for arithmetic on {type_name}"
    return int(match[1]), int(match[2])


def _decimal_operation(operator: str, left: tuple[int, int], right: tuple[int, int]) -> str:
    """Return the template of a product or quotient, given the operands' precisions and scales."""
    (left_precision, left_scale), (right_precision, right_scale) = left, right
    if operator == "*":
        scale = left_scale + right_scale
        precision = left_precision + right_precision + 1
    else:
        scale = max(6, left_scale + right_precision + 1)
        precision = left_precision - left_scale + right_scale + scale
    if precision > 38:
        precision, scale = 38, max(scale - (precision - 38), min(scale, 6))
    if operator == "/":
        return _quotient(left_scale, right_scale, precision, scale)
    product = f"CAST($0 AS DECIMAL(38, {left_scale})) * $1"
    return f"CAST({product} AS DECIMAL({precision}, {scale}))"


def _quotient(left_scale: int, right_scale: int, precision: int, scale: int) -> str:
    """Return the template of a quotient that is rounded half up, using integer arithmetic."""

    def unscaled(operand: str, digits: int) -> str:
        return f"CAST(CAST({operand} AS DECIMAL(38, {digits})) * {10**digits} AS HUGEINT)"

    # The truncated quotient has one more digit than the result, so that the last cast rounds it.
    shift = scale + 1 + right_scale - left_scale
    dividend = f"{unscaled('$0', left_scale)} * {10 ** max(shift, 0)}"
    divisor = f"NULLIF({unscaled('$1', right_scale)}, 0) * {10 ** max(-shift, 0)}"
    exact = f"CAST(({dividend}) // ({divisor}) AS DECIMAL(38, 0)) * 0.{'0' * scale}1"
    return f"CAST({exact} AS DECIMAL({precision}, {scale}))"


def _renamed(call: Node, name: str) -> Node:
    """Return a call of another function with the same arguments, filter and window."""
    return call | {"function_name": name, "qualified_name": {"path": [name]}, "alias": ""}


def _calls(tree: Any) -> Iterator[Node]:
    """Yield all function calls in a syntax tree."""
    if isinstance(tree, dict) and tree.get("class") in ("FUNCTION", "WINDOW"):
        yield tree
    if isinstance(tree, dict | list):
        for child in tree.values() if isinstance(tree, dict) else tree:
            yield from _calls(child)


def _parsed(database: duckdb.DuckDBPyConnection, text: str) -> Node:
    [(tree,)] = database.execute("SELECT json_serialize_sql(?)", [text]).fetchall()
    node: Node = json.loads(tree)["statements"][0]["node"]
    return node


def _unparsed(database: duckdb.DuckDBPyConnection, query: Node) -> str:
    tree = json.dumps({"error": False, "statements": [{"node": query, "named_param_map": []}]})
    [(text,)] = database.execute("SELECT json_deserialize_sql(?)", [tree]).fetchall()
    return str(text)
