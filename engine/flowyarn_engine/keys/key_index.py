"""Assignment of integer IDs to record keys, stable across batches."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from weakref import WeakKeyDictionary

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from flowyarn.records.batch import KeyIds
from flowyarn_engine.keys.column_index import ColumnIndex
from flowyarn_engine.keys.number_table import NumberTable

Numbers = npt.NDArray[np.int32]


class KeyIndex:
    """Assigns consecutive IDs to keys, starting at 0.

    A key is the value of one column, or a tuple of the values of several columns.

    Attributes:
        values: The keys, indexed by ID.
    """

    def __init__(self) -> None:
        self._columns: list[ColumnIndex] = []
        #: Hash tables that assign IDs to multi-column keys, one table per column after the first.
        #: Each table maps a pair (ID of the preceding columns' values, ID of this column's value)
        #: to a combined ID.
        self._joined: list[NumberTable] = []
        self.values: list[Any] = []
        #: An upstream `key_by` exchange assigns its own integer IDs to keys. For each upstream
        #: index, this stores an array that translates its IDs to the IDs of this index (-1 if not
        #: yet translated).
        self._translations: WeakKeyDictionary[object, Numbers] = WeakKeyDictionary()

    def number(
        self, columns: Sequence[pa.Array], upstream_ids: KeyIds | None = None
    ) -> Numbers | None:
        """Look up the ID of each record's key, assigning IDs to new keys.

        Args:
            columns: The key columns.
            upstream_ids: The key IDs assigned by an upstream exchange, if any.

        Returns:
            The IDs, or None if a column cannot be indexed or its type has changed.
        """
        columns = [
            column.dictionary_decode() if isinstance(column, pa.DictionaryArray) else column
            for column in columns
        ]
        if not all(map(ColumnIndex.takes, columns)):
            return None
        if not self._columns:
            self._columns = [ColumnIndex(column.type) for column in columns]
            self._joined = [NumberTable() for _ in columns[1:]]
            if not self._joined:
                self.values = self._columns[0].values
        if [column.type for column in columns] != [column.kind for column in self._columns]:
            return None
        if upstream_ids is None or not len(upstream_ids.numbers):
            return self._number(columns)
        return self._translate_ids(columns, upstream_ids)

    def _number(self, columns: Sequence[pa.Array]) -> Numbers:
        numbers, *others = [
            index.number(column) for index, column in zip(self._columns, columns, strict=True)
        ]
        new: Any = ()
        for table, other in zip(self._joined, others, strict=True):
            numbers, new = table.number(numbers.astype(np.uint64), other.astype(np.uint64) + 1)
        if len(new):
            parts = [column.take(pa.array(new)).to_pylist() for column in columns]
            self.values.extend(zip(*parts, strict=True))
        return numbers

    def _translate_ids(self, columns: Sequence[pa.Array], upstream_ids: KeyIds) -> Numbers:
        """Translate the key IDs assigned by an upstream exchange to the IDs of this index.

        The key columns are read only for upstream IDs that have not been translated before.
        """
        table = self._translations.get(upstream_ids.key_index)
        total = int(upstream_ids.numbers.max()) + 1
        if table is None or total > len(table):
            old_table, table = table, np.full(2 * total, -1, np.int32)
            if old_table is not None:
                table[: len(old_table)] = old_table
            self._translations[upstream_ids.key_index] = table
        numbers: Numbers = table.take(upstream_ids.numbers)
        new = np.flatnonzero(numbers < 0)
        if len(new):
            numbers[new] = self._number([column.take(pa.array(new)) for column in columns])
            table[upstream_ids.numbers[new]] = numbers[new]
        return numbers
