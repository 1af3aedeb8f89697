"""Expressions of the Table API: `pyflink.table.expression`.

They are SQL's syntax trees: a method or operator means what SQL's function of that name does.
"""

from __future__ import annotations

import datetime
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from decimal import Decimal
from enum import Enum
from functools import cached_property
from typing import Any, Final, TypeVar

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType, DataTypes
from flowyarn.table.sql.balanced_trees import logical
from flowyarn.table.sql.expressions import text_literal, type_of_number
from flowyarn.table.sql.nodes import (
    PLUS,
    Call,
    Cast,
    FieldOf,
    InQuery,
    Literal,
    Name,
    Node,
    Over,
    Query,
    SelectItem,
    SortItem,
    Word,
    rewritten,
)
from flowyarn.table.sql.unparse import written

__all__ = [
    "Expression",
    "JsonExistsOnError",
    "JsonOnNull",
    "JsonQueryOnEmptyOrError",
    "JsonQueryWrapper",
    "JsonType",
    "JsonValueOnEmptyOrError",
    "TimeIntervalUnit",
    "TimePointUnit",
]

N = TypeVar("N", bound=Node)

TimePointUnit = Enum(
    "TimePointUnit",
    "YEAR MONTH DAY HOUR MINUTE SECOND QUARTER WEEK MILLISECOND MICROSECOND",
    module=__name__,
)
TimeIntervalUnit = Enum(
    "TimeIntervalUnit",
    "YEAR YEAR_TO_MONTH QUARTER MONTH WEEK DAY DAY_TO_HOUR DAY_TO_MINUTE DAY_TO_SECOND HOUR SECOND "
    "HOUR_TO_MINUTE HOUR_TO_SECOND MINUTE MINUTE_TO_SECOND",
    module=__name__,
)
JsonType = Enum("JsonType", "VALUE SCALAR ARRAY OBJECT", module=__name__)
JsonOnNull = Enum("JsonOnNull", "NULL ABSENT", module=__name__)
JsonExistsOnError = Enum("JsonExistsOnError", "TRUE FALSE UNKNOWN ERROR", module=__name__)
JsonValueOnEmptyOrError = Enum("JsonValueOnEmptyOrError", "NULL ERROR DEFAULT", module=__name__)
JsonQueryWrapper = Enum(
    "JsonQueryWrapper", "WITHOUT_ARRAY CONDITIONAL_ARRAY UNCONDITIONAL_ARRAY", module=__name__
)
JsonQueryOnEmptyOrError = Enum(
    "JsonQueryOnEmptyOrError", "NULL EMPTY_ARRAY EMPTY_OBJECT ERROR", module=__name__
)

#: Methods whose SQL function has another name -> that name.
_FUNCTIONS: Final = {
    "upper_case": "UPPER",
    "lower_case": "LOWER",
    "init_cap": "INITCAP",
    "similar": "SIMILAR TO",
    "is_null": "IS NULL",
    "is_true": "IS TRUE",
    "is_false": "IS FALSE",
    "if_null": "IFNULL",
    "list_agg": "LISTAGG",
}
#: Methods for the properties of a window -> their names in SQL.
_OF_WINDOWS: Final = {"start": "START", "end": "END", "rowtime": "ROWTIME", "proctime": "PROCTIME"}
#: Methods of PyFlink that are missing here. They are listed so that they are not taken for fields
#: of rows.
_ABSENT: Final = ("flatten",)
#: Attributes of expressions that are no methods of PyFlink's, or give no other value.
_OURS: Final = ("alias", "item", "made", "more_names")
_UNITS: Final = {
    "milli": 1, "millis": 1, "second": 1000, "seconds": 1000, "minute": 60_000, "minutes": 60_000,
    "hour": 3_600_000, "hours": 3_600_000, "day": 86_400_000, "days": 86_400_000,
    "week": 604_800_000, "weeks": 604_800_000,
}  # fmt: skip
_MONTHS: Final = {"month": 1, "months": 1, "quarter": 3, "quarters": 3, "year": 12, "years": 12}


def node_of(value: Any) -> Node:
    """The syntax tree of an expression, or of a value that is written down."""
    if isinstance(value, Expression):
        return value.node
    if isinstance(value, bool):
        return Literal(value, DataTypes.BOOLEAN(False))
    if isinstance(value, int | float | Decimal):
        return Literal(value, type_of_number(value))
    if isinstance(value, str):
        return text_literal(value)
    if value is None:
        return Literal(None, DataType("NULL"))
    if isinstance(value, Enum):
        return Word(value.name)
    if isinstance(value, datetime.datetime):
        return Literal(value, DataTypes.TIMESTAMP(6, False))
    if isinstance(value, datetime.date):
        return Literal(value, DataTypes.DATE(False))
    if isinstance(value, datetime.time):
        return Literal(value, DataTypes.TIME(0, False))
    if isinstance(value, datetime.timedelta):
        return Literal(value, DataType("INTERVAL_DAY_TIME", (), False))
    if isinstance(value, bytes):
        return Literal(value, DataTypes.VARBINARY(len(value), False))
    if isinstance(value, list | tuple):
        return Call("ARRAY" if isinstance(value, list) else "ROW", tuple(map(node_of, value)))
    raise ProgramError(f"{value!r} cannot stand in an expression")


def call_function(function: Any, arguments: Sequence[Any]) -> Expression:
    """A call of a function of the user's."""
    node = Call(inline_name(function), tuple(map(node_of, arguments)))
    others = [one for x in arguments if isinstance(x, Expression) for one in x.functions]
    return Expression(node, functions=[function, *others])


def inline_name(function: Any) -> str:
    """The name of a function that is called without having been given one."""
    return f"{function.name}${id(function)}"


#: Operators of the Table API -> Flink's names for them.
_OPERATORS: Final = {PLUS: "plus", "-": "minus", "*": "times", "/": "divide", "%": "mod"}


def with_users_operators(node: N, functions: Mapping[str, Any]) -> N:
    """A tree whose operators call the user's functions `plus`, `minus` ..., if there are such."""
    if functions.keys().isdisjoint(_OPERATORS.values()):
        return node

    def change(one: Node) -> Node | None:
        if not isinstance(one, Call) or len(one.arguments) != 2:
            return None
        name = _OPERATORS.get(one.name, "")
        if name not in functions:
            return None
        return Call(name, rewritten(one.arguments, change), position=one.position)

    changed: N = rewritten(node, change)
    return changed


def _binary(name: str, swapped: bool = False) -> Callable[..., Any]:
    def operator(self: Expression, other: Any) -> Expression:
        sides = (self, other) if not swapped else (other, self)
        return self.made(Call(name, tuple(map(node_of, sides))), other)

    return operator


def _logical(name: str, swapped: bool = False) -> Callable[..., Any]:
    def operator(self: Expression, other: Any) -> Expression:
        return _Chain(name, (other, self) if swapped else (self, other))

    return operator


class Queried(ABC):
    """What can stand in an expression as a query: a table."""

    @abstractmethod
    def _as_query(self) -> Query:
        """The table's rows."""


class Expression:
    """Something that is computed of a table's rows.

    Attributes:
        node: its syntax tree.
        name: that of the column that it makes, if it was given one.
        functions: the user's functions that it calls.
        more_names: those of a table function's other columns.
    """

    more_names: tuple[str, ...] = ()

    __hash__ = None  # type: ignore[assignment]

    def __init__(self, node: Node, name: str | None = None, functions: Sequence[Any] = ()) -> None:
        self.node = node
        self.given_name = name
        self.functions = list(functions)

    def made(self, node: Node, *others: Any) -> Expression:
        """An expression of this one and others."""
        functions = [one for x in others if isinstance(x, Expression) for one in x.functions]
        return Expression(node, None, [*self.functions, *functions])

    @property
    def item(self) -> SelectItem:
        """The expression as a column of a result."""
        return SelectItem(self.node, self.given_name)

    __add__, __radd__ = _binary(PLUS), _binary(PLUS, True)
    __sub__, __rsub__ = _binary("-"), _binary("-", True)
    __mul__, __rmul__ = _binary("*"), _binary("*", True)
    __truediv__, __rtruediv__ = _binary("/"), _binary("/", True)
    __mod__, __rmod__ = _binary("%"), _binary("%", True)
    __eq__ = _binary("=")
    __ne__ = _binary("<>")
    __lt__, __le__ = _binary("<"), _binary("<=")
    __gt__, __ge__ = _binary(">"), _binary(">=")
    __and__, __rand__ = _logical("AND"), _logical("AND", True)
    __or__, __ror__ = _logical("OR"), _logical("OR", True)
    __pow__ = _binary("POWER")

    def __invert__(self) -> Expression:
        return self.made(Call("NOT", (self.node,)))

    def __neg__(self) -> Expression:
        return self.made(Call("NEGATE", (self.node,)))

    def __bool__(self) -> bool:
        raise ProgramError(
            "an expression is neither true nor false before the query runs",
            hint="join conditions by & and |, and write brackets around each",
        )

    def __str__(self) -> str:
        return written(self.node)

    # ------------------------------------------------------------------------------- special ones

    def alias(self, name: str, *extra_names: str) -> Expression:
        """The expression as a column of that name; a table function may have several."""
        renamed = Expression(self.node, name, self.functions)
        renamed.more_names = extra_names
        return renamed

    def cast(self, data_type: DataType) -> Expression:
        """The value in another type."""
        return self.made(Cast(self.node, data_type))

    def try_cast(self, data_type: DataType) -> Expression:
        """The value in another type; NULL where it has no such form."""
        return self.made(Cast(self.node, data_type, safe=True))

    def get(self, name_or_index: str | int) -> Expression:
        """A field of a row, by its name, or its position from 0 on."""
        return self.made(FieldOf(self.node, name_or_index))

    def at(self, index: Any) -> Expression:
        """An element of an array, or a map's value."""
        return self.made(Call("ITEM", (self.node, node_of(index))), index)

    @property
    def distinct(self) -> Expression:
        """The aggregate, of each value once."""
        if not isinstance(self.node, Call):
            raise ProgramError("distinct is for aggregates")
        return self.made(Call(self.node.name, self.node.arguments, distinct=True))

    @property
    def asc(self) -> Expression:
        """To sort by it, the least first."""
        return self.made(SortItem(self.node))

    @property
    def desc(self) -> Expression:
        """To sort by it, the greatest first."""
        return self.made(SortItem(self.node, descending=True))

    @property
    def is_not_null(self) -> Expression:
        """Whether there is a value."""
        return ~self.made(Call("IS NULL", (self.node,)))

    @property
    def is_not_true(self) -> Expression:
        """Whether it is false, or NULL."""
        return ~self.made(Call("IS TRUE", (self.node,)))

    @property
    def is_not_false(self) -> Expression:
        """Whether it is true, or NULL."""
        return ~self.made(Call("IS FALSE", (self.node,)))

    def in_(self, first_element_or_table: Any, *remaining_elements: Any) -> Expression:
        """Whether it is among values, or those of a table's only column."""
        if isinstance(first_element_or_table, Queried):
            return self.made(InQuery(self.node, first_element_or_table._as_query()))
        choices = (first_element_or_table, *remaining_elements)
        return self.made(Call("IN", tuple(map(node_of, (self, *choices)))), *choices)

    def between(self, lower_bound: Any, upper_bound: Any) -> Expression:
        """Whether it is not less than one value, and not greater than another."""
        between: Expression = (self >= lower_bound) & (self <= upper_bound)
        return between

    def not_between(self, lower_bound: Any, upper_bound: Any) -> Expression:
        """Whether it is less than one value, or greater than another."""
        return ~self.between(lower_bound, upper_bound)

    def then(self, if_true: Any, if_false: Any) -> Expression:
        """One of two values."""
        node = Call("IF", tuple(map(node_of, (self, if_true, if_false))))
        return self.made(node, if_true, if_false)

    def extract(self, time_interval_unit: Any) -> Expression:
        """A part of a time."""
        given = time_interval_unit
        unit = Word(given.name if isinstance(given, Enum) else str(given).upper())
        return self.made(Call("EXTRACT", (unit, self.node)))

    def _trimmed(self, side: str, character: Any) -> Expression:
        more = () if character is None else (node_of(character),)
        return self.made(Call("TRIM", (Word(side), self.node, *more)), character)

    def trim(self, character: Any = None) -> Expression:
        """A text without spaces, or other characters, at its ends."""
        return self._trimmed("BOTH", character)

    def trim_leading(self, character: Any = None) -> Expression:
        """A text without spaces, or other characters, at its start."""
        return self._trimmed("LEADING", character)

    def trim_trailing(self, character: Any = None) -> Expression:
        """A text without spaces, or other characters, at its end."""
        return self._trimmed("TRAILING", character)

    def log(self, base: Any = None) -> Expression:
        """The logarithm, the natural one if no base is given."""
        arguments = (self,) if base is None else (base, self)
        return self.made(Call("LOG", tuple(map(node_of, arguments))), base)

    @property
    def to_time(self) -> Expression:
        """The time of day that a text is."""
        return self.cast(DataTypes.TIME())

    def is_json(self, json_type: Any = None) -> Expression:
        """Whether a text is JSON, of a `JsonType`."""
        return self.made(Call("IS JSON", (self.node, node_of(json_type or JsonType.VALUE))))

    def json_exists(self, path: str, on_error: Any = None) -> Expression:
        """Whether there is something at a path in a JSON text."""
        more = () if on_error is None else (node_of(on_error),)
        return self.made(Call("JSON_EXISTS", (self.node, node_of(path), *more)))

    def json_value(
        self,
        path: str,
        returning_type: DataType = DataTypes.STRING(),  # noqa: B008
        on_empty: Any = JsonValueOnEmptyOrError.NULL,
        default_on_empty: Any = None,
        on_error: Any = JsonValueOnEmptyOrError.NULL,
        default_on_error: Any = None,
    ) -> Expression:
        """The text, number or truth at a path in a JSON text."""
        text = DataTypes.STRING()
        arguments = (
            self.node,
            node_of(path),
            node_of(on_empty),
            Cast(node_of(default_on_empty), text),
            node_of(on_error),
            Cast(node_of(default_on_error), text),
        )
        call = Call("JSON_VALUE", arguments)
        return self.made(call if returning_type == text else Cast(call, returning_type))

    def json_query(
        self,
        path: str,
        wrapping_behavior: Any = JsonQueryWrapper.WITHOUT_ARRAY,
        on_empty: Any = JsonQueryOnEmptyOrError.NULL,
        on_error: Any = JsonQueryOnEmptyOrError.NULL,
    ) -> Expression:
        """The object or array at a path in a JSON text, as JSON."""
        words = (
            wrapping_behavior.name.removesuffix("_ARRAY"),
            *[one.name.replace("_", " ") for one in (on_empty, on_error)],
        )
        return self.made(Call("JSON_QUERY", (self.node, node_of(path), *map(Word, words))))

    def over(self, alias: Any) -> Expression:
        """The aggregate over the rows before each row, in a window of `over_window`."""
        if not isinstance(self.node, Call):
            raise ProgramError("only aggregates are computed over windows")
        name = alias.node.parts[-1] if isinstance(alias, Expression) else str(alias)  # type: ignore[attr-defined]
        return self.made(replace(self.node, over=Over(name=name)))

    # ------------------------------------------------------------------------------ all the others

    def __getattr__(self, name: str) -> Any:
        """A function by its name, or else a field of a row: `col("place").city`."""
        from flowyarn.table.functions.analytic import function_names

        if name.startswith("_"):
            raise AttributeError(name)
        if name in _UNITS or name in _MONTHS:
            return self.made(self._interval(name))
        if name in _OF_WINDOWS and isinstance(self.node, Name):
            return self.made(Call(f"$WINDOW_{_OF_WINDOWS[name]}", (self.node,)))
        if name in _ABSENT:
            raise ProgramError(f"expressions have no {name}")
        function = _FUNCTIONS.get(name, name.upper())
        return _Method(self, function) if function in function_names() else self.get(name)

    def _interval(self, unit: str) -> Node:
        value = self.node.value if isinstance(self.node, Literal) else None
        if not isinstance(value, int):
            raise ProgramError(f"only whole numbers become an interval: lit(10).{unit}")
        if unit in _MONTHS:
            return Literal(value * _MONTHS[unit], DataType("INTERVAL_YEAR_MONTH", (), False))
        length = datetime.timedelta(milliseconds=value * _UNITS[unit])
        return Literal(length, DataType("INTERVAL_DAY_TIME", (), False))


class _Chain(Expression):
    """Conditions joined by AND, or by OR. A loop may add thousands, so the tree is made last."""

    def __init__(self, operator: str, sides: Sequence[Any]) -> None:
        self.given_name = None
        self.functions = [one for x in sides if isinstance(x, Expression) for one in x.functions]
        self._operator = operator
        self._operands: list[Node] = []
        for side in sides:
            is_same = isinstance(side, _Chain) and side._operator == operator
            self._operands += side._operands if is_same else [node_of(side)]

    @cached_property
    def node(self) -> Node:  # type: ignore[override]
        """Its syntax tree."""
        return logical(self._operator, self._operands)


class _Method(Expression):
    """A function of an expression: `col("a").sum` without arguments, `col("a").like("x%")` with."""

    def __init__(self, value: Expression, function: str) -> None:
        super().__init__(Call(function, (value.node,)), None, value.functions)
        self._value = value
        self._function = function

    def __call__(self, *arguments: Any) -> Expression:
        nodes = tuple(map(node_of, arguments))
        return self._value.made(Call(self._function, (self._value.node, *nodes)), *arguments)


def method_names() -> list[str]:
    """The names of all methods that make an expression of another."""
    from flowyarn.table.functions.analytic import function_names

    own = [name for name in vars(Expression) if not name.startswith("_") and name not in _OURS]
    functions = [name.lower() for name in function_names() if name.isidentifier()]
    return [*functions, *own, *_FUNCTIONS, *_OF_WINDOWS, *_UNITS, *_MONTHS]


def named_functions(expressions: Sequence[Expression]) -> dict[str, Any]:
    """The functions that expressions call, by the names that they have there."""
    return {inline_name(one).lower(): one for x in expressions for one in x.functions}
