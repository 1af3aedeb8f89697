"""Analysis of whether parts of a window can be aggregated separately and merged.

Few jobs call `AggregateFunction.merge`, so an incorrect implementation can remain unnoticed. It is
therefore trusted only if the function's methods translate to known patterns: sums, counts,
minimums, maximums and the key itself.
"""

from __future__ import annotations

from types import FunctionType, MethodType
from typing import Any, Final

from flowyarn.expressions.from_function import UnsupportedFunction, expression_of
from flowyarn.expressions.tree import (
    Argument,
    Binary,
    Call,
    Field,
    Items,
    Logical,
    Named,
    Node,
    Steps,
    Unpacked,
)

#: Arguments of the methods: the record and the accumulator of `add`, or the two accumulators of
#: `merge`.
_SELF: Final = Argument(0)
_RECORD: Final = Argument(1)
_ACCUMULATOR: Final = Argument(2)
_OLDER: Final = Argument(1)
_NEWER: Final = Argument(2)


def merges(function: Any, key_field: int | str | None) -> bool:
    """Return whether merging partial accumulators is known to equal aggregating all records.

    The result is False if the function's methods do not match a known pattern. Differences in
    floating-point rounding are ignored.

    Args:
        function: An `AggregateFunction`.
        key_field: The field that the stream is keyed by, or None if the key is not a field.
    """
    try:
        created, added, merged = (
            _result_of(getattr(function, name)) for name in ("create_accumulator", "add", "merge")
        )
    except UnsupportedFunction:
        return False
    if _mentions(created, _SELF):
        return False
    # `create_accumulator` translates to an expression, so calling it has no side effects.
    start = function.create_accumulator()
    if not isinstance(start, tuple):
        return _is_field_mergeable(start, added, merged, None, key_field)
    if not (isinstance(added, Items) and isinstance(merged, Items)):
        return False
    if not len(start) == len(added.items) == len(merged.items):
        return False
    parts = zip(start, added.items, merged.items, strict=True)
    return all(_is_field_mergeable(*part, index, key_field) for index, part in enumerate(parts))


def _result_of(method: Any) -> Node:
    function = method.__func__ if isinstance(method, MethodType) else None
    if not isinstance(function, FunctionType):
        raise UnsupportedFunction("the callable is not a Python method")
    expression = expression_of(function)
    if expression.is_many:
        raise UnsupportedFunction("the method returns a list or a generator")
    result: Node = _inline_variables(expression.result)
    return result


def _inline_variables(node: Any) -> Any:
    """Return the tree with its local variables inlined."""
    if isinstance(node, Steps):
        return _inline_variables(node.result)
    if isinstance(node, Named):
        return _inline_variables(node.value)
    if isinstance(node, Unpacked):
        return _inline_variables(node.items)
    if isinstance(node, tuple):
        return tuple(map(_inline_variables, node))
    if not isinstance(node, Node):
        return node
    return type(node)(*[_inline_variables(getattr(node, name)) for name in node.__struct_fields__])


def _is_field_mergeable(
    start: Any, added: Node, merged: Node, index: int | None, key_field: int | str | None
) -> bool:
    """Return whether one accumulator field can be merged safely.

    `index` is None if the accumulator is a single value rather than a tuple.
    """
    before, older, newer = (
        accumulator if index is None else Field(accumulator, index)
        for accumulator in (_ACCUMULATOR, _OLDER, _NEWER)
    )
    if isinstance(added, Binary) and added.operator == "+":
        new = added.right if added.left == before else added.left
        return (
            before in (added.left, added.right)
            and not _mentions(new, _ACCUMULATOR)
            and merged in (Binary("+", older, newer), Binary("+", newer, older))
            and type(start) in (int, float)
            and start == 0
        )
    if isinstance(added, Call) and added.name in ("min", "max"):
        return (
            # `min` and `max` ignore a NaN as their second argument. The accumulator must therefore
            # be the first argument, so that it never becomes NaN.
            added.arguments[0] == before
            and not _mentions(added.arguments[1], _ACCUMULATOR)
            and merged == Call(added.name, (older, newer))
            and type(start) in (int, float)
            and start == start
        )
    is_key = key_field is not None and added == Field(_RECORD, key_field)
    return is_key and merged in (older, newer, Logical("or", older, newer))


def _mentions(node: Any, argument: Argument) -> bool:
    if isinstance(node, tuple):
        return any(_mentions(child, argument) for child in node)
    if not isinstance(node, Node):
        return False
    parts = (getattr(node, name) for name in node.__struct_fields__)
    return node == argument or any(_mentions(part, argument) for part in parts)
