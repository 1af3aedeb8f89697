"""Expressions carried out on columns: for every record the very value that Python would give.

Wherever that is not sure, nothing is given. `NotVectorizable`: the columns are of types for which
the expression has no such form. `RowFallbackRequired`: the types fit, but for some record of this
batch Python would raise an error, or give a number of more than 64 bits, or round otherwise. Then
the function itself has to be called, record by record; since an expression has no effects, nobody
can tell that something was tried before.
"""

from __future__ import annotations

import builtins
from collections.abc import Callable, Sequence
from functools import singledispatchmethod
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final

import numpy as np
import pyarrow.compute as pc

from flowyarn.common.types import Row
from flowyarn.expressions.tree import (
    All,
    Argument,
    Binary,
    Call,
    Comparison,
    Constant,
    Each,
    Expression,
    Field,
    FreeVariable,
    IfElse,
    Items,
    Logical,
    Method,
    Named,
    NewRow,
    Node,
    One,
    Steps,
    Unary,
    Unpacked,
    When,
)

if TYPE_CHECKING:
    import numpy.typing as npt

    Array = npt.NDArray[Any]

from flowyarn.expressions.strings import METHODS, parsed, text_of
from flowyarn.expressions.values import (
    EXACT,
    LONG,
    Integers,
    Lists,
    NotVectorizable,
    Record,
    RowFallbackRequired,
    Value,
    chosen,
    column_of,
    full,
    is_constant,
    kind_of,
    merged,
    offsets_of,
)

_COMPARE: Final[dict[str, tuple[Callable[..., Any], Callable[..., Any], str]]] = {
    # operator -> (function for numbers, function for texts, operator with the sides exchanged)
    "<": (np.less, pc.less, ">"),
    "<=": (np.less_equal, pc.less_equal, ">="),
    ">": (np.greater, pc.greater, "<"),
    ">=": (np.greater_equal, pc.greater_equal, "<="),
    "==": (np.equal, pc.equal, "=="),
    "!=": (np.not_equal, pc.not_equal, "!="),
}

_CALCULATE: Final[dict[str, Callable[..., Any]]] = {
    "+": np.add,
    "-": np.subtract,
    "*": np.multiply,
    "/": np.true_divide,
    "//": np.floor_divide,
    "%": np.remainder,
}


class Evaluation:
    """Carries out expressions for some records.

    Args:
        arguments: of the function: records, or values.
        length: how many records there are; one at least.
        outer: what a name outside of the function stands for.
    """

    def __init__(
        self, arguments: Sequence[Value], length: int, outer: Callable[[str], Any]
    ) -> None:
        self._count = len(arguments)
        self._length = length
        self._outer = outer
        #: The values of arguments and local variables, as far as they are known.
        self._known: dict[int | Named, Value] = dict(enumerate(arguments))
        #: The evaluation of all records, if this one is about some of them, and the choice of
        #: these.
        self._whole: tuple[Evaluation, Array] | None = None

    def _for(self, which: Array, *items: Value) -> Evaluation:
        """For some of the records (see `chosen`), with further arguments."""
        if which.dtype == bool and which.all():
            return self
        length = int(np.count_nonzero(which)) if which.dtype == bool else len(which)
        part = Evaluation((), length, self._outer)
        part._count = self._count + len(items)
        part._known.update(enumerate(items, self._count))
        part._whole = self, which
        return part

    def _named(self, name: int | Named) -> Value:
        """What an argument or a variable stands for; None if it has not been computed."""
        if name not in self._known and self._whole is not None:
            whole, which = self._whole
            value = whole._named(name)
            if value is not None:
                self._known[name] = chosen(value, which)
        return self._known.get(name)

    # --------------------------------------------------------------------------------- values

    @singledispatchmethod
    def value(self, node: Node) -> Value:
        """What a part of an expression gives for the records."""
        raise AssertionError(f"{node} is no part of an expression")

    @value.register
    def _(self, node: Constant) -> Value:
        return node.value

    @value.register
    def _(self, node: Argument) -> Value:
        return self._named(node.index)

    @value.register
    def _(self, node: FreeVariable) -> Value:
        found = self._outer(node.name)
        if not is_constant(found):
            raise NotVectorizable(f"{node.name} is a {type(found).__name__}")
        return found

    @value.register
    def _(self, node: Field) -> Value:
        record = self.value(node.record)
        if isinstance(record, Record):
            return record[record.position(node)]
        if (
            isinstance(record, tuple)
            and isinstance(node.field, int)
            and -len(record) <= node.field < len(record)
        ):
            return record[node.field]
        if isinstance(record, Lists) and isinstance(node.field, int):
            return record.item(node.field)
        raise NotVectorizable(f"{node.field!r} is taken from a {kind_of(record)}")

    @value.register
    def _(self, node: Named) -> Value:
        found = self._named(node)
        if found is None:
            found = self._known[node] = self.value(node.value)
        return found

    @value.register
    def _(self, node: Steps) -> Value:
        return self.value(self.after_steps(node))

    def after_steps(self, node: Node) -> Node:
        """What follows on local variables, which are computed."""
        while isinstance(node, Steps):
            for variable in node.variables:
                self.value(variable)
            node = node.result
        return node

    @value.register
    def _(self, node: Unpacked) -> Value:
        items = self.value(node.items)
        if isinstance(items, Lists):
            if np.any(items.lengths != node.count):
                raise RowFallbackRequired("a list that cannot be unpacked")
            return items
        if not isinstance(items, Record | tuple):
            raise NotVectorizable(f"a {kind_of(items)} is unpacked")
        if len(items.fields if isinstance(items, Record) else items) != node.count:
            raise NotVectorizable("a record of another length is unpacked")
        return items

    @value.register
    def _(self, node: NewRow) -> Value:
        raise NotVectorizable("a Row that is not the result")

    def makes_rows(self, node: NewRow) -> bool:
        """Whether the name by which a Row is made stands for it."""
        return self._outer(node.maker) is Row

    @value.register
    def _(self, node: Items) -> Value:
        return tuple(map(self.value, node.items))

    @value.register
    def _(self, node: Unary) -> Value:
        if node.operator == "not":
            return self.truth(node)
        value = self.value(node.operand)
        if type(value) in (int, float):
            return -value
        if isinstance(value, Integers):
            return Integers(-value.values, -value.high, -value.low)
        if kind_of(value) == "float":
            return -value
        raise NotVectorizable(f"-{kind_of(value)}")

    @value.register
    def _(self, node: Comparison) -> Value:
        return self.truth(node)

    @value.register
    def _(self, node: IfElse) -> Value:
        return self._choice(
            self.truth(node.test), lambda e: e.value(node.yes), lambda e: e.value(node.no)
        )

    @value.register
    def _(self, node: Logical) -> Value:
        left = self.value(node.left)
        truth = self._truth_of(left)

        def decided(evaluation: Evaluation) -> Value:
            mask = truth if node.operator == "or" else np.logical_not(truth)
            return left if evaluation is self else chosen(left, mask)

        def rest(evaluation: Evaluation) -> Value:
            return evaluation.value(node.right)

        return self._choice(truth, *((decided, rest) if node.operator == "or" else (rest, decided)))

    def _choice(
        self,
        truth: Any,
        yes: Callable[[Evaluation], Value],
        no: Callable[[Evaluation], Value],
    ) -> Value:
        """Each record's value by the one way or the other: no record is tried on both."""
        if type(truth) is bool:
            return yes(self) if truth else no(self)
        if truth.all():
            return yes(self)
        if not truth.any():
            return no(self)
        return merged(truth, yes(self._for(truth)), no(self._for(~truth)))

    @value.register
    def _(self, node: Binary) -> Value:
        left, right = self.value(node.left), self.value(node.right)
        operator, kinds = node.operator, (kind_of(left), kind_of(right))
        if is_constant(left) and is_constant(right):
            left = full(left, self._length)
        if kinds == ("str", "str") and operator == "+":
            return pc.binary_join_element_wise(left, right, "")
        if not {"int", "float"}.issuperset(kinds):
            raise NotVectorizable(f"{kinds[0]} {operator} {kinds[1]}")
        if operator in ("/", "//", "%") and np.any(_numbers(right) == 0):
            raise RowFallbackRequired("a division by zero")
        if kinds == ("int", "int"):
            return _of_integers(operator, left, right)
        if operator == "//":
            raise NotVectorizable("// of floats")  # numpy gives another result for infinite numbers
        return _CALCULATE[operator](_floats(left), _floats(right))

    @value.register
    def _(self, node: Call) -> Value:
        if self._outer(node.name) is not getattr(builtins, node.name):
            raise NotVectorizable(f"{node.name} is not Python's own")
        arguments = [full(self.value(argument), self._length) for argument in node.arguments]
        value, kind = arguments[0], kind_of(arguments[0])
        if node.name == "str":
            return text_of(value)
        if kind == "str" and node.name in ("int", "float"):
            return parsed(value, node.name)
        if kind == "list" and node.name == "len":
            return Integers(value.lengths, 0, EXACT)
        if node.name in ("min", "max"):
            other = arguments[1]
            if kind != kind_of(other) or kind not in ("int", "float"):
                raise NotVectorizable(f"{node.name} of {kind} and {kind_of(other)}")
            second = self._compare("<" if node.name == "min" else ">", other, value)
            return merged(second, chosen(other, second), chosen(value, ~second))
        if node.name == "len" and kind == "str":
            lengths = pc.utf8_length(value).to_numpy().astype(np.int64)
            return Integers(lengths, 0, EXACT)
        if node.name == "abs" and kind == "int":
            furthest = max(-value.low, value.high)
            return Integers(np.abs(value.values), -furthest, furthest)
        if node.name == "abs" and kind == "float":
            return np.abs(value)
        if node.name == "float" and kind in ("int", "float"):
            return _floats(value)
        if node.name == "int" and kind == "int":
            return value
        if node.name == "int" and kind == "float":
            if not np.all(np.abs(value) < EXACT):
                raise RowFallbackRequired("int() of a number that is too large, or none")
            return Integers(value.astype(np.int64), -EXACT, EXACT)
        raise NotVectorizable(f"{node.name}() of {kind}")

    @value.register
    def _(self, node: Method) -> Value:
        text = full(self.value(node.text), self._length)
        if node.name == "__format__":
            return text_of(text)
        if kind_of(text) != "str":
            raise NotVectorizable(f"{node.name}() of a {kind_of(text)}")
        return METHODS[node.name](text, *node.arguments)

    # -------------------------------------------------------------------- any number of records

    def records(self, node: Node) -> Lists:
        """The records that a function which gives any number of them gives for each one."""
        node = self.after_steps(node)
        if isinstance(node, One):
            record = column_of(self.value(node.record), self._length)
            return Lists(record, np.arange(self._length + 1))
        if isinstance(node, When):
            truth = self.truth(node.test)
            if type(truth) is bool:
                truth = np.full(self._length, truth)
            if not truth.any():
                return Lists(None, np.zeros(self._length + 1, np.int64))
            some = self._for(truth).records(node.records)
            lengths = np.zeros(self._length, np.int64)
            lengths[truth] = some.lengths
            return Lists(some.items, offsets_of(lengths))
        items = self.value(node.items if isinstance(node, Each | All) else node)
        if not isinstance(items, Lists):
            raise NotVectorizable(f"the items of a {kind_of(items)}")
        if isinstance(node, Each) and items.offsets[-1]:
            record_of = np.repeat(np.arange(self._length), items.lengths)
            records = self._for(record_of, items.items).records(node.records)
            return Lists(records.items, records.offsets[items.offsets])
        return items

    # ---------------------------------------------------------------------------------- truth

    def truth(self, node: Node) -> Any:
        """For which records a part of an expression is true: an array, or one answer for all."""
        if isinstance(node, Unary) and node.operator == "not":
            truth = self.truth(node.operand)
            return not truth if type(truth) is bool else ~truth
        if isinstance(node, Comparison):
            return self._compare(node.operator, self.value(node.left), self.value(node.right))
        if isinstance(node, Logical):
            left = self.truth(node.left)
            if type(left) is bool:
                return left if left is (node.operator == "or") else self.truth(node.right)
            # The second operand is computed only for records that the first one leaves undecided.
            undecided = ~left if node.operator == "or" else left
            if not undecided.any():
                return left
            truth = left.copy()
            truth[undecided] = self._for(undecided).truth(node.right)
            return truth
        return self._truth_of(self.value(node))

    def _truth_of(self, value: Value) -> Any:
        if is_constant(value):
            return bool(value)
        value_kind = kind_of(value)
        if value_kind == "bool":
            return value
        if value_kind in ("int", "float"):
            return _numbers(value) != 0
        if value_kind == "str":
            return pc.not_equal(value, "").to_numpy(zero_copy_only=False)
        if value_kind == "list":
            return value.lengths != 0
        raise NotVectorizable(f"the truth of a {value_kind}")

    def _compare(self, operator: str, left: Value, right: Value) -> Any:
        of_numbers, of_texts, exchanged = _COMPARE[operator]
        kinds = kind_of(left), kind_of(right)
        if is_constant(left) and is_constant(right):
            left = full(left, self._length)
        if kinds == ("str", "str"):
            if is_constant(left):
                return self._compare(exchanged, right, left)
            return of_texts(left, right).to_numpy(zero_copy_only=False)
        if set(kinds) == {"int", "float"}:
            # Python compares integers with floats exactly, numpy after rounding the integers.
            integers = left if kinds[0] == "int" else right
            low, high = _reach(integers)
            if max(-low, high) > EXACT:
                raise RowFallbackRequired("a comparison of large integers with floats")
        elif kinds not in (("int", "int"), ("float", "float"), ("bool", "bool")):
            raise NotVectorizable(f"{kinds[0]} {operator} {kinds[1]}")
        return of_numbers(_numbers(left), _numbers(right))


def _reach(value: Value) -> tuple[int, int]:
    """Between what integers are."""
    if isinstance(value, Integers):
        return value.low, value.high
    assert isinstance(value, int)
    return value, value


def _numbers(value: Value) -> Any:
    """What numpy calculates with."""
    if isinstance(value, Integers):
        return value.values
    if type(value) is int and not -LONG <= value < LONG:
        raise NotVectorizable("an integer of more than 64 bits")
    return value


def _floats(value: Value) -> Any:
    """Numbers as floats: integers are rounded as Python does."""
    numbers = _numbers(value)
    return numbers.astype(np.float64) if isinstance(numbers, np.ndarray) else float(numbers)


def _of_integers(operator: str, left: Value, right: Value) -> Value:
    """Arithmetic on integers, as long as 64 bits are enough."""
    (low, high), (other_low, other_high) = _reach(left), _reach(right)
    furthest, other_furthest = max(-low, high), max(-other_low, other_high)
    if operator == "/":
        if max(furthest, other_furthest) > EXACT:
            raise RowFallbackRequired("a quotient of large integers")
        return np.true_divide(_numbers(left), _numbers(right))
    if operator == "+":
        reach = low + other_low, high + other_high
    elif operator == "-":
        reach = low - other_high, high - other_low
    elif operator == "*":
        corners = [a * b for a in (low, high) for b in (other_low, other_high)]
        reach = min(corners), max(corners)
    else:
        # A quotient is no further from 0 than the dividend, and a remainder no further than the
        # divisor.
        far = furthest if operator == "//" else other_furthest
        reach = -far, far
    if reach[0] < -LONG or reach[1] >= LONG:
        raise RowFallbackRequired("integers of more than 64 bits")
    return Integers(_CALCULATE[operator](_numbers(left), _numbers(right)), *reach)


def outer_names(function: FunctionType) -> Callable[[str], Any]:
    """What names outside of a function stand for now."""
    closure = dict(zip(function.__code__.co_freevars, function.__closure__ or (), strict=False))

    def find(name: str) -> Any:
        if name in closure:
            try:
                return closure[name].cell_contents
            except ValueError:
                raise RowFallbackRequired(f"{name} has no value yet") from None
        for names in (function.__globals__, vars(builtins)):
            if name in names:
                return names[name]
        raise RowFallbackRequired(f"there is no {name}")

    return find


def evaluate(
    expression: Expression, function: FunctionType, arguments: Sequence[Value], length: int
) -> Value:
    """The function's results for some records: a column, a constant, or a tuple of such.

    Raises:
        Unfit, Inexact: see the module's text.
    """
    if expression.parameters != len(arguments):
        raise NotVectorizable(f"the function takes {expression.parameters} arguments")
    with np.errstate(all="ignore"):
        return Evaluation(arguments, length, outer_names(function)).value(expression.result)
