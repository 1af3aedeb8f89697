"""Conversion of snapshot rows and log changes to the `Row` type of a declared table."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from typing import Any, Final

from flowyarn.common.time import Instant
from flowyarn.common.typeinfo import RowTypeInfo
from flowyarn.common.types import Row, RowKind, row_maker
from flowyarn.connectors.cdc.database import Change, Commit, Table, Values
from flowyarn.connectors.cdc.records import RecordMaker
from flowyarn.connectors.cdc.snapshot_reconciliation import COPIED
from flowyarn.connectors.database_values import converter_to
from flowyarn.records.batch import RecordBatch

#: Metadata key, as named in Flink CDC -> function that computes its value for a row.
METADATA: Final[dict[str, Callable[[str, Table, Commit, RowKind], Any]]] = {
    "database_name": lambda database, table, commit, kind: database,
    "schema_name": lambda database, table, commit, kind: table.schema,
    "table_name": lambda database, table, commit, kind: table.name,
    "op_ts": lambda database, table, commit, kind: Instant.of_epoch_milli(commit.time_ms),
    "row_kind": lambda database, table, commit, kind: kind.short_string,
}

#: Column name -> function that converts the column's non-NULL values to the declared type.
Adjustments = Mapping[str, Callable[[Any], Any]]


class RowRecords(RecordMaker):
    """A converter that produces `Row` records with row kinds.

    Args:
        row_type: The physical columns, followed by the metadata columns.
        database: The name of the database.
        metadata: One key of `METADATA` for each metadata column in `row_type`.
        adjustments: Additional value conversions, by column name.
    """

    type_info: RowTypeInfo

    def __init__(
        self,
        row_type: RowTypeInfo,
        database: str,
        metadata: Sequence[str] = (),
        adjustments: Adjustments | None = None,
    ) -> None:
        self.type_info = row_type
        self._database = database
        self._metadata = tuple(metadata)
        self._adjustments = adjustments or {}
        self._width = len(row_type.get_field_names()) - len(self._metadata)

    def __getstate__(self) -> dict[str, Any]:
        return {name: value for name, value in self.__dict__.items() if name != "_make"}

    @cached_property
    def _make(self) -> Callable[[Iterable[Sequence[Any]]], list[Row]]:
        names = self.type_info.get_field_names()
        convert = converter_to(self.type_info.get_field_types(), names)
        make = row_maker(names)
        column_adjustments = [
            (names.index(name), adjust) for name, adjust in self._adjustments.items()
        ]

        def to_rows(rows: Iterable[Sequence[Any]]) -> list[Row]:
            if column_adjustments:
                columns: list[Sequence[Any]] = list(zip(*rows, strict=True))
                for index, adjust in column_adjustments if columns else ():
                    columns[index] = [
                        None if value is None else adjust(value) for value in columns[index]
                    ]
                rows = list(zip(*columns, strict=True))
            return make(convert(rows))  # type: ignore[arg-type]

        return to_rows

    def copied(self, table: Table, rows: Sequence[Values]) -> RecordBatch:
        if len(table.columns) > self._width:
            rows = [row[: self._width] for row in rows]
        if self._metadata:
            metadata_values = self._metadata_values(table, COPIED, RowKind.INSERT)
            rows = [(*row, *metadata_values) for row in rows]
        return RecordBatch.from_rows(self._make(rows), type_info=self.type_info, private=True)

    def changed(self, changes: Sequence[Change]) -> RecordBatch:
        values: list[Values] = []
        kinds: list[RowKind] = []
        for table, before, after, _ in changes:
            # An update that changes the key is emitted as a delete and an insert.
            is_update = (
                before is not None
                and after is not None
                and table.key_of(before) == table.key_of(after)
            )
            if before is not None:
                values.append(before)
                kinds.append(RowKind.UPDATE_BEFORE if is_update else RowKind.DELETE)
            if after is not None:
                values.append(after)
                kinds.append(RowKind.UPDATE_AFTER if is_update else RowKind.INSERT)
        if self._metadata or len(changes[0].table.columns) > self._width:
            values = self._with_metadata(changes, values, kinds)
        rows = self._make(values)
        for row, kind in zip(rows, kinds, strict=True):
            row._row_kind = kind
        return RecordBatch.from_rows(rows, type_info=self.type_info, private=True)

    def _with_metadata(
        self, changes: Sequence[Change], values: Sequence[Values], kinds: Sequence[RowKind]
    ) -> list[Values]:
        owners = [
            change
            for change in changes
            for side in (change.before, change.after)
            if side is not None
        ]
        return [
            (*row[: self._width], *self._metadata_values(change.table, change.commit, kind))
            for change, row, kind in zip(owners, values, kinds, strict=True)
        ]

    def _metadata_values(self, table: Table, commit: Commit, kind: RowKind) -> tuple[Any, ...]:
        return tuple(
            [METADATA[name](self._database, table, commit, kind) for name in self._metadata]
        )
