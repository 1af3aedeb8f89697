"""How fields of a record are reached, by position or by name.

A position indexes tuples, lists and Rows. A name finds a Row's field, a dict's key, a namedtuple's
or object's attribute; `f0`, `f1`, ... are also the names of a tuple's fields, and `*` is the whole
record, as in Flink.
"""

from __future__ import annotations

import operator
import re
from collections.abc import Callable, Mapping, Sequence
from types import CodeType, FunctionType, MethodType
from typing import TYPE_CHECKING, Any

from flowyarn.common.types import Row
from flowyarn.errors import ProgramError
from flowyarn.system.text import short

if TYPE_CHECKING:
    import pyarrow as pa

    from flowyarn.common.typeinfo import TypeInformation

_POSITIONAL = re.compile(r"f(\d+)")

#: The bytecode of functions that only take a field: of a record, and of a record and its time.
_TAKES_FIELD = (lambda record: record[0]).__code__
_TAKES_TIME = (lambda record, time: record[0]).__code__
_METHOD_TAKES_TIME = (lambda self, record, time: record[0]).__code__

#: The position of the field among the constants of such a function's bytecode.
_FIELD_AT = _TAKES_FIELD.co_consts.index(0) if 0 in _TAKES_FIELD.co_consts else None


def taken_field(function: Any) -> int | str | None:
    """The field that a function takes and does nothing else, as `lambda r: r[1]`; else None."""
    if type(function) is operator.itemgetter:
        fields: Any = function.__reduce__()[1]
        return fields[0] if len(fields) == 1 and type(fields[0]) in (int, str) else None
    return _field_in(function, _TAKES_FIELD)


def taken_time(extract: Any) -> int | str | None:
    """The same of a function, or method, that is given a record and the time it has already."""
    if type(extract) is MethodType:
        return _field_in(extract.__func__, _METHOD_TAKES_TIME)
    return _field_in(extract, _TAKES_TIME)


def _field_in(function: Any, like: CodeType) -> int | str | None:
    if _FIELD_AT is None or type(function) is not FunctionType:
        return None
    code = function.__code__
    if (
        code.co_code != like.co_code
        or len(code.co_consts) != len(like.co_consts)
        or code.co_argcount != like.co_argcount
    ):
        return None
    field = code.co_consts[_FIELD_AT]
    return field if type(field) in (int, str) else None


def has_field(records: TypeInformation | None, field: int | str) -> bool:
    """Whether records of a type have what `record[field]` takes: a text's letters are no fields."""
    from flowyarn.common.typeinfo import RowTypeInfo, TupleTypeInfo

    if isinstance(field, str):
        return isinstance(records, RowTypeInfo) and field in records.get_field_names()
    return isinstance(records, RowTypeInfo | TupleTypeInfo) and (
        0 <= field < len(records.get_field_types())
    )


def getter(fields: tuple[int | str, ...]) -> Callable[[Any], Any]:
    """A function of a record: one field gives its value, several a tuple of them.

    Positions alone give an `operator.itemgetter`: no Python call of ours a record. The function
    raises what the record raises (IndexError, KeyError, AttributeError) or a ProgramError naming
    field and record.
    """
    assert fields, "no field was named"
    if all(isinstance(field, int) for field in fields):
        return operator.itemgetter(*fields)
    getters = tuple(_telling_getter(field) for field in fields)
    if len(getters) == 1:
        return getters[0]
    return lambda record: tuple([get(record) for get in getters])


def _telling_getter(name: int | str) -> Callable[[Any], Any]:
    """A getter of one field, whose error says which field of which record there is not."""
    if name == "*":
        return lambda record: record
    positional = _POSITIONAL.fullmatch(str(name))
    position = int(positional[1]) if positional else None

    def get(record: Any) -> Any:
        try:
            if isinstance(name, int):
                return record[name]
            if isinstance(record, Row):
                if position is not None and (record._fields is None or name not in record._fields):
                    return record._values[position]
                return record[name]
            if isinstance(record, Mapping):
                return record[name]
            if position is not None and isinstance(record, tuple | list):
                return record[position]
            return getattr(record, name)
        except (LookupError, ValueError, AttributeError, TypeError) as error:
            raise ProgramError(
                f"a record has no field {name!r}: {short(record)}",
                hint="name one of the record's own fields, or a position",
            ) from error

    return get


def reader(fields: tuple[int | str, ...]) -> Callable[[Sequence[Any]], list[Any]]:
    """As `getter`, for many records at once: no Python call of ours a record.

    What is true of all records (their class, a Row's names) is looked at once. Records that differ
    in it, or have no such field, are read one by one.
    """
    columns = [_column_reader(field) for field in fields]
    if len(columns) == 1:
        return columns[0]
    return lambda records: list(zip(*[column(records) for column in columns], strict=True))


def _column_reader(field: int | str) -> Callable[[Sequence[Any]], list[Any]]:
    one_by_one = _telling_getter(field)

    def read(records: Sequence[Any]) -> list[Any]:
        kinds = set(map(type, records))
        if len(kinds) == 1:
            column = _read_alike(records, field, kinds.pop())
            if column is not None:
                return column
        return [one_by_one(record) for record in records]

    return read


def _read_alike(records: Sequence[Any], field: int | str, kind: type) -> list[Any] | None:
    """The field of records of one class, by C functions; None where that is not possible."""
    if field == "*":
        return list(records)
    what: str | int | None = field
    try:
        if kind is Row:
            if isinstance(field, str):
                what = _position_in_rows(records, field)
                if what is None:
                    return None
            return list(map(operator.itemgetter(what), map(_values_of_row, records)))
        if isinstance(field, int) or kind is dict:
            return list(map(operator.itemgetter(field), records))
        if kind in (tuple, list) or issubclass(kind, Mapping | Row):
            positional = _POSITIONAL.fullmatch(field)
            if positional is None or kind not in (tuple, list):
                return None
            return list(map(operator.itemgetter(int(positional[1])), records))
        names = getattr(kind, "_fields", ())
        if issubclass(kind, tuple) and field in names:
            return list(map(operator.itemgetter(names.index(field)), records))
        return list(map(operator.attrgetter(field), records)) if "." not in field else None
    except (LookupError, AttributeError, TypeError):
        return None  # some record lacks the field; the slower way finds and names it


_values_of_row = operator.attrgetter("_values")
_names_of_row = operator.attrgetter("_fields")


def _position_in_rows(rows: Sequence[Row], name: str) -> int | None:
    """Where Rows have a field; None if not all of them have the same names, or not this one."""
    every = list(map(_names_of_row, rows))
    names = every[0]
    if every.count(names) != len(every):
        return None
    if names is not None and name in names:
        return int(names.index(name))
    positional = _POSITIONAL.fullmatch(name)
    return int(positional[1]) if positional else None


def column_indices(schema: pa.Schema, fields: tuple[int | str, ...]) -> list[int]:
    """The positions of fields among the columns of a schema.

    Raises:
        ProgramError: there is no such column.
    """
    indices: list[int] = []
    for field in fields:
        index = field if isinstance(field, int) else _column_named(schema, field)
        if not 0 <= index < len(schema):
            raise ProgramError(
                f"there is no field {field!r}",
                detail=f"the fields are: {', '.join(schema.names)}",
            )
        indices.append(index)
    return indices


def _column_named(schema: pa.Schema, name: str) -> int:
    if schema.names.count(name) == 1:
        return int(schema.get_field_index(name))
    positional = _POSITIONAL.fullmatch(name)
    return int(positional[1]) if positional else -1
