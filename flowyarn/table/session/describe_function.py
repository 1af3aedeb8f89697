"""The rows of DESCRIBE FUNCTION."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Iterator
from functools import partial
from typing import Final

from flowyarn.system.text import nearest
from flowyarn.table.binder.expression_binder import Functions
from flowyarn.table.functions.reference import Entry, entries
from flowyarn.table.functions.registry import built_ins
from flowyarn.table.sql.nodes import DescribeFunction
from flowyarn.table.sql.tokens import SqlText
from flowyarn.table.udf import (
    AggregateFunctionWrapper,
    FunctionWrapper,
    TableAggregateFunctionWrapper,
    TableFunctionWrapper,
    _PandasAggregate,
)

#: Printed tables do not wrap their cells, so descriptions are wrapped at this width.
_DESCRIPTION_WIDTH: Final = 80
#: Wrapper class -> the name of Flink's `FunctionKind`. Subclasses precede their base classes.
_KINDS: Final = {
    TableAggregateFunctionWrapper: "TABLE_AGGREGATE",
    AggregateFunctionWrapper: "AGGREGATE",
    TableFunctionWrapper: "TABLE",
    FunctionWrapper: "SCALAR",
}


def describe_function(
    node: DescribeFunction, functions: Functions, text: SqlText
) -> list[tuple[str, str]]:
    """Return the name and value of each property of a function.

    A value with several lines continues in rows with an empty name. As in queries, a user-defined
    function takes precedence over a built-in function.

    Raises:
        SqlError: If the function does not exist.
    """
    name = ".".join(node.path)
    if (function := functions.function(name)) is not None:
        properties = _user_properties(node.path[-1], function, node.extended)
    elif (entry := entries().get(name.upper())) is not None:
        properties = _built_in_properties(name.upper(), entry, node.extended)
    else:
        hint = nearest(node.path[-1], [*entries(), *functions.function_names()])
        raise text.error(
            f"function {name!r} does not exist",
            node.position,
            hint or "use SHOW FUNCTIONS to list the available functions",
        )
    return [
        ("" if index else key, line)
        for key, value in properties
        for index, line in enumerate(value.splitlines())
    ]


def _built_in_properties(name: str, entry: Entry, extended: bool) -> Iterator[tuple[str, str]]:
    yield "is system function", "true"
    yield "is temporary", "false"
    yield "kind", entry.kind
    if extended:
        function = built_ins().get(name)
        is_volatile = name.endswith("PROCTIME") or (function is not None and function.volatile >= 0)
        yield "is deterministic", str(not is_volatile).lower()
    yield "signature", "\n".join(entry.signatures)
    description = entry.description.replace("`", "")
    yield "description", textwrap.fill(description, _DESCRIPTION_WIDTH, break_on_hyphens=False)
    for example in entry.examples:
        yield "example", example.sql
        yield "result", "\n".join(example.rows)


def _user_properties(
    name: str, wrapper: FunctionWrapper, extended: bool
) -> Iterator[tuple[str, str]]:
    function = wrapper.function
    if isinstance(function, _PandasAggregate):
        function = function._function
    while isinstance(function, partial):
        function = function.func
    definition = function if inspect.isroutine(function) else type(function)
    yield "is system function", "false"
    # Catalogs do not store functions, so every user-defined function ends with its session.
    yield "is temporary", "true"
    yield "function language", "PYTHON"
    yield "kind", next(kind for base, kind in _KINDS.items() if isinstance(wrapper, base))
    if extended:
        yield "is deterministic", str(wrapper.is_deterministic()).lower()
        types = "..." if wrapper.input_types is None else ", ".join(map(str, wrapper.input_types))
        yield "signature", f"{name}({types})"
    # `inspect.getdoc` would fall back to the docstring of a base class such as `ScalarFunction`.
    yield "description", inspect.cleandoc(definition.__doc__ or "")
