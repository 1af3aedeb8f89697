"""Evaluation of a join condition on the pairs of rows that have equal keys."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.table.plan.expressions import Expression, Reference, references, rewrite
from flowyarn.table.runtime.evaluation.calculation import Calculation
from flowyarn.table.runtime.stateful.arrays import (
    Flags,
    Ints,
    offsets_of,
    range_indices,
    slices,
    take,
)
from flowyarn.table.runtime.stateful.function import OUTPUT_BYTES_MAX, Input
from flowyarn.table.runtime.stateful.layout import Changelog, Layout

#: The number of candidate pairs that are enumerated at once, unless one row has more.
_PAIRS_MAX: Final = 65_536


class Selection(NamedTuple):
    """Rows of columns, by index. The index -1 stands for a row of NULLs."""

    columns: Sequence[pa.Array]
    rows: Ints


def side_by_side(sides: Sequence[Selection]) -> Iterator[tuple[slice, list[pa.Array]]]:
    """Yield the columns of equally long selections in slices of limited size."""
    sizes = np.full(len(sides[0].rows), 8 * sum(len(side.columns) for side in sides) + 1)
    for columns, rows in sides:
        for column in columns:
            if column.type == pa.binary() and len(column):
                offsets = offsets_of(column)
                sizes += np.maximum(offsets[rows + 1] - offsets[rows], 0)
    for part in slices(sizes, OUTPUT_BYTES_MAX):
        yield part, [column for columns, rows in sides for column in take(columns, rows[part])]


def called_functions(condition: Expression | None) -> list[Any]:
    """Return the user-defined functions that a join condition calls."""
    return Calculation(condition, ()).functions


class Matcher:
    """Finds the matching rows of two join inputs, whose records end with their key fields.

    Args:
        condition: A predicate on the fields of both rows that must hold in addition to key
            equality.
        zone: The name of the session time zone.

    Attributes:
        widths: The number of fields of each input, without the key fields.
    """

    def __init__(self, inputs: Sequence[Input], condition: Expression | None, zone: str) -> None:
        self.widths = [len(source.types) - len(source.keys) for source in inputs]
        self._test: Calculation | None = None
        if condition is None:
            return
        used, width = sorted(references(condition)), self.widths[0]
        self._fields = (
            [index for index in used if index < width],
            [index - width for index in used if index >= width],
        )
        types = [inputs[side].types[index] for side in (0, 1) for index in self._fields[side]]
        self._layout = Layout(types)

        def renumbered(part: Expression) -> Expression | None:
            if not isinstance(part, Reference):
                return None
            return Reference(part.data_type, used.index(part.index))

        # A calculation is vectorized only if it has an output column.
        output = tuple([Reference(data_type, 0) for data_type in types[:1]])
        self._test = Calculation(rewrite(condition, renumbered), output, zone)

    def pairs(
        self,
        side: int,
        columns: Sequence[pa.Array],
        others: Sequence[pa.Array],
        starts: Ints,
        sizes: Ints,
    ) -> Iterator[tuple[slice, Ints, Ints]]:
        """Match each row of the input `side` with a range of rows of the other input.

        Args:
            starts: For each row, the first row in `others` that has the same key.
            sizes: For each row, the number of rows in `others` that have the same key.

        Yields:
            Consecutive slices of the rows, each with the indices of its matching pairs in both
            inputs, in ascending order.
        """
        for part in slices(sizes, _PAIRS_MAX):
            probe = np.arange(part.start, part.stop).repeat(sizes[part])
            other = range_indices(starts[part], sizes[part])
            if self._test is not None and len(probe):
                sides = [Selection(columns, probe), Selection(others, other)]
                passes = self.passes(sides[::-1] if side else sides)
                probe, other = probe[passes], other[passes]
            yield part, probe, other

    def passes(self, sides: Sequence[Selection]) -> Flags:
        """Return whether each pair of a left and a right row satisfies the condition."""
        if (test := self._test) is None:
            return np.ones(len(sides[0].rows), np.bool_)
        used = [
            Selection([side.columns[index] for index in fields], side.rows)
            for side, fields in zip(sides, self._fields, strict=True)
        ]
        passes = np.empty(len(sides[0].rows), np.bool_)
        for part, columns in side_by_side(used):
            kinds = np.zeros(part.stop - part.start, np.int8)
            batch = self._layout.records(Changelog(columns, kinds))
            is_vectorized = batch.has_columns and test.knows_columns
            result = test.of_columns(batch.columns()) if is_vectorized else None
            if result is not None and result[1] is not None:
                passes[part] = result[1].to_numpy(zero_copy_only=False)
            else:
                assert test.passes is not None, "the calculation has a condition"
                passes[part] = list(map(bool, test.passes(batch.rows())))
        return passes
