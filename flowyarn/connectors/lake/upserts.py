"""Writes the latest row of each key to a lake table."""

from __future__ import annotations

from collections.abc import Sequence
from copy import copy
from typing import TYPE_CHECKING, Any, Final

from flowyarn.common import Row, RowKind
from flowyarn.connectors.files.partitions import distinct_rows
from flowyarn.connectors.lake.writer import LakeWriter, Layout
from flowyarn.io.base import SinkWriterContext
from flowyarn.records.batch import RecordBatch

if TYPE_CHECKING:
    import numpy as np
    import pyarrow as pa

_GONE: Final = (RowKind.DELETE, RowKind.UPDATE_BEFORE)
#: When this many rows are gathered, older ones of the same keys are dropped.
_ROWS_MAX: Final = 1 << 16


class UpsertWriter(LakeWriter):
    """Writes new rows, and the keys of which older rows are gone.

    A snapshot can take back rows of older ones only, so each key may be in it once. The rows of a
    checkpoint are therefore kept in memory until it comes: one for each key.

    Args:
        layout: the table's.
        context: the engine's.
        keys: the columns by which rows are found.
    """

    def __init__(self, layout: Layout, context: SinkWriterContext, keys: Sequence[str]) -> None:
        super().__init__(layout, context)
        self._stored = layout.stored
        self._keys = layout.stored.empty_table().select(list(keys)).schema
        self._key_ids = tuple([layout.column_id(key) for key in keys])
        self._waiting: list[tuple[pa.RecordBatch, np.ndarray]] = []
        self._rows, self._limit = 0, _ROWS_MAX

    def write_batch(self, batch: RecordBatch, watermark: int) -> None:
        import numpy as np

        if not len(batch):
            return
        gone = np.zeros(len(batch), bool)
        if batch.has_rows:
            rows = batch.rows()
            gone[:] = [row.get_row_kind() in _GONE for row in rows]
            batch = RecordBatch.from_rows(list(map(_as_new, rows)), type_info=batch.type_info)
        self._waiting.append((self.as_declared(batch, gone), gone))
        self._rows += len(batch)
        if self._rows >= self._limit:
            self._waiting = [self._latest()]
            self._rows = len(self._waiting[0][1])
            self._limit = max(_ROWS_MAX, 2 * self._rows)

    def _latest(self) -> tuple[pa.RecordBatch, np.ndarray]:
        """The last row of each key, and whether it is gone."""
        import numpy as np
        import pyarrow as pa

        rows = pa.concat_batches([rows for rows, _ in self._waiting])
        gone = np.concatenate([gone for _, gone in self._waiting])
        backwards = np.arange(len(gone))[::-1]
        keys = rows.select(self._keys.names).take(pa.array(backwards))
        places = np.sort(backwards[distinct_rows(keys.columns)[0]])
        return rows.take(pa.array(places)), gone[places]

    def flush(self, end_of_input: bool) -> None:
        import pyarrow as pa

        if self._waiting:
            rows, gone = self._latest()
            self._waiting, self._rows = [], 0
            self.write_rows(rows, self._keys, self._key_ids)
            if not gone.all():
                self.write_rows(rows.filter(pa.array(~gone)), self._stored)
        super().flush(end_of_input)


def keyed(stream: Any, keys: Sequence[str]) -> Any:
    """A stream whose rows of one key come to one writer, in their order."""
    names = stream.get_type().get_field_names()
    return stream.key_by(*[names.index(key) for key in keys])._plain()


def _as_new(row: Row) -> Row:
    """The same values without a word on what they do to the table: columns cannot say that."""
    if row.get_row_kind() is RowKind.INSERT:
        return row
    new = copy(row)
    new.set_row_kind(RowKind.INSERT)
    return new
