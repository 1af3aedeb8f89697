"""Functions that create Table API expressions, as in `pyflink.table.expressions`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from flowyarn.errors import ProgramError
from flowyarn.records.data_types import DataType
from flowyarn.table.expression import Expression, JsonOnNull, node_of
from flowyarn.table.sql.json_calls import json_aggregate_value, json_part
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
    "json",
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
    """Return a reference to a column.

    Args:
        name: The column name, or `"*"` for all columns.
    """
    return Expression(Star() if name == "*" else Name((name,)))


def with_all_columns() -> Expression:
    """Return a reference to all columns, equivalent to `col("*")`."""
    return col("*")


#: Functions that expand to multiple columns in `Table.select`, `group_by` and `drop_columns`.
COLUMN_FUNCTIONS: Final = ("$WITH_COLUMNS", "$WITHOUT_COLUMNS")


def range_(start: str | int, end: str | int) -> Expression:
    """Return a range of columns for `with_columns` or `without_columns`.

    Args:
        start: The name or 1-based position of the first column.
        end: The name or 1-based position of the last column, inclusive.
    """
    return _call("$RANGE", start, end)


def with_columns(head: Any, *tails: Any) -> Expression:
    """Return an expression that expands to the specified columns.

    Args:
        head: A 1-based column position, a `col(...)` reference or a `range_(...)`.
        *tails: Additional columns, in the same forms as `head`.
    """
    return _call("$WITH_COLUMNS", head, *tails)


def without_columns(head: Any, *tails: Any) -> Expression:
    """Return an expression that expands to all columns except the specified columns.

    Args:
        head: The columns to exclude, as a 1-based position, a `col(...)` reference or a
            `range_(...)`.
        *tails: Additional columns to exclude, in the same forms as `head`.
    """
    return _call("$WITHOUT_COLUMNS", head, *tails)


def chosen_columns(names: Sequence[str], node: Call) -> list[str]:
    """Return the column names that a `with_columns` or `without_columns` call expands to.

    Args:
        names: The names of all columns in the table.
        node: The call to expand.

    Raises:
        ProgramError: If a referenced column does not exist.
    """

    def place(reference: Node) -> int:
        name = (
            reference.value
            if isinstance(reference, Literal)
            else getattr(reference, "parts", (None,))[-1]
        )
        if isinstance(name, int) and 0 < name <= len(names):
            return name - 1
        if name not in names:
            raise ProgramError(
                f"column {name!r} does not exist", hint=f"available columns: {', '.join(names)}"
            )
        return names.index(name)

    chosen: list[int] = []
    for item in node.arguments:
        if isinstance(item, Call) and item.name == "$RANGE":
            first, last = map(place, item.arguments)
            chosen += range(first, last + 1)
        else:
            chosen.append(place(item))
    if node.name == "$WITH_COLUMNS":
        return [names[item] for item in chosen]
    return [name for number, name in enumerate(names) if number not in chosen]


def lit(v: Any, data_type: DataType | None = None) -> Expression:
    """Return a literal expression.

    Args:
        v: The value of the literal.
        data_type: The type to cast the value to. By default, the type is inferred from the value.
    """
    node = node_of(v)
    return Expression(node if data_type is None else Cast(node, data_type))


def lit_of(value: Any) -> Expression:
    """Wrap a value in a literal expression, unless it is already an expression."""
    return value if isinstance(value, Expression) else lit(value)


def call(f: Any, *args: Any) -> Expression:
    """Return an expression that calls a built-in or user-defined function.

    Args:
        f: The function's case-insensitive name, or a function object created by `udf`.
        *args: The arguments of the call.
    """
    if not isinstance(f, str):
        called: Expression = f(*args)
        return called
    return _call(f.upper(), *args)  # Built-in names are uppercase, as in parsed SQL.


def _call(name: str, *args: Any) -> Expression:
    functions = [function for x in args if isinstance(x, Expression) for function in x.functions]
    return Expression(Call(name, tuple(map(node_of, args))), None, functions)


def call_sql(sql_expression: str) -> Expression:
    """Parse a SQL expression.

    Args:
        sql_expression: The SQL source, such as `"price * 2"`.

    Returns:
        The equivalent Table API expression.

    Raises:
        SqlError: If the expression has a syntax error.
    """
    return Expression(parse_expression(sql_expression))


def row(head: Any, *tail: Any) -> Expression:
    """Return a ROW of the specified values.

    Args:
        head: The value of the first field.
        *tail: The values of the remaining fields.
    """
    return _call("ROW", head, *tail)


def array(head: Any, *tail: Any) -> Expression:
    """Return an ARRAY of the specified values.

    Args:
        head: The first element.
        *tail: The remaining elements.
    """
    return _call("ARRAY", head, *tail)


def map_(key: Any, value: Any, *tail: Any) -> Expression:
    """Return a MAP of the specified keys and values.

    Args:
        key: The first key.
        value: The value for the first key.
        *tail: The remaining entries, as alternating keys and values.
    """
    return _call("MAP", key, value, *tail)


def and_(predicate0: Any, predicate1: Any, *predicates: Any) -> Expression:
    """Return the logical AND of two or more predicates.

    Args:
        predicate0: The first predicate.
        predicate1: The second predicate.
        *predicates: Additional predicates.
    """
    all_of = _call("AND", predicate0, predicate1)
    for predicate in predicates:
        all_of = all_of & predicate
    return all_of


def or_(predicate0: Any, predicate1: Any, *predicates: Any) -> Expression:
    """Return the logical OR of two or more predicates.

    Args:
        predicate0: The first predicate.
        predicate1: The second predicate.
        *predicates: Additional predicates.
    """
    any_of = _call("OR", predicate0, predicate1)
    for predicate in predicates:
        any_of = any_of | predicate
    return any_of


def not_(expression: Expression) -> Expression:
    """Return the logical negation of a predicate.

    Args:
        expression: The Boolean expression to negate.
    """
    return ~expression


def if_then_else(condition: Any, if_true: Any, if_false: Any) -> Expression:
    """Return one of two values, depending on a condition.

    Args:
        condition: The Boolean expression to evaluate.
        if_true: The result if the condition is true.
        if_false: The result otherwise.
    """
    return _call("IF", condition, if_true, if_false)


def coalesce(*args: Any) -> Expression:
    """Return the first argument that is not NULL, or NULL if all arguments are NULL.

    Args:
        *args: The values to check, in order.
    """
    return _call("COALESCE", *args)


def concat(first: Any, *others: Any) -> Expression:
    """Return the concatenation of strings, or NULL if any argument is NULL.

    Args:
        first: The first string.
        *others: The strings to append.
    """
    return _call("CONCAT", first, *others)


def concat_ws(separator: Any, first: Any, *others: Any) -> Expression:
    """Return the concatenation of strings with a separator, skipping NULL values.

    Args:
        separator: The string to insert between values. If it is NULL, the result is NULL.
        first: The first string.
        *others: The strings to append.
    """
    return _call("CONCAT_WS", separator, first, *others)


def null_of(data_type: DataType) -> Expression:
    """Return a typed NULL literal.

    Args:
        data_type: The type of the NULL value.
    """
    return Expression(Cast(node_of(None), data_type))


def current_date() -> Expression:
    """Return the current date, as SQL's `CURRENT_DATE` does."""
    return _call("CURRENT_DATE")


def current_time() -> Expression:
    """Return the current time of day, as SQL's `CURRENT_TIME` does."""
    return _call("CURRENT_TIME")


def current_timestamp() -> Expression:
    """Return the current timestamp, as SQL's `CURRENT_TIMESTAMP` does."""
    return _call("CURRENT_TIMESTAMP")


def current_watermark(rowtimeAttribute: Any) -> Expression:
    """Return the current watermark of a rowtime attribute, or NULL before the first watermark."""
    return _call("CURRENT_WATERMARK", rowtimeAttribute)


def current_database() -> Expression:
    """Return the name of the current database, in which unqualified names are resolved."""
    return _call("CURRENT_DATABASE")


def local_time() -> Expression:
    """Return the current local time of day, as SQL's `LOCALTIME` does."""
    return _call("LOCALTIME")


def local_timestamp() -> Expression:
    """Return the current local date and time, as SQL's `LOCALTIMESTAMP` does."""
    return _call("LOCALTIMESTAMP")


def date_format(timestamp: Any, format: Any) -> Expression:
    """Return a timestamp formatted as a string.

    Args:
        timestamp: The timestamp to format.
        format: A Java-style date and time pattern, such as `"yyyy-MM-dd HH:mm:ss"`.
    """
    return _call("DATE_FORMAT", timestamp, format)


def to_date(date_str: Any, format: Any = None) -> Expression:
    """Parse a string as a date.

    Args:
        date_str: The string to parse.
        format: A Java-style date pattern. Defaults to `"yyyy-MM-dd"`.

    Returns:
        The date, or NULL if the string cannot be parsed.
    """
    return _call("TO_DATE", date_str, *([] if format is None else [format]))


def to_timestamp(timestamp_str: Any, format: Any = None) -> Expression:
    """Parse a string as a timestamp.

    Args:
        timestamp_str: The string to parse.
        format: A Java-style date and time pattern. By default, the string must have the form
            of `"2024-01-31 12:00:00"`.

    Returns:
        The timestamp, or NULL if the string cannot be parsed.
    """
    return _call("TO_TIMESTAMP", timestamp_str, *([] if format is None else [format]))


def to_timestamp_ltz(
    numeric_epoch_time: Any, precision: Any = None, timezone: Any = None
) -> Expression:
    """Return the TIMESTAMP_LTZ value for a numeric epoch time or a timestamp string.

    Args:
        numeric_epoch_time: The time since the Unix epoch, in the unit set by `precision`, or a
            string to parse.
        precision: For a number, the digits below a second, from 0 for seconds to 9 for
            nanoseconds. Defaults to 3. For a string, a Java-style date and time pattern.
        timezone: The ID of the time zone of a string. Defaults to UTC.
    """
    options = [option for option in (precision, timezone) if option is not None]
    return _call("TO_TIMESTAMP_LTZ", numeric_epoch_time, *options)


def timestamp_diff(time_point_unit: Any, time_point1: Any, time_point2: Any) -> Expression:
    """Return the number of whole time units from `time_point1` to `time_point2`.

    Args:
        time_point_unit: The unit, as a `TimePointUnit` or its name.
        time_point1: The start time.
        time_point2: The end time.
    """
    unit = Word(getattr(time_point_unit, "name", str(time_point_unit)).upper())
    nodes = (unit, node_of(time_point1), node_of(time_point2))
    return Expression(Call("TIMESTAMPDIFF", nodes))


def convert_tz(date_str: Any, tz_from: Any, tz_to: Any) -> Expression:
    """Convert a timestamp string from one time zone to another.

    Args:
        date_str: The timestamp, in the format `yyyy-MM-dd HH:mm:ss`.
        tz_from: The source time zone, such as `"UTC"`.
        tz_to: The target time zone, such as `"Europe/Berlin"`.

    Returns:
        A string in the same format, or NULL if `date_str` cannot be parsed.
    """
    return _call("CONVERT_TZ", date_str, tz_from, tz_to)


def from_unixtime(unixtime: Any, format: Any = None) -> Expression:
    """Return a Unix timestamp formatted as a string in the session time zone.

    Args:
        unixtime: The number of seconds since the Unix epoch.
        format: A Java-style date and time pattern. Defaults to `"yyyy-MM-dd HH:mm:ss"`.
    """
    return _call("FROM_UNIXTIME", unixtime, *([] if format is None else [format]))


def unix_timestamp(date_str: Any = None, format: Any = None) -> Expression:
    """Return the number of seconds since the Unix epoch.

    Args:
        date_str: A timestamp string in the session time zone. Defaults to the current time.
        format: The Java-style pattern of `date_str`. Defaults to `"yyyy-MM-dd HH:mm:ss"`.
    """
    return _call("UNIX_TIMESTAMP", *[arg for arg in (date_str, format) if arg is not None])


def temporal_overlaps(
    left_time_point: Any, left_temporal: Any, right_time_point: Any, right_temporal: Any
) -> Expression:
    """Return whether two time periods overlap, including at their endpoints.

    Args:
        left_time_point: The start of the first period.
        left_temporal: The length of the first period, as an interval.
        right_time_point: The start of the second period.
        right_temporal: The length of the second period, as an interval.
    """
    left, right = lit_of(left_time_point), lit_of(right_time_point)
    overlaps: Expression = (left + left_temporal >= right) & (right + right_temporal >= left)
    return overlaps


def json(value: Any) -> Expression:
    """Return a string that `json_object` and `json_array` insert as JSON, without quoting it.

    Args:
        value: Valid JSON. A blank string results in NULL.
    """
    return _call("JSON", value)


def json_string(value: Any) -> Expression:
    """Return a value serialized as a JSON string.

    Args:
        value: The value to serialize.
    """
    return _call("JSON_STRING", _json_part(value))


def json_object(on_null: Any = JsonOnNull.NULL, *args: Any) -> Expression:
    """Return a JSON object string built from keys and values.

    Args:
        on_null: `JsonOnNull.NULL` (the default) to write NULL values as JSON null, or
            `JsonOnNull.ABSENT` to omit their entries.
        *args: Alternating keys and values.
    """
    return _json("JSON_OBJECT", on_null, args)


def json_array(on_null: Any = JsonOnNull.ABSENT, *args: Any) -> Expression:
    """Return a JSON array string built from values.

    Args:
        on_null: `JsonOnNull.ABSENT` (the default) to omit NULL values, or `JsonOnNull.NULL` to
            write them as JSON null.
        *args: The array elements.
    """
    return _json("JSON_ARRAY", on_null, args)


def json_object_agg(on_null: Any, key_expr: Any, value_expr: Any) -> Expression:
    """Return an aggregate that collects a group's keys and values into a JSON object.

    Args:
        on_null: `JsonOnNull.NULL` to write NULL values as JSON null, or `JsonOnNull.ABSENT` to omit
            their entries.
        key_expr: The key for each row.
        value_expr: The value for each row.
    """
    return _call("JSON_OBJECTAGG", key_expr, _json_aggregate_argument(on_null, value_expr))


def json_array_agg(on_null: Any, item_expr: Any) -> Expression:
    """Return an aggregate that collects a group's values into a JSON array.

    Args:
        on_null: `JsonOnNull.NULL` to write NULL values as JSON null, or `JsonOnNull.ABSENT` to omit
            them.
        item_expr: The array element for each row.
    """
    return _call("JSON_ARRAYAGG", _json_aggregate_argument(on_null, item_expr))


def _json_aggregate_argument(on_null: Any, value: Any) -> Expression:
    expression = lit_of(value)
    return Expression(
        json_aggregate_value(expression.node, on_null.name), None, expression.functions
    )


def _json(name: str, on_null: Any, args: Sequence[Any]) -> Expression:
    return _call(name, on_null, *map(_json_part, args))


def _json_part(value: Any) -> Expression:
    expression = lit_of(value)
    return expression.with_node(json_part(expression.node))


def map_from_arrays(key: Any, value: Any) -> Expression:
    """Return a MAP that pairs the elements of two arrays by position.

    Args:
        key: The array of keys.
        value: The array of values, in the same order as the keys.
    """
    return _call("MAP_FROM_ARRAYS", key, value)


def negative(v: Any) -> Expression:
    """Return a number with its sign reversed.

    Args:
        v: The number to negate.
    """
    return -lit_of(v)


def log(v: Any, base: Any = None) -> Expression:
    """Return the logarithm of a number.

    Args:
        v: The number.
        base: The base. Defaults to e, for the natural logarithm.
    """
    return lit_of(v).log(base)


def atan2(y: Any, x: Any) -> Expression:
    """Return the angle in radians between the positive x-axis and the point (x, y).

    Args:
        y: The y-coordinate.
        x: The x-coordinate.
    """
    return _call("ATAN2", y, x)


def rand(seed: Any = None) -> Expression:
    """Return a pseudorandom DOUBLE from 0 (inclusive) to 1 (exclusive).

    Args:
        seed: An optional integer seed. Rows with the same seed get the same value, so a constant
            seed produces a constant column.
    """
    return _call("RAND", *([] if seed is None else [seed]))


def rand_integer(bound: Any, seed: Any = None) -> Expression:
    """Return a pseudorandom integer from 0 (inclusive) to `bound` (exclusive).

    Args:
        bound: The exclusive upper bound.
        seed: An optional integer seed. Rows with the same seed and bound get the same value.
    """
    return _call("RAND_INTEGER", *([bound] if seed is None else [seed, bound]))


def row_interval(rows: int) -> Expression:
    """Return a row-count interval for use in window definitions.

    Args:
        rows: The number of rows.
    """
    return lit(rows)


def e() -> Expression:
    """Return Euler's number e, the base of the natural logarithm."""
    return _call("E")


def pi() -> Expression:
    """Return the mathematical constant pi."""
    return _call("PI")


def uuid() -> Expression:
    """Return a random UUID string."""
    return _call("UUID")


def source_watermark() -> Expression:
    """Return a watermark expression for a `Schema` that uses the source's watermarks."""
    return _call("SOURCE_WATERMARK")


#: Bounds of an `Over` window, as in `over_window.preceding(UNBOUNDED_RANGE)`.
UNBOUNDED_ROW: Final = col("$unbounded_row")
UNBOUNDED_RANGE: Final = col("$unbounded_range")
CURRENT_ROW: Final = col("$current_row")
CURRENT_RANGE: Final = col("$current_range")
