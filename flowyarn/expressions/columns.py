"""Vectorized evaluation of expressions, with exactly Python's result for every record.

If that result cannot be guaranteed, evaluation raises an exception. `NotVectorizable` means that
the expression has no vectorized form for the column types. `RowFallbackRequired` means that the
values in this batch are the obstacle. For example, a column contains nulls, Python would raise an
error, or a result might exceed 64 bits. In both cases the caller must call the original function
for each record. Expressions have no side effects, so the failed attempt is not observable.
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
    # operator -> (function for numbers, function for strings, operator with swapped operands)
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
    """An evaluator of expressions for a batch of records.

    Args:
        arguments: The function's arguments, as records or values.
        length: The number of records, at least 1.
        outer: A function that resolves the names of free variables.
    """

    def __init__(
        self, arguments: Sequence[Value], length: int, outer: Callable[[str], Any]
    ) -> None:
        self._count = len(arguments)
        self._length = length
        self._outer = outer
        #: The values of the arguments and of the local variables computed so far.
        self._values: dict[int | Named, Value] = dict(enumerate(arguments))
        #: The parent evaluation and the selection, if this evaluation covers a subset of its
        #: records.
        self._parent: tuple[Evaluation, Array] | None = None

    def _subset(self, selection: Array, *items: Value) -> Evaluation:
        """Return an evaluation for the selected records (see `chosen`), with additional
        arguments.
        """
        if selection.dtype == bool and selection.all():
            return self
        length = int(np.count_nonzero(selection)) if selection.dtype == bool else len(selection)
        part = Evaluation((), length, self._outer)
        part._count = self._count + len(items)
        part._values.update(enumerate(items, self._count))
        part._parent = self, selection
        return part

    def _named(self, name: int | Named) -> Value:
        """Return the value of an argument or variable, or None if it has not been computed."""
        if name not in self._values and self._parent is not None:
            whole, which = self._parent
            value = whole._named(name)
            if value is not None:
                self._values[name] = chosen(value, which)
        return self._values.get(name)

    # --------------------------------------------------------------------------------- values

    @singledispatchmethod
    def value(self, node: Node) -> Value:
        """Evaluate an expression node for all records."""
        raise AssertionError(f"{node} is not an expression node")

    @value.register
    def _(self, node: Constant) -> Value:
        return node.value

    @value.register
    def _(self, node: Argument) -> Value:
        return self._named(node.index)

    @value.register
    def _(self, node: FreeVariable) -> Value:
        result = self._outer(node.name)
        if not is_constant(result):
            raise NotVectorizable(f"{node.name} is a {type(result).__name__}")
        return result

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
        raise NotVectorizable(f"cannot get {node.field!r} from a {kind_of(record)}")

    @value.register
    def _(self, node: Named) -> Value:
        result = self._named(node)
        if result is None:
            result = self._values[node] = self.value(node.value)
        return result

    @value.register
    def _(self, node: Steps) -> Value:
        return self.value(self.after_steps(node))

    def after_steps(self, node: Node) -> Node:
        """Evaluate the leading local variable assignments and return the node that follows them."""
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
                raise RowFallbackRequired("a list has the wrong length for unpacking")
            return items
        if not isinstance(items, Record | tuple):
            raise NotVectorizable(f"cannot unpack a {kind_of(items)}")
        if len(items.fields if isinstance(items, Record) else items) != node.count:
            raise NotVectorizable("a record has the wrong length for unpacking")
        return items

    @value.register
    def _(self, node: NewRow) -> Value:
        raise NotVectorizable("a Row is supported only as the result")

    def makes_rows(self, node: NewRow) -> bool:
        """Return whether the constructor name in `node` refers to the `Row` class."""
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
        """Evaluate `yes` or `no` for each record, depending on `truth`, but never both."""
        if type(truth) is bool:
            return yes(self) if truth else no(self)
        if truth.all():
            return yes(self)
        if not truth.any():
            return no(self)
        return merged(truth, yes(self._subset(truth)), no(self._subset(~truth)))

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
            raise RowFallbackRequired("division by zero")
        if kinds == ("int", "int"):
            return _integer_arithmetic(operator, left, right)
        if operator == "//":
            raise NotVectorizable("// of floats")  # numpy's result may differ from Python's
        return _CALCULATE[operator](_floats(left), _floats(right))

    @value.register
    def _(self, node: Call) -> Value:
        if self._outer(node.name) is not getattr(builtins, node.name):
            raise NotVectorizable(f"{node.name} is not the Python builtin")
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
                raise RowFallbackRequired("int() of a number that is too large or NaN")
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

    # ------------------------------------------------------------------------- one-to-many results

    def records(self, node: Node) -> Lists:
        """Evaluate a flat-map expression and return the output records for each input record."""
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
            selected = self._subset(truth).records(node.records)
            lengths = np.zeros(self._length, np.int64)
            lengths[truth] = selected.lengths
            return Lists(selected.items, offsets_of(lengths))
        items = self.value(node.items if isinstance(node, Each | All) else node)
        if not isinstance(items, Lists):
            raise NotVectorizable(f"cannot iterate over a {kind_of(items)}")
        if isinstance(node, Each) and items.offsets[-1]:
            record_of = np.repeat(np.arange(self._length), items.lengths)
            records = self._subset(record_of, items.items).records(node.records)
            return Lists(records.items, records.offsets[items.offsets])
        return items

    # ---------------------------------------------------------------------------------- truth

    def truth(self, node: Node) -> Any:
        """Return a node's truth values as a boolean array, or as a single bool for all records."""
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
            truth[undecided] = self._subset(undecided).truth(node.right)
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
        raise NotVectorizable(f"the truth value of a {value_kind}")

    def _compare(self, operator: str, left: Value, right: Value) -> Any:
        compare_numbers, compare_strings, swapped_operator = _COMPARE[operator]
        kinds = kind_of(left), kind_of(right)
        if is_constant(left) and is_constant(right):
            left = full(left, self._length)
        if kinds == ("str", "str"):
            if is_constant(left):
                return self._compare(swapped_operator, right, left)
            return compare_strings(left, right).to_numpy(zero_copy_only=False)
        if set(kinds) == {"int", "float"}:
            # Python compares integers with floats exactly, but numpy rounds the integers first.
            integers = left if kinds[0] == "int" else right
            low, high = _bounds(integers)
            if max(-low, high) > EXACT:
                raise RowFallbackRequired("a comparison of large integers with floats")
        elif kinds not in (("int", "int"), ("float", "float"), ("bool", "bool")):
            raise NotVectorizable(f"{kinds[0]} {operator} {kinds[1]}")
        return compare_numbers(_numbers(left), _numbers(right))


def _bounds(value: Value) -> tuple[int, int]:
    """Return the lower and upper bounds of an integer column or constant."""
    if isinstance(value, Integers):
        return value.low, value.high
    assert isinstance(value, int)
    return value, value


def _numbers(value: Value) -> Any:
    """Return the value as an array or scalar for numpy operations."""
    if isinstance(value, Integers):
        return value.values
    if type(value) is int and not -LONG <= value < LONG:
        raise NotVectorizable("an integer of more than 64 bits")
    return value


def _floats(value: Value) -> Any:
    """Convert numbers to floats, rounding integers as Python does."""
    numbers = _numbers(value)
    return numbers.astype(np.float64) if isinstance(numbers, np.ndarray) else float(numbers)


def _integer_arithmetic(operator: str, left: Value, right: Value) -> Value:
    """Apply an arithmetic operator to integers, provided that the result fits in 64 bits."""
    (low, high), (other_low, other_high) = _bounds(left), _bounds(right)
    magnitude, other_magnitude = max(-low, high), max(-other_low, other_high)
    if operator == "/":
        if max(magnitude, other_magnitude) > EXACT:
            raise RowFallbackRequired("a quotient of large integers")
        return np.true_divide(_numbers(left), _numbers(right))
    if operator == "+":
        bounds = low + other_low, high + other_high
    elif operator == "-":
        bounds = low - other_high, high - other_low
    elif operator == "*":
        corners = [a * b for a in (low, high) for b in (other_low, other_high)]
        bounds = min(corners), max(corners)
    else:
        # The magnitude of a quotient is bounded by the dividend, and that of a remainder by the
        # divisor.
        limit = magnitude if operator == "//" else other_magnitude
        bounds = -limit, limit
    if bounds[0] < -LONG or bounds[1] >= LONG:
        raise RowFallbackRequired("integers of more than 64 bits")
    return Integers(_CALCULATE[operator](_numbers(left), _numbers(right)), *bounds)


def outer_names(function: FunctionType) -> Callable[[str], Any]:
    """Return a resolver for the current values of the function's closure, global and builtin
    names.
    """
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
        raise RowFallbackRequired(f"{name} is not defined")

    return find


def evaluate(
    expression: Expression, function: FunctionType, arguments: Sequence[Value], length: int
) -> Value:
    """Return the function's results for a batch, as a `Value` such as a column or a constant.

    Raises:
        NotVectorizable: If the expression has no vectorized form for the argument types.
        RowFallbackRequired: If the result could differ from Python's for a record in this batch.
    """
    if expression.parameters != len(arguments):
        raise NotVectorizable(f"the function takes {expression.parameters} arguments")
    with np.errstate(all="ignore"):
        return Evaluation(arguments, length, outer_names(function)).value(expression.result)
