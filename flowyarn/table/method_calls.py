"""Resolution of Flink's Java method names in Table API calls, as in `call("upperCase", a)`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Any, TypeVar

from flowyarn.errors import ProgramError
from flowyarn.table.expression import Expression, method_names
from flowyarn.table.functions.analytic import function_names
from flowyarn.table.sql.nodes import Call, Literal, Node, rewritten

N = TypeVar("N", bound=Node)


@cache
def _methods() -> dict[str, str]:
    """Map uppercase names without underscores to `Expression` methods (`ISNULL` to `is_null`)."""
    return {name.replace("_", "").upper(): name for name in method_names()}


def _applied(value: Node, method: str, arguments: Sequence[Node]) -> Node:
    """Apply an `Expression` method to a node and return the resulting node.

    Raises:
        ProgramError: If the method does not accept the arguments.
    """
    args: list[Any] = [Expression(argument) for argument in arguments]
    first = arguments[0] if arguments else None
    if method == "get" and isinstance(first, Literal):
        args[0] = first.value
    result = getattr(Expression(value), method)
    if args or not isinstance(result, Expression):
        try:
            result = result(*args)
        except TypeError:
            raise ProgramError(f"{method} does not take {len(args)} arguments") from None
    node: Node = result.node
    return node


def with_method_calls(node: N, functions: Mapping[str, Any]) -> N:
    """Rewrite calls such as `upperCase(a)` as the `Expression` method of that name.

    Calls of user-defined functions and of built-in SQL functions are left unchanged.
    """

    def change(candidate: Node) -> Node | None:
        if not isinstance(candidate, Call) or candidate.name.lower() in functions:
            return None
        method = _methods().get(candidate.name.upper())
        if method is None or candidate.name.upper() in function_names():
            return None
        arguments = rewritten(candidate.arguments, change)
        if method.upper() in function_names():
            return replace(candidate, name=method.upper(), arguments=arguments)
        return _applied(arguments[0], method, arguments[1:]) if arguments else None

    changed: N = rewritten(node, change)
    return changed
