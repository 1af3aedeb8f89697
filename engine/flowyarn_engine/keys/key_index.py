"""Numbers for the keys of records, the same from batch to batch."""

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
    """Numbers keys from 0 on. A key is the value of one column, or a tuple of those of several.

    Attributes:
        values: the keys, by number.
    """

    def __init__(self) -> None:
        self._columns: list[ColumnIndex] = []
        #: For each column but the first, a table that numbers pairs: the number of the key's part
        #: up to the column before, and that of the column's value.
        self._joined: list[NumberTable] = []
        self.values: list[Any] = []
        #: Index of an exchange -> for each number of a key in that exchange, the number here, or
        #: -1.
        self._translations: WeakKeyDictionary[object, Numbers] = WeakKeyDictionary()

    def number(self, columns: Sequence[pa.Array], given: KeyIds | None = None) -> Numbers | None:
        """The number of each record's key.

        Args:
            columns: what the keys are made of.
            given: the numbers that an exchange gave to the keys, if it did.

        Returns:
            None where a column is not fit for it, or of another type than before.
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
        if given is None or not len(given.numbers):
            return self._number(columns)
        return self._translated(columns, given)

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

    def _translated(self, columns: Sequence[pa.Array], given: KeyIds) -> Numbers:
        """By the numbers of an exchange; only keys that are new are looked at."""
        table = self._translations.get(given.given_by)
        total = int(given.numbers.max()) + 1
        if table is None or total > len(table):
            known, table = table, np.full(2 * total, -1, np.int32)
            if known is not None:
                table[: len(known)] = known
            self._translations[given.given_by] = table
        numbers: Numbers = table.take(given.numbers)
        new = np.flatnonzero(numbers < 0)
        if len(new):
            numbers[new] = self._number([column.take(pa.array(new)) for column in columns])
            table[given.numbers[new]] = numbers[new]
        return numbers
