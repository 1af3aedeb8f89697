"""What an expression is made of.

A tree says what a function computes of its arguments, in a small language: nothing in it has an
effect, and each value depends on the arguments alone. So it may be carried out for many records at
once, or again, and nobody can tell.
"""

from __future__ import annotations

from typing import Any

from msgspec import Struct


class Node(Struct, frozen=True):
    """A part of an expression."""


class Constant(Node, frozen=True):
    """A number, a text, a truth value."""

    value: Any


class Argument(Node, frozen=True):
    """An argument of the function, by its position."""

    index: int


class FreeVariable(Node, frozen=True):
    """What a name outside of the function stands for; looked up anew whenever it is needed."""

    name: str


class Field(Node, frozen=True):
    """`record[field]`, or `record.field`."""

    record: Node
    field: int | str
    attribute: bool = False


class Items(Node, frozen=True):
    """A tuple."""

    items: tuple[Node, ...]


class NewRow(Node, frozen=True):
    """`Row(name=value, ...)`: for a result only. `maker` is the name that is to stand for Row."""

    maker: str
    names: tuple[str, ...]
    items: tuple[Node, ...]


class Unary(Node, frozen=True):
    """`not a` or `-a`."""

    operator: str
    operand: Node


class Binary(Node, frozen=True):
    """Arithmetic on two values."""

    operator: str
    left: Node
    right: Node


class Comparison(Node, frozen=True):
    """`a < b`: one comparison. A chain of them is several, joined by `and`."""

    operator: str
    left: Node
    right: Node


class Logical(Node, frozen=True):
    """`a and b`, `a or b`: the value that decides, as in Python."""

    operator: str
    left: Node
    right: Node


class IfElse(Node, frozen=True):
    """`yes if test else no`."""

    test: Node
    yes: Node
    no: Node


class Call(Node, frozen=True):
    """A call of a builtin function, by its name."""

    name: str
    arguments: tuple[Node, ...]


class Method(Node, frozen=True):
    """A method of a text, with constants for arguments."""

    name: str
    text: Node
    arguments: tuple[Any, ...] = ()


class Unpacked(Node, frozen=True):
    """What is on the right of `a, b = items`: it has to have so many."""

    items: Node
    count: int


class Named(Node, frozen=True, eq=False):
    """What a local variable stands for: computed once, however often it is used."""

    value: Node


class Steps(Node, frozen=True):
    """Local variables, computed in their order even if nothing uses them, and what follows."""

    variables: tuple[Named, ...]
    result: Node


# ------------------------------------------------------------------------- any number of records


class One(Node, frozen=True):
    """`yield record`."""

    record: Node


class All(Node, frozen=True):
    """`yield from items`, or the items that a function returns."""

    items: Node


class When(Node, frozen=True):
    """Records that there are only where something is true."""

    test: Node
    records: Node


class Each(Node, frozen=True):
    """`for item in items`: the records for every item, which is one more argument there."""

    items: Node
    records: Node


class Expression(Struct, frozen=True):
    """What a function computes.

    Attributes:
        parameters: how many arguments it takes.
        result: the root of the tree.
        is_many: the function gives any number of records: the root is One, All, When, Each, or
            Steps before one of them.
    """

    parameters: int
    result: Node
    is_many: bool = False
