"""The layout of the rows that joins store."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from flowyarn.table.runtime.stateful.arrays import Flags, offsets_of
from flowyarn.table.runtime.stateful.function import Input
from flowyarn.table.runtime.stateful.layout import Layout, Packer, concatenated


class JoinLayout(Layout):
    """Packs the marker of deferred errors as the prefix of a row.

    A row whose marker is NULL therefore has the same bytes as in an input without a marker, and a
    filter can change between the two kinds without affecting the state.

    Args:
        prefix_size: The size of the `prefixes` that are passed to `pack`, which precede the marker.
    """

    def __init__(self, source: Input, prefix_size: int = 0) -> None:
        super().__init__(source.types, source.has_kinds)
        self._marker = source.marker
        self._prefix_size = prefix_size
        self._values = Packer([kind for n, kind in enumerate(self._types) if n != source.marker])

    def pack(
        self, columns: Sequence[pa.Array], length: int, prefixes: pa.Array | None = None
    ) -> list[bytes]:
        values = list(columns)
        if self._marker is not None and (markers := values.pop(self._marker)).null_count < length:
            markers = markers.fill_null(b"")
            prefixes = markers if prefixes is None else concatenated(prefixes, markers)
        return self._values.pack(values, length, prefixes)

    def unpack(self, rows: Sequence[bytes]) -> list[pa.Array]:
        columns = self._values.unpack(rows)
        if self._marker is not None:
            markers = self._markers(rows, columns)
            column = pa.array(markers, pa.binary()) if markers else pa.nulls(len(rows), pa.binary())
            columns.insert(self._marker, column)
        return columns

    def valid_rows(self, rows: Sequence[bytes], columns: Sequence[pa.Array]) -> Flags | None:
        """Return which unpacked rows can be joined, or None if all can.

        A row is invalid if its filter has failed, and an upgrade has since replaced that filter.
        """
        markers = self._markers(rows, columns) if self._marker is None else None
        return np.array([marker is None for marker in markers]) if markers else None

    def _markers(self, rows: Sequence[bytes], columns: Sequence[pa.Array]) -> list[bytes | None]:
        """Return the marker of each row, or an empty list if all are NULL.

        A row consists of the prefix, the marker and the packed values. The marker's length is not
        stored. If a row of 40 bytes has a prefix of 9 and values that pack to 20, it is `[9:-20]`.
        """
        if not rows:
            return []
        # No row has a marker if the prefixes and the values account for all bytes.
        offsets = [offsets_of(columns[index]) for index in self._values._binary]
        size = len(rows) * (self._prefix_size + self._values._trailer.itemsize)
        if sum(map(len, rows)) == size + sum(int(part[-1] - part[0]) for part in offsets):
            return []
        sizes = map(len, self._values.pack(columns, len(rows)))
        return [
            row[self._prefix_size : -size] or None for row, size in zip(rows, sizes, strict=True)
        ]
