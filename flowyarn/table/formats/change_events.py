"""The layouts of change events, independent of their encoding as JSON or Avro.

An event is a row with the fields that `EventLayout.fields` returns.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from flowyarn.common.serialization import SerializationSchema
from flowyarn.common.types import Row, RowKind
from flowyarn.formats.json.columnar import RowKeys
from flowyarn.records.data_types import DataTypes, RowField

_INSERT: Final = (RowKind.INSERT,)
_UPDATE: Final = (RowKind.UPDATE_BEFORE, RowKind.UPDATE_AFTER)
_DELETE: Final = (RowKind.DELETE,)
_RETRACTIONS: Final = (RowKind.UPDATE_BEFORE, RowKind.DELETE)


@dataclass(frozen=True)
class EventLayout(ABC):
    """The fields and operations of a changelog format.

    Attributes:
        operation_field: The name of the field that contains the operation.
        operations: The row kinds that each operation emits.
    """

    operation_field: str
    operations: Mapping[str, tuple[RowKind, ...]]

    def fields(self, columns: Sequence[RowField], *, is_written: bool) -> list[RowField]:
        """Return the fields of an event for a table. The operation is the last field."""
        operation = RowField(self.operation_field, DataTypes.STRING())
        return [*self._row_fields(columns, is_written), operation]

    def changes(self, event: Sequence[Any], message: Any) -> Iterator[Row]:
        """Yield the rows of an event, with their row kinds.

        Args:
            event: The event, whose rows are modified and yielded.
            message: The parsed JSON object, if the event was encoded as JSON.

        Raises:
            ValueError: If the operation is unknown or a row is missing.
        """
        kinds = self.operations.get(event[-1])
        if kinds is None:
            raise ValueError(f"unknown operation in field {self.operation_field}: {event[-1]!r}")
        for kind, row in self._changes(event, kinds, message) if kinds else ():
            row.set_row_kind(kind)
            yield row

    def written_operations(self) -> dict[RowKind, str]:
        """Return the operation to write for each row kind.

        As in Flink, an update becomes a delete and an insert unless its halves have operations.
        """
        names = {kinds: name for name, kinds in reversed(list(self.operations.items()))}
        return {
            kind: names.get((kind,)) or names[_DELETE if kind in _RETRACTIONS else _INSERT]
            for kind in RowKind
        }

    @abstractmethod
    def row_keys(self) -> RowKeys:
        """Return the location of the rows in a JSON event."""

    @abstractmethod
    def written_rows(self, row: Row) -> tuple[Any, ...]:
        """Return the fields of a written event that precede the operation."""

    @abstractmethod
    def _row_fields(self, columns: Sequence[RowField], is_written: bool) -> list[RowField]: ...

    @abstractmethod
    def _changes(
        self, event: Sequence[Any], kinds: tuple[RowKind, ...], message: Any
    ) -> Iterator[tuple[RowKind, Row]]: ...


class _BeforeAndAfter(EventLayout):
    """Events with the complete previous row in `before` and the new row in `after`."""

    def row_keys(self) -> RowKeys:
        return RowKeys("after", "before", old_is_partial=False, has_arrays=False)

    def written_rows(self, row: Row) -> tuple[Any, ...]:
        return (row, None) if row.get_row_kind() in _RETRACTIONS else (None, row)

    def _row_fields(self, columns: Sequence[RowField], is_written: bool) -> list[RowField]:
        return [RowField(name, DataTypes.ROW(list(columns))) for name in ("before", "after")]

    def _changes(
        self, event: Sequence[Any], kinds: tuple[RowKind, ...], message: Any
    ) -> Iterator[tuple[RowKind, Row]]:
        before, after, _ = event
        if kinds != _DELETE:
            _require(after, "after")
        if kinds != _INSERT and before is None:
            raise ValueError(
                "field 'before' has no row; PostgreSQL requires REPLICA IDENTITY FULL to include "
                "the previous row"
            )
        for kind in kinds:
            yield kind, before if kind in _RETRACTIONS else after


@dataclass(frozen=True)
class _DataAndOld(EventLayout):
    """Events with a row in `data`. An update has the previous values of changed columns in `old`.

    Attributes:
        has_arrays: Whether `data` and `old` are arrays with one element per changed row.
    """

    has_arrays: bool = False

    def row_keys(self) -> RowKeys:
        old = "old" if _UPDATE in self.operations.values() else None
        return RowKeys("data", old, old_is_partial=True, has_arrays=self.has_arrays)

    def written_rows(self, row: Row) -> tuple[Any, ...]:
        return ([row] if self.has_arrays else row,)

    def _row_fields(self, columns: Sequence[RowField], is_written: bool) -> list[RowField]:
        row = DataTypes.ROW(list(columns))
        has_old = not is_written and _UPDATE in self.operations.values()
        names = ("data", "old") if has_old else ("data",)
        return [RowField(name, DataTypes.ARRAY(row) if self.has_arrays else row) for name in names]

    def _changes(
        self, event: Sequence[Any], kinds: tuple[RowKind, ...], message: Any
    ) -> Iterator[tuple[RowKind, Row]]:
        for index, row in enumerate(self._elements(_require(event[0], "data"))):
            _require(row, "data")
            if kinds == _UPDATE:
                old_rows = self._elements(_require(event[1], "old"))
                old = _require(old_rows[index] if index < len(old_rows) else None, "old")
                changed = self._elements(message["old"])[index]
                yield RowKind.UPDATE_BEFORE, _previous_row(row, old, changed)
            yield kinds[-1], row

    def _elements(self, value: Any) -> Any:
        return value if self.has_arrays else [value]


def _previous_row(new: Row, old: Row, changed: Mapping[str, Any]) -> Row:
    """Combine the changed columns of `old` with the other columns of `new`."""
    names = new._fields or []
    row = Row(*[(old if name in changed else new)[index] for index, name in enumerate(names)])
    row.set_field_names(names)
    return row


def _require(value: Any, field: str) -> Any:
    if value is None:
        raise ValueError(f"field {field!r} has no row")
    return value


DEBEZIUM: Final = _BeforeAndAfter("op", {"c": _INSERT, "r": _INSERT, "u": _UPDATE, "d": _DELETE})
OGG: Final = _BeforeAndAfter("op_type", {"I": _INSERT, "U": _UPDATE, "D": _DELETE})
MAXWELL: Final = _DataAndOld("type", {"insert": _INSERT, "update": _UPDATE, "delete": _DELETE})
CANAL: Final = _DataAndOld(
    "type", {"INSERT": _INSERT, "UPDATE": _UPDATE, "DELETE": _DELETE, "CREATE": ()}, has_arrays=True
)
CHANGELOG: Final = _DataAndOld("op", {kind.short_string: (kind,) for kind in RowKind})


class ChangeSerializer(SerializationSchema):
    """A schema that wraps each row in an event, which the schema `events` serializes."""

    def __init__(self, layout: EventLayout, events: SerializationSchema) -> None:
        self._layout = layout
        self._operations = layout.written_operations()
        self._events = events

    def open(self) -> None:
        self._events.open()

    def serialize(self, element: Row) -> bytes:
        operation = self._operations[element.get_row_kind()]
        return self._events.serialize(Row(*self._layout.written_rows(element), operation))
