"""What expressions of the Table API begin with: `pyflink.table.expressions`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType
from flowyarn.table.expression import Expression, JsonOnNull, node_of
from flowyarn.table.sql.json_calls import json_part, kept_json
from flowyarn.table.sql.nodes import Call, Cast, Literal, Name, Node, Star, Word
from flowyarn.table.sql.statements import parse_expression

__all__ = [
    "CURRENT_RANGE",
    "CURRENT_ROW",
    "UNBOUNDED_RANGE",
    "UNBOUNDED_ROW",
    "atan2",
    "convert_tz",
    "e",
    "from_unixtime",
    "json_array",
    "json_array_agg",
    "json_object",
    "json_object_agg",
    "json_string",
    "log",
    "map_from_arrays",
    "negative",
    "rand",
    "rand_integer",
    "range_",
    "row_interval",
    "temporal_overlaps",
    "unix_timestamp",
    "and_",
    "array",
    "call",
    "call_sql",
    "coalesce",
    "col",
    "concat",
    "concat_ws",
    "current_date",
    "current_time",
    "current_timestamp",
    "date_format",
    "if_then_else",
    "lit",
    "local_time",
    "local_timestamp",
    "map_",
    "not_",
    "null_of",
    "or_",
    "pi",
    "row",
    "source_watermark",
    "timestamp_diff",
    "to_date",
    "to_timestamp",
    "to_timestamp_ltz",
    "uuid",
    "with_all_columns",
    "with_columns",
    "without_columns",
]


def col(name: str) -> Expression:
    """A column."""
    return Expression(Star() if name == "*" else Name((name,)))


def with_all_columns() -> Expression:
    """All columns."""
    return col("*")


#: Functions that stand for several columns in `select` and `group_by`.
VECTORIZATION: Final = ("$WITH_COLUMNS", "$WITHOUT_COLUMNS")


def range_(start: str | int, end: str | int) -> Expression:
    """The columns from one to another, by name or by position from 1 on."""
    return _call("$RANGE", start, end)


def with_columns(head: Any, *tails: Any) -> Expression:
    """Some columns: positions from 1 on, `col(...)`, or `range_(...)`."""
    return _call("$WITH_COLUMNS", head, *tails)


def without_columns(head: Any, *tails: Any) -> Expression:
    """All columns but some; see `with_columns`."""
    return _call("$WITHOUT_COLUMNS", head, *tails)


def chosen_columns(names: Sequence[str], node: Call) -> list[str]:
    """The columns that `with_columns` or `without_columns` stands for.

    Args:
        names: of all columns.
        node: the call.

    Raises:
        ProgramError: there is no such column.
    """

    def place(one: Node) -> int:
        name = one.value if isinstance(one, Literal) else getattr(one, "parts", (None,))[-1]
        if isinstance(name, int) and 0 < name <= len(names):
            return name - 1
        if name not in names:
            raise ProgramError(f"there is no column {name!r}", hint=f"there are {', '.join(names)}")
        return names.index(name)

    chosen: list[int] = []
    for one in node.arguments:
        if isinstance(one, Call) and one.name == "$RANGE":
            first, last = map(place, one.arguments)
            chosen += range(first, last + 1)
        else:
            chosen.append(place(one))
    if node.name == "$WITH_COLUMNS":
        return [names[one] for one in chosen]
    return [name for number, name in enumerate(names) if number not in chosen]


def lit(v: Any, data_type: DataType | None = None) -> Expression:
    """A value."""
    node = node_of(v)
    return Expression(node if data_type is None else Cast(node, data_type))


def lit_of(value: Any) -> Expression:
    """A value as an expression, if it is none."""
    return value if isinstance(value, Expression) else lit(value)


def call(f: Any, *args: Any) -> Expression:
    """A function, by its name or as `udf` made it."""
    if not isinstance(f, str):
        called: Expression = f(*args)
        return called
    return _call(f.upper(), *args)  # as SQL is read: built-in functions are known in upper case


def _call(name: str, *args: Any) -> Expression:
    functions = [function for x in args if isinstance(x, Expression) for function in x.functions]
    return Expression(Call(name, tuple(map(node_of, args))), None, functions)


def call_sql(sql_expression: str) -> Expression:
    """An expression of SQL."""
    return Expression(parse_expression(sql_expression))


def row(head: Any, *tail: Any) -> Expression:
    """A row of values."""
    return _call("ROW", head, *tail)


def array(head: Any, *tail: Any) -> Expression:
    """An array of values."""
    return _call("ARRAY", head, *tail)


def map_(key: Any, value: Any, *tail: Any) -> Expression:
    """A map of keys and values in turn."""
    return _call("MAP", key, value, *tail)


def and_(predicate0: Any, predicate1: Any, *predicates: Any) -> Expression:
    """Whether all are true."""
    all_of = _call("AND", predicate0, predicate1)
    for predicate in predicates:
        all_of = all_of & predicate
    return all_of


def or_(predicate0: Any, predicate1: Any, *predicates: Any) -> Expression:
    """Whether one is true."""
    any_of = _call("OR", predicate0, predicate1)
    for predicate in predicates:
        any_of = any_of | predicate
    return any_of


def not_(expression: Expression) -> Expression:
    """The other truth."""
    return ~expression


def if_then_else(condition: Any, if_true: Any, if_false: Any) -> Expression:
    """One of two values."""
    return _call("IF", condition, if_true, if_false)


def coalesce(*args: Any) -> Expression:
    """The first value that is none of NULL."""
    return _call("COALESCE", *args)


def concat(first: Any, *others: Any) -> Expression:
    """Texts one behind the other."""
    return _call("CONCAT", first, *others)


def concat_ws(separator: Any, first: Any, *others: Any) -> Expression:
    """Texts with something between them."""
    return _call("CONCAT_WS", separator, first, *others)


def null_of(data_type: DataType) -> Expression:
    """NULL of a type."""
    return Expression(Cast(node_of(None), data_type))


def current_date() -> Expression:
    """Today."""
    return _call("CURRENT_DATE")


def current_time() -> Expression:
    """The time of day now."""
    return _call("CURRENT_TIME")


def current_timestamp() -> Expression:
    """The time now."""
    return _call("CURRENT_TIMESTAMP")


def current_watermark(rowtimeAttribute: Any) -> Expression:
    """How far event time has come; NULL before the first watermark."""
    return _call("CURRENT_WATERMARK", rowtimeAttribute)


def current_database() -> Expression:
    """The name of the database in which names are looked up."""
    return _call("CURRENT_DATABASE")


def local_time() -> Expression:
    """The time of day now."""
    return _call("LOCALTIME")


def local_timestamp() -> Expression:
    """The time now, as clocks show it."""
    return _call("LOCALTIMESTAMP")


def date_format(timestamp: Any, format: Any) -> Expression:
    """A time in a form."""
    return _call("DATE_FORMAT", timestamp, format)


def to_date(date_str: Any, format: Any = None) -> Expression:
    """The day that a text is."""
    return _call("TO_DATE", date_str, *([] if format is None else [format]))


def to_timestamp(timestamp_str: Any, format: Any = None) -> Expression:
    """The time that a text is."""
    return _call("TO_TIMESTAMP", timestamp_str, *([] if format is None else [format]))


def to_timestamp_ltz(numeric_epoch_time: Any, precision: Any = 3) -> Expression:
    """The point in time so many seconds or milliseconds after 1970."""
    return _call("TO_TIMESTAMP_LTZ", numeric_epoch_time, precision)


def timestamp_diff(time_point_unit: Any, time_point1: Any, time_point2: Any) -> Expression:
    """How many whole units there are from one time to the other."""
    unit = Word(getattr(time_point_unit, "name", str(time_point_unit)).upper())
    nodes = (unit, node_of(time_point1), node_of(time_point2))
    return Expression(Call("TIMESTAMPDIFF", nodes))


def convert_tz(date_str: Any, tz_from: Any, tz_to: Any) -> Expression:
    """A time as text, in another time zone."""
    return _call("CONVERT_TZ", date_str, tz_from, tz_to)


def from_unixtime(unixtime: Any, format: Any = None) -> Expression:
    """The time so many seconds after 1970, as text."""
    return _call("FROM_UNIXTIME", unixtime, *([] if format is None else [format]))


def unix_timestamp(date_str: Any = None, format: Any = None) -> Expression:
    """How many seconds after 1970 a time is; without arguments: now."""
    return _call("UNIX_TIMESTAMP", *[one for one in (date_str, format) if one is not None])


def temporal_overlaps(
    left_time_point: Any, left_temporal: Any, right_time_point: Any, right_temporal: Any
) -> Expression:
    """Whether two times overlap: each is a point in time, and an interval from there on."""
    left, right = lit_of(left_time_point), lit_of(right_time_point)
    overlaps: Expression = (left + left_temporal >= right) & (right + right_temporal >= left)
    return overlaps


def json_string(value: Any) -> Expression:
    """A value as JSON."""
    return _call("JSON_STRING", value)


def json_object(on_null: Any = JsonOnNull.NULL, *args: Any) -> Expression:
    """A JSON object of keys and values in turn."""
    return _json("JSON_OBJECT", on_null, args)


def json_array(on_null: Any = JsonOnNull.ABSENT, *args: Any) -> Expression:
    """A JSON array of values."""
    return _json("JSON_ARRAY", on_null, args)


def json_object_agg(on_null: Any, key_expr: Any, value_expr: Any) -> Expression:
    """A JSON object of a group's keys and values."""
    return _call("JSON_OBJECTAGG", key_expr, _kept_json(on_null, value_expr))


def json_array_agg(on_null: Any, item_expr: Any) -> Expression:
    """A JSON array of a group's values."""
    return _call("JSON_ARRAYAGG", _kept_json(on_null, item_expr))


def _kept_json(on_null: Any, value: Any) -> Expression:
    given = lit_of(value)
    return Expression(kept_json(given.node, on_null.name), None, given.functions)


def _json(name: str, on_null: Any, args: Sequence[Any]) -> Expression:
    parts = [Expression(json_part(one.node), None, one.functions) for one in map(lit_of, args)]
    return _call(name, on_null, *parts)


def map_from_arrays(key: Any, value: Any) -> Expression:
    """A map of keys and values that stand in two arrays."""
    return _call("MAP_FROM_ARRAYS", key, value)


def negative(v: Any) -> Expression:
    """The number with the other sign."""
    return -lit_of(v)


def log(v: Any, base: Any = None) -> Expression:
    """The logarithm, the natural one if no base is given."""
    return lit_of(v).log(base)


def atan2(y: Any, x: Any) -> Expression:
    """The angle of a point."""
    return _call("ATAN2", y, x)


def rand(seed: Any = None) -> Expression:
    """A random number from 0 to 1."""
    return _call("RAND", *([] if seed is None else [seed]))


def rand_integer(bound: Any, seed: Any = None) -> Expression:
    """A random whole number from 0 to below a bound."""
    return _call("RAND_INTEGER", *([bound] if seed is None else [seed, bound]))


def row_interval(rows: int) -> Expression:
    """A number of rows, for windows."""
    return lit(rows)


def e() -> Expression:
    """The constant."""
    return _call("E")


def pi() -> Expression:
    """The constant."""
    return _call("PI")


def uuid() -> Expression:
    """A random identifier."""
    return _call("UUID")


def source_watermark() -> Expression:
    """In a schema: event time comes from the stream."""
    return _call("SOURCE_WATERMARK")


#: Limits of an `Over` window, as in `over_window.preceding(UNBOUNDED_RANGE)`.
UNBOUNDED_ROW: Final = col("$unbounded_row")
UNBOUNDED_RANGE: Final = col("$unbounded_range")
CURRENT_ROW: Final = col("$current_row")
CURRENT_RANGE: Final = col("$current_range")
