"""`Row`, the record with named fields, and the kind of change that a row stands for."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import Enum
from typing import TYPE_CHECKING, Any, Final

from flowyarn.native.compiled import kernel

__all__ = ["Row", "RowKind"]


class RowKind(Enum):
    """What a row does to the table that its stream describes."""

    INSERT = 0
    UPDATE_BEFORE = 1
    UPDATE_AFTER = 2
    DELETE = 3

    @property
    def short_string(self) -> str:
        """The two signs by which Flink prints the kind: `+I`, `-U`, `+U`, `-D`."""
        return _SHORT[self.value]


_SHORT = ("+I", "-U", "+U", "-D")
_INSERT = RowKind.INSERT

if TYPE_CHECKING or kernel is None:

    class RowFields:
        """What a `Row` is beneath its methods; `native/kernel.pyx` has the same, compiled."""

        __slots__ = ("_fields", "_row_kind", "_values")

        _fields: list[str] | None
        _row_kind: RowKind
        _values: list[Any]

        def __init__(self, *args: Any, **kwargs: Any) -> None:
            if kwargs:
                if args:
                    raise ValueError("a Row takes positional or named values, not both")
                self._fields = list(kwargs)
                self._values = list(kwargs.values())
            else:
                self._fields = None
                self._values = [*args]
            self._row_kind = _INSERT

        def __getitem__(self, item: int | slice | str) -> Any:
            try:  # most items are positions, and a check would slow each access down
                return self._values[item]  # type: ignore[index]
            except TypeError:
                if not isinstance(item, str):
                    raise
            if self._fields is None:
                raise ValueError(f"{item!r}: the row has no field names")
            return self._values[self._fields.index(item)]

        def __getattr__(self, item: str) -> Any:
            # Python calls `__getattr__` only if there is no such attribute. For a slot it means
            # that the slot is not set yet.
            if item == "_fields":
                raise AttributeError(item)
            try:
                return self._values[self._fields.index(item)]  # type: ignore[union-attr]
            except (AttributeError, ValueError):
                raise AttributeError(item) from None

        def __iter__(self) -> Iterator[Any]:
            return iter(self._values)

        def __len__(self) -> int:
            return len(self._values)

else:
    RowFields = kernel.RowFields

#: Makes a row without values: `BARE_ROW(Row)`.
BARE_ROW: Final[Callable[[type[Any]], Any]] = RowFields.__new__


class Row(RowFields):
    """A record whose fields are reached by position, by name or as attributes.

        >>> row = Row(name="Alice", age=11)
        >>> row["name"], row.age, row[0]
        ('Alice', 11, 'Alice')
        >>> Row("Alice", 11)
        <Row('Alice', 11)>

    A row of names is called to make rows with those names:

        >>> Person = Row("name", "age")
        >>> Person("Alice", 11)
        Row(name='Alice', age=11)

    Fields are assigned by `row[0] = ...` or `row["name"] = ...`, not as attributes.

    Raises:
        ValueError: both positional and named values were given.
    """

    __slots__ = ()

    @staticmethod
    def of_kind(row_kind: RowKind, *args: Any, **kwargs: Any) -> Row:
        """A row of that kind; values as in the constructor."""
        row = Row(*args, **kwargs)
        row._row_kind = row_kind
        return row

    def as_dict(self, recursive: bool = False) -> dict[str, Any]:
        """Names and values; with `recursive`, rows inside it (in lists and dicts too) likewise.

        Raises:
            TypeError: the row has no names.
        """
        if self._fields is None:
            raise TypeError("a Row without field names cannot become a dict")
        if not recursive:
            return dict(zip(self._fields, self._values, strict=False))
        return {n: _plain(v) for n, v in zip(self._fields, self._values, strict=False)}

    def get_row_kind(self) -> RowKind:
        """The kind of change; INSERT unless said otherwise."""
        return self._row_kind

    def set_row_kind(self, row_kind: RowKind) -> None:
        """Change the kind."""
        self._row_kind = row_kind

    def set_field_names(self, field_names: Sequence[str]) -> None:
        """Name the fields, in order."""
        self._fields = list(field_names)

    def get_fields_by_names(self, names: Sequence[str]) -> list[Any]:
        """The values of those fields, in that order; all values where the row has no names.

        Raises:
            ValueError: the row has no field of such a name.
        """
        fields = self._fields
        if fields is None or list(names) == fields:
            return self._values
        unknown = [name for name in names if name not in fields]
        if unknown:
            raise ValueError(f"the row has fields {fields}, but none named {unknown}")
        return [self._values[fields.index(name)] for name in names]

    def __call__(self, *args: Any) -> Row:
        """A row of these values whose names are this row's values."""
        if len(args) > len(self._values):
            raise ValueError(f"{self!r} names {len(self)} fields, but {len(args)} values came")
        return _create_row(self._values, args, self._row_kind)

    def __contains__(self, item: Any) -> bool:
        return item in (self._values if self._fields is None else self._fields)

    def __setitem__(self, key: int | slice | str, value: Any) -> None:
        if isinstance(key, str):
            if self._fields is None:
                raise KeyError(key)
            self._values[self._fields.index(key)] = value
        else:
            self._values[key] = value

    def __reduce__(self) -> tuple[Any, ...]:
        if type(self) is Row and self._row_kind is _INSERT:
            return _create_row, (self._fields, self._values)
        if type(self) is Row:
            return _create_row, (self._fields, self._values, self._row_kind)
        return _create_row, (self._fields, self._values, self._row_kind, type(self))

    def __copy__(self) -> Row:
        row: Row = BARE_ROW(type(self))
        row._fields = self._fields
        row._values = self._values[:]
        row._row_kind = self._row_kind
        return row

    def __repr__(self) -> str:
        if self._fields is None:
            return f"<Row({', '.join(map(repr, self._values))})>"
        pairs = zip(self._fields, self._values, strict=False)
        return f"Row({', '.join(f'{name}={value!r}' for name, value in pairs)})"

    def __eq__(self, other: object) -> bool:
        """Same kind, same names (in any order) with equal values; or no names and equal values."""
        if not isinstance(other, Row) or type(self) is not type(other):
            return False
        if self._row_kind is not other._row_kind:
            return False
        if self._fields == other._fields:
            return self._values == other._values
        if self._fields is None or other._fields is None:
            return False
        return len(self) == len(other) and self.as_dict() == other.as_dict()

    def __hash__(self) -> int:
        if self._fields is None:
            return hash(tuple(self._values))
        # Equal rows may have their fields in different order.
        return hash(frozenset(zip(self._fields, self._values, strict=False)))


if kernel is not None:
    kernel.know_rows(Row, _INSERT)


def _plain(value: Any) -> Any:
    if isinstance(value, Row):
        return value.as_dict(True)
    if isinstance(value, list):
        return [_plain(one) for one in value]
    if isinstance(value, dict):
        return {key: _plain(one) for key, one in value.items()}
    return value


def _create_row(
    fields: Sequence[Any] | None,
    values: Iterable[Any],
    row_kind: RowKind = _INSERT,
    kind: type[Row] = Row,
) -> Row:
    """A row of those names and values. Unpickling comes here: the signature is part of our wire."""
    row: Row = BARE_ROW(kind)
    row._fields = None if fields is None else list(fields)
    row._values = list(values)
    row._row_kind = row_kind
    return row


def row_maker(field_names: Sequence[str] | None) -> Callable[[Iterable[Sequence[Any]]], list[Row]]:
    """A function that makes many rows with these names at once, from sequences of values.

    The rows share one list of names, which `set_field_names` replaces and nothing changes.
    """
    names = None if field_names is None else list(field_names)

    return lambda values: _rows_of_block(names, map(list, values))


class RowBlock:
    """Rows with the same names, for the wire: unpickled it *is* the list of rows.

    Pickling rows one by one costs a Python call each; a block is one object for all of them.
    """

    __slots__ = ("_names", "_values")

    def __init__(self, names: list[str] | None, values: list[list[Any]]) -> None:
        self._names = names
        self._values = values

    def __reduce__(self) -> tuple[Any, ...]:
        return _rows_of_block, (self._names, self._values)


def _rows_of_block(names: list[str] | None, values: Iterable[list[Any]]) -> list[Row]:
    """Rows that share a list of names. Unpickling comes here, too."""
    if kernel is not None:
        made: list[Row] = kernel.rows_of(names, values)
        return made
    rows: list[Row] = []
    for value in values:
        row: Row = BARE_ROW(Row)
        row._fields = names
        row._values = value
        row._row_kind = _INSERT
        rows.append(row)
    return rows


def packed(records: list[Any]) -> list[Any] | RowBlock:
    """Records as they are best pickled: a RowBlock where all are inserted Rows of one shape."""
    if not records or type(records[0]) is not Row:
        return records
    names = records[0]._fields
    kinds = list(map(type, records))
    if kinds.count(Row) != len(kinds):
        return records
    if all([row._fields == names and row._row_kind is _INSERT for row in records]):
        return RowBlock(names, [row._values for row in records])
    return records
