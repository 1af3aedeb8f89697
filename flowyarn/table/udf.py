"""Functions of the user's for queries: `pyflink.table.udf`.

@udf(result_type=DataTypes.STRING())
def greeting(name):
    return f"Hello, {name}"

t_env.create_temporary_function("greeting", greeting)
"""

from __future__ import annotations

import copy
import datetime
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Self

from flowyarn.common.types import Row, row_maker
from flowyarn.datastream.utils import ArgumentTypeError, ArgumentValueError
from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType, DataTypes, RowField, RowType
from flowyarn.table.functions.type_inference import inside
from flowyarn.table.functions.udf_conversion import declared
from flowyarn.table.sql.statements import parse_type

if TYPE_CHECKING:
    from flowyarn.datastream.runtime_context import RuntimeContext
    from flowyarn.metrics import MetricGroup
    from flowyarn.table.expression import Expression

__all__ = [
    "AggregateFunction",
    "FunctionContext",
    "ScalarFunction",
    "TableAggregateFunction",
    "TableFunction",
    "UserDefinedFunction",
    "udaf",
    "udf",
    "udtaf",
    "udtf",
]


class FunctionContext:
    """What a function may ask when it is opened."""

    def __init__(self, runtime_context: RuntimeContext) -> None:
        self._context = runtime_context

    def get_metric_group(self) -> MetricGroup:
        """Where it registers metrics."""
        return self._context.get_metrics_group()

    def get_job_parameter(self, key: str, default_value: str) -> str:
        """A parameter of the job."""
        return self._context.get_job_parameter(key, default_value) or default_value


class UserDefinedFunction(ABC):  # noqa: B024
    """Base of all functions for queries."""

    def open(self, function_context: FunctionContext) -> None:  # noqa: B027
        """Prepare: called once for each parallel instance."""

    def close(self) -> None:  # noqa: B027
        """Tidy up."""

    def is_deterministic(self) -> bool:
        """Whether the same arguments always give the same."""
        return True


class ScalarFunction(UserDefinedFunction):
    """Gives a value of values."""

    @abstractmethod
    def eval(self, *args: Any) -> Any:
        """The value."""


class TableFunction(UserDefinedFunction):
    """Gives any number of rows of values."""

    @abstractmethod
    def eval(self, *args: Any) -> Iterable[Any]:
        """The rows: tuples or Rows; plain values for one column."""


class AggregateFunction(UserDefinedFunction):
    """Gives one value of the rows of a group."""

    @abstractmethod
    def create_accumulator(self) -> Any:
        """What is kept of a group without rows; it is changed by the other methods."""

    @abstractmethod
    def accumulate(self, accumulator: Any, *args: Any) -> None:
        """Take a row into account."""

    @abstractmethod
    def get_value(self, accumulator: Any) -> Any:
        """The group's value."""

    def retract(self, accumulator: Any, *args: Any) -> None:
        """Take a row back; needed where rows may change."""
        raise ProgramError(f"{type(self).__name__}.retract is needed: rows of its input may change")

    def merge(self, accumulator: Any, accumulators: Sequence[Any]) -> None:
        """Take other accumulators into one; needed for sessions and sliding windows."""
        raise ProgramError(f"{type(self).__name__}.merge is needed for these windows")

    def get_result_type(self) -> DataType | str | None:
        """The type of the value."""
        return None

    def get_accumulator_type(self) -> DataType | str | None:
        """The type of the accumulator; it is not needed here."""
        return None


class TableAggregateFunction(AggregateFunction):
    """Gives any number of rows of the rows of a group."""

    @abstractmethod
    def emit_value(self, accumulator: Any) -> Iterable[Any]:
        """The group's rows: Row or tuples; plain values for one column."""

    def get_value(self, accumulator: Any) -> Any:
        raise ProgramError(f"{type(self).__name__} gives rows: flat_aggregate(...)")


# ------------------------------------------------------------------------------ as queries see them


class FunctionWrapper:
    """A function of the user's with the types that were declared for it.

    Called with expressions of the Table API, it gives one.

    Attributes:
        name: as messages say it.
        input_types: None: any.
    """

    def __init__(
        self,
        function: Any,
        input_types: Any,
        name: str | None,
        deterministic: bool | None = None,
        vectorized: bool = False,
    ) -> None:
        if isinstance(function, type):
            function = function()
        if not (callable(function) or isinstance(function, UserDefinedFunction)):
            raise ArgumentTypeError(
                "Invalid function: not a function or callable (__call__ is not defined)",
                detail=f"it is {function!r}",
            )
        self.function = function
        self.vectorized = vectorized
        self._deterministic = deterministic is not False
        if isinstance(function, UserDefinedFunction):
            self._deterministic = function.is_deterministic()
            if deterministic not in (None, self._deterministic):
                raise ArgumentValueError(
                    f"Inconsistent deterministic: {deterministic} and {self._deterministic}",
                    hint=f"say it once, by {type(function).__name__}.is_deterministic()",
                )
        self.name = name or getattr(function, "__name__", type(function).__name__)
        self.input_types = None if input_types is None else list(map(as_type, _listed(input_types)))
        self.aliases: tuple[str, ...] = ()
        self._given: list[Callable[[Any], Any] | None] = []
        #: The data types of a vectorized function's arguments.
        self._types: Sequence[DataType] = ()

    def alias(self, *names: str) -> Self:
        """The function with names for its columns, to be called with whole rows."""
        renamed = copy.copy(self)
        renamed.aliases = names
        return renamed

    def taking(self, types: Sequence[DataType], zone: datetime.tzinfo) -> Self:
        """The function for arguments of these types.

        It gets rows as Row, with their names (a vectorized one: as a DataFrame), and points in time
        as clocks of the session show them.

        Args:
            types: of the arguments.
            zone: the session's time zone.
        """
        given = [_as_given(zone, data_type) for data_type in types]
        if not self.vectorized and not any(given):
            return self
        typed = copy.copy(self)
        typed._types, typed._given = types, given if any(given) else []
        return typed

    def arguments(self, values: Sequence[Any]) -> Sequence[Any]:
        """Values as the function gets them."""
        if not self._given:
            return values
        return [
            value if convert is None or value is None else convert(value)
            for convert, value in zip(self._given, values, strict=True)
        ]

    def is_deterministic(self) -> bool:
        """Whether the same arguments always give the same; unless the function says, they do."""
        return self._deterministic

    def open(self, runtime_context: RuntimeContext) -> None:
        if isinstance(self.function, UserDefinedFunction):
            self.function.open(FunctionContext(runtime_context))

    def close(self) -> None:
        if isinstance(self.function, UserDefinedFunction):
            self.function.close()

    @property
    def eval(self) -> Callable[..., Any]:
        """What is called with the arguments' values."""
        function: Callable[..., Any] = getattr(self.function, "eval", None) or self.function
        return (lambda *values: function(*self.arguments(values))) if self._given else function

    def __call__(self, *args: Any) -> Expression:
        """The function of expressions."""
        from flowyarn.table.expression import call_function

        return call_function(self, args)


class ScalarFunctionWrapper(FunctionWrapper):
    """A function that gives a value."""

    def __init__(self, function: Any, input_types: Any, result_type: Any, *more: Any) -> None:
        super().__init__(function, input_types, *more)
        if result_type is None:
            raise ProgramError(
                f"the result type of {self.name} is missing",
                hint="for example result_type=DataTypes.STRING()",
            )
        self.result_type = as_type(result_type)
        self._result = declared(self.result_type, self.name)

    @property
    def eval(self) -> Callable[..., Any]:
        """What is called with the arguments' values; gives one of the declared type."""
        call, result = super().eval, self._result
        return lambda *values: result(call(*values))

    def of_columns(self, columns: Sequence[Sequence[Any]], count: int) -> list[Any]:
        """The values of many rows, by a function that takes a `pandas.Series` for each argument.

        Raises:
            ProgramError: it does not give a value for each row.
        """
        import numpy as np

        from flowyarn.table.data_frames import column_of, load_pandas, python_values

        pd = load_pandas()

        if self._given:
            rows = [self.arguments(one) for one in zip(*columns, strict=True)]
            columns = list(zip(*rows, strict=True))
        given = [column_of(*pair) for pair in zip(self._types, columns, strict=True)]
        results = getattr(self.function, "eval", self.function)(*given)
        hint = "a function with func_type='pandas' gives a Series as long as its arguments"
        if isinstance(results, np.ndarray | list):
            results = pd.Series(results)
        if not isinstance(results, pd.DataFrame | pd.Series):
            raise ProgramError(f"{self.name} gives one {type(results).__name__} for all", hint=hint)
        if len(results) != count:
            raise ProgramError(
                f"{self.name} gives {len(results)} values for {count} rows", hint=hint
            )
        values: Iterable[Any] = python_values(results)
        if isinstance(results, pd.DataFrame):
            values = zip(*[python_values(results[name]) for name in results], strict=True)
        return list(map(self._result, values))


class TableFunctionWrapper(FunctionWrapper):
    """A function that gives rows."""

    def __init__(self, function: Any, input_types: Any, result_types: Any, *more: Any) -> None:
        super().__init__(function, input_types, *more)
        if result_types is None:
            raise ProgramError(f"the result types of {self.name} are missing")
        types = list(map(as_type, _listed(result_types)))
        self.names: list[str] = []
        if len(types) == 1 and isinstance(types[0], RowType):
            self.names, types = types[0].names, types[0].field_types()
        self.result_types = types
        columns = [RowField(f"f{index}", one) for index, one in enumerate(types)]
        self._result = declared(RowType(columns), self.name)

    def rows(self, *arguments: Any) -> Iterator[tuple[Any, ...]]:
        """The rows that the function gives."""
        results = self.eval(*arguments)
        if results is None:
            return
        if isinstance(results, tuple | Row | str | int | float):
            results = [results]  # the function has returned a single row, not a list
        for row in results:
            yield self._result(tuple(row) if isinstance(row, tuple | list | Row) else (row,))


class AggregateFunctionWrapper(FunctionWrapper):
    """A function that gives a value of a group."""

    def __init__(self, function: Any, input_types: Any, result_type: Any, *more: Any) -> None:
        super().__init__(function, input_types, *more)
        found = result_type
        if found is None and isinstance(self.function, AggregateFunction):
            found = self.function.get_result_type()
        if found is None:
            raise ProgramError(f"the result type of {self.name} is missing")
        self.result_type = as_type(found)
        self._result = declared(self.result_type, self.name)

    def accumulate(self, accumulator: Any, *values: Any) -> None:
        """Take a row into account."""
        self.function.accumulate(accumulator, *self.arguments(values))

    def retract(self, accumulator: Any, *values: Any) -> None:
        """Take a row back."""
        self.function.retract(accumulator, *self.arguments(values))

    def get_value(self, accumulator: Any) -> Any:
        """The group's value, of the declared type."""
        return self._result(self.function.get_value(accumulator))

    def __getattr__(self, name: str) -> Any:
        if name in ("create_accumulator", "merge"):
            return getattr(self.function, name)
        raise AttributeError(name)


class TableAggregateFunctionWrapper(AggregateFunctionWrapper):
    """A function that gives rows of a group: for queries one value, an array of them."""

    def __init__(self, function: Any, input_types: Any, result_type: Any, *more: Any) -> None:
        row_type = as_type(result_type or function.get_result_type())
        row = row_type if isinstance(row_type, RowType) else RowType([RowField("f0", row_type)])
        super().__init__(function, input_types, DataTypes.ARRAY(row), *more)

    def get_value(self, accumulator: Any) -> list[tuple[Any, ...]]:
        values = self.function.emit_value(accumulator)
        results: list[tuple[Any, ...]] = self._result(
            [tuple(one) if isinstance(one, Row | tuple | list) else (one,) for one in values]
        )
        return results


class _PandasAggregate(AggregateFunction):
    """An aggregate that is given all values of a group at once, as pandas.Series.

    Args:
        function: of columns; or an `AggregateFunction`, whose `accumulate` gets them.
    """

    def __init__(self, function: Any) -> None:
        self._function = function() if isinstance(function, type) else function

    def open(self, function_context: FunctionContext) -> None:
        if isinstance(self._function, AggregateFunction):
            self._function.open(function_context)

    def close(self) -> None:
        if isinstance(self._function, AggregateFunction):
            self._function.close()

    def create_accumulator(self) -> list[Any]:
        """No rows."""
        return []

    def accumulate(self, accumulator: list[Any], *args: Any) -> None:
        accumulator.append(args)

    def retract(self, accumulator: list[Any], *args: Any) -> None:
        accumulator.remove(args)

    def merge(self, accumulator: list[Any], accumulators: Sequence[list[Any]]) -> None:
        for one in accumulators:
            accumulator.extend(one)

    def get_value(self, accumulator: list[Any]) -> Any:
        from flowyarn.table.data_frames import load_pandas

        if not accumulator:
            return None
        pd = load_pandas()
        columns = [
            pd.DataFrame([value.as_dict() for value in column])
            if isinstance(column[0], Row)
            else pd.Series(column)
            for column in zip(*accumulator, strict=True)
        ]
        if isinstance(self._function, AggregateFunction):
            whole = self._function.create_accumulator()
            self._function.accumulate(whole, *columns)
            result = self._function.get_value(whole)
        else:
            result = self._function(*columns)
        if isinstance(result, Row | tuple | list):
            return tuple(map(_plain, result))
        return _plain(result)


def _plain(value: Any) -> Any:
    """A value of numpy's as one of Python's."""
    return value.item() if hasattr(value, "item") else value


def _listed(types: Any) -> list[Any]:
    return list(types) if isinstance(types, list | tuple) else [types]


def _as_given(zone: datetime.tzinfo, data_type: DataType) -> Callable[[Any], Any] | None:
    """What makes a value that users' functions know; None where it is one.

    Rows have names, and a point in time knows its zone.
    """
    if data_type.name == "TIMESTAMP_LTZ":
        return lambda moment: moment.replace(tzinfo=datetime.UTC).astimezone(zone)
    if not isinstance(data_type, RowType):
        return inside(data_type, partial(_as_given, zone))
    make = row_maker(data_type.names)
    inner = [_as_given(zone, field_type) for field_type in data_type.field_types()]

    def row(values: Any) -> Row:
        known = [
            value if convert is None or value is None else convert(value)
            for convert, value in zip(inner, values, strict=True)
        ]
        return make([known])[0]

    return row


def as_type(given: DataType | str) -> DataType:
    """A data type, or what a text such as "INT" means."""
    if isinstance(given, str):
        return parse_type(given)
    if not isinstance(given, DataType):
        raise ProgramError(f"{given!r} is no data type", hint="for example DataTypes.INT()")
    return given


class _Unnest:
    """The elements of an array, or the pairs of a map, as rows, perhaps with their number."""

    def __init__(self, fields: list[RowField], spreads: bool, numbered: bool) -> None:
        number = [RowField("ORDINALITY", DataTypes.INT(False))] if numbered else []
        self.result_types = [field.data_type for field in fields + number]
        self.names = [field.name for field in fields + number]
        self._no_row = (None,) * len(fields)
        self._spreads = spreads
        self._numbered = numbered

    def is_deterministic(self) -> bool:
        """An array's elements stay the same."""
        return True

    def open(self, runtime_context: RuntimeContext) -> None:
        """Nothing is opened."""

    def close(self) -> None:
        """Nothing is closed."""

    def rows(self, values: Any) -> Iterator[tuple[Any, ...]]:
        """A row for each element."""
        elements = values.items() if isinstance(values, dict) else map(self._row, values or ())
        if not self._numbered:
            return iter(elements)
        return ((*row, number) for number, row in enumerate(elements, start=1))

    def _row(self, element: Any) -> tuple[Any, ...]:
        if not self._spreads:
            return (element,)
        return self._no_row if element is None else tuple(element)


def unnest(given: DataType, numbered: bool = False) -> _Unnest | None:
    """What gives the elements of such a collection; None if it is none.

    Args:
        given: the type of the collection.
        numbered: each with its number, from 1 on.
    """
    if given.name == "MAP":
        key, value = given.parameters
        return _Unnest([RowField("KEY", key), RowField("VALUE", value)], False, numbered)
    if given.name != "ARRAY":
        return None
    element = given.parameters[0]
    if isinstance(element, RowType):
        return _Unnest(list(element.fields), True, numbered)
    return _Unnest([RowField("EXPR$0", element)], False, numbered)


# ------------------------------------------------------------------------------------- decorators


def wrapped(function: Any) -> FunctionWrapper:
    """A function as queries see it, whose own methods say the types of its results.

    Raises:
        ProgramError: they do not.
    """
    if isinstance(function, FunctionWrapper):
        return function
    instance = function() if isinstance(function, type) else function
    if isinstance(instance, TableAggregateFunction):
        return udtaf(instance)  # type: ignore[no-any-return]
    if isinstance(instance, AggregateFunction):
        return udaf(instance)  # type: ignore[no-any-return]
    if isinstance(instance, TableFunction):
        return udtf(instance)  # type: ignore[no-any-return]
    return udf(instance)  # type: ignore[no-any-return]


def _check_kind(func_type: str) -> bool:
    if func_type not in ("general", "pandas"):
        raise ArgumentValueError(f"The func_type must be one of 'general, pandas', got {func_type}")
    return func_type == "pandas"


def udf(
    f: Any = None,
    input_types: Any = None,
    result_type: DataType | str | None = None,
    deterministic: bool | None = None,
    name: str | None = None,
    func_type: str = "general",
    udf_type: str | None = None,
) -> Any:
    """Make a function of values one for queries; also as a decorator.

    Args:
        f: a function, or a `ScalarFunction`.
        input_types: of its arguments; None: any.
        result_type: a DataType, or its SQL name.
        deterministic: False: the same arguments may give something else each time. Where rows are
            taken back later, what was computed for them is kept then.
        name: as messages say it.
        func_type: "pandas": it is given a `pandas.Series` of many rows for each argument.
        udf_type: the older name of `func_type`.
    """
    vectorized = _check_kind(udf_type or func_type)
    if f is None:
        return lambda function: ScalarFunctionWrapper(
            function, input_types, result_type, name, deterministic, vectorized
        )
    return ScalarFunctionWrapper(f, input_types, result_type, name, deterministic, vectorized)


def udtf(
    f: Any = None,
    input_types: Any = None,
    result_types: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
) -> Any:
    """Make a function that gives rows one for queries; also as a decorator. See `udf`.

    Args:
        result_types: the types of the rows' columns, or a ROW.
    """
    if f is None:
        return lambda function: TableFunctionWrapper(
            function, input_types, result_types, name, deterministic
        )
    return TableFunctionWrapper(f, input_types, result_types, name, deterministic)


def udaf(
    f: Any = None,
    input_types: Any = None,
    result_type: DataType | str | None = None,
    accumulator_type: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
    func_type: str = "general",
) -> Any:
    """Make an `AggregateFunction` one for queries; also as a decorator. See `udf`.

    Args:
        func_type: "pandas": `f` is a function of `pandas.Series`, of all rows of a group.
        accumulator_type: ignored: accumulators may be any objects.
    """
    is_pandas = _check_kind(func_type)

    def wrap(function: Any) -> AggregateFunctionWrapper:
        given = _PandasAggregate(function) if is_pandas else function
        if isinstance(given, type):
            given = given()
        if not isinstance(given, AggregateFunction):
            raise ProgramError(f"{function!r} is no AggregateFunction")
        return AggregateFunctionWrapper(given, input_types, result_type, name)

    return wrap if f is None else wrap(f)


def udtaf(
    f: Any = None,
    input_types: Any = None,
    result_type: DataType | str | None = None,
    accumulator_type: Any = None,
    deterministic: bool | None = None,
    name: str | None = None,
    func_type: str = "general",
) -> Any:
    """Make a `TableAggregateFunction` one for `flat_aggregate`; also as a decorator. See `udaf`."""
    if _check_kind(func_type):
        raise ProgramError("functions that give rows of a group have no func_type='pandas'")

    def wrap(function: Any) -> TableAggregateFunctionWrapper:
        given = function() if isinstance(function, type) else function
        if not isinstance(given, TableAggregateFunction):
            raise ProgramError(f"{function!r} is no TableAggregateFunction")
        return TableAggregateFunctionWrapper(given, input_types, result_type, name)

    return wrap if f is None else wrap(f)
