"""Node types of expression trees.

A tree describes a function's result in a small language without side effects, in which each value
depends only on the arguments. A tree can therefore be evaluated for many records at once, or
repeatedly, with no observable difference.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct


class Node(Struct, frozen=True):
    """Base class of expression nodes."""


class Constant(Node, frozen=True):
    """A numeric, string or boolean constant."""

    value: Any


class Argument(Node, frozen=True):
    """A function argument, identified by its position."""

    index: int


class FreeVariable(Node, frozen=True):
    """A name defined outside the function, which is looked up again on each use."""

    name: str


class Field(Node, frozen=True):
    """A field access: `record[field]` or `record.field`."""

    record: Node
    field: int | str
    attribute: bool = False


class Items(Node, frozen=True):
    """A tuple."""

    items: tuple[Node, ...]


class NewRow(Node, frozen=True):
    """`Row(name=value, ...)`, allowed only as a result. The name `maker` must resolve to `Row`."""

    maker: str
    names: tuple[str, ...]
    items: tuple[Node, ...]


class Unary(Node, frozen=True):
    """`not a` or `-a`."""

    operator: str
    operand: Node


class Binary(Node, frozen=True):
    """A binary arithmetic operation."""

    operator: str
    left: Node
    right: Node


class Comparison(Node, frozen=True):
    """A single comparison such as `a < b`. Chained comparisons are joined with `and`."""

    operator: str
    left: Node
    right: Node


class Logical(Node, frozen=True):
    """`a and b` or `a or b`. As in Python, the result is one of the operands."""

    operator: str
    left: Node
    right: Node


class IfElse(Node, frozen=True):
    """`yes if test else no`."""

    test: Node
    yes: Node
    no: Node


class Call(Node, frozen=True):
    """A call to the built-in function `name`."""

    name: str
    arguments: tuple[Node, ...]


class Method(Node, frozen=True):
    """A call to a string method with constant arguments."""

    name: str
    text: Node
    arguments: tuple[Any, ...] = ()


class Unpacked(Node, frozen=True):
    """The right-hand side of `a, b = items`, which must have exactly `count` elements."""

    items: Node
    count: int


class Named(Node, frozen=True, eq=False):
    """The value of a local variable, evaluated once regardless of how often it is used."""

    value: Node


class Steps(Node, frozen=True):
    """Local variables, evaluated in order even if unused, followed by a result."""

    variables: tuple[Named, ...]
    result: Node


# ---------------------------------------------------------------------------- multi-record results


class One(Node, frozen=True):
    """`yield record`."""

    record: Node


class All(Node, frozen=True):
    """`yield from items`, or the items that a function returns."""

    items: Node


class When(Node, frozen=True):
    """Records that are emitted only if `test` is true."""

    test: Node
    records: Node


class Each(Node, frozen=True):
    """`for item in items`. The loop variable is an additional argument within `records`."""

    items: Node
    records: Node


class Expression(Struct, frozen=True):
    """The expression tree of a function.

    Attributes:
        parameters: The number of parameters.
        result: The root of the tree.
        is_many: Whether the function emits any number of records. If so, the root is `One`, `All`,
            `When` or `Each`, possibly wrapped in `Steps`.
    """

    parameters: int
    result: Node
    is_many: bool = False
