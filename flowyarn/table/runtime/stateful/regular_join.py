"""The regular join of two changelogs.

A batch comes from one input, so the rows of the other input do not change while it is processed.
Only their numbers of matches change, and these are running sums. The changes can therefore be
computed with arrays, in the order in which row-by-row processing would emit them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import compress
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.datastream.runtime_context import RuntimeContext
from flowyarn.records.batch import RecordBatch
from flowyarn.table.plan.expressions import Expression
from flowyarn.table.runtime.operators.changelog import DELETE, INSERT
from flowyarn.table.runtime.operators.join import LEFT, OUTER
from flowyarn.table.runtime.stateful.arrays import (
    Flags,
    Ints,
    Prefixes,
    group_ids,
    last_rows,
    non_null,
    take,
)
from flowyarn.table.runtime.stateful.function import BatchFunction, BatchState, Signature
from flowyarn.table.runtime.stateful.join_layout import JoinLayout
from flowyarn.table.runtime.stateful.layout import Changelog
from flowyarn.table.runtime.stateful.matching import (
    Matcher,
    Selection,
    called_functions,
    side_by_side,
)

#: The state value of a row is its number of copies, plus its number of matches in the upper bits.
_COPIES_BITS: Final = 32
_COPIES_MASK: Final = 2**_COPIES_BITS - 1


class _Stored(NamedTuple):
    """The stored rows of one input for the keys of a batch, grouped by key.

    Attributes:
        keys: The position of each row's key.
        starts: The first row of each key.
        sizes: The number of rows of each key.
    """

    rows: list[bytes]
    columns: list[pa.Array]
    copies: Ints
    matches: Ints
    keys: Ints
    starts: Ints
    sizes: Ints


class RegularJoin(BatchFunction):
    """Joins two inputs, each of which may be updating. A key that contains NULL never matches.

    Args:
        kind: The join type, as in `Join`.
        ttls_ms: The time-to-live of each input's rows after their last change or match, or 0.
    """

    def __init__(
        self,
        signature: Signature,
        kind: str,
        condition: Expression | None,
        zone: str,
        ttls_ms: tuple[int, int],
    ) -> None:
        super().__init__(signature)
        self._kind = kind
        self._condition = condition
        self._zone = zone
        self.functions = called_functions(condition)
        self._ttls_ms = ttls_ms
        self._outer = OUTER.get(kind, (False, False))
        self._is_filter = kind in ("SEMI", "ANTI")
        #: Whether the output for the rows of each input depends on their numbers of matches.
        self._counted = (self._outer[0] or self._is_filter, self._outer[1])

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        super().start(state, runtime_context)
        self._layouts = list(map(JoinLayout, self.signature.inputs))
        self._matcher = Matcher(self.signature.inputs, self._condition, self._zone)
        self._maps = list(map(state.maps, ("left", "right"), self._ttls_ms))

    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        keys, groups = self.keys(rows, side)
        row_keys = list(map(keys.__getitem__, groups.tolist()))
        packed, signs = self._layouts[side].pack(rows.columns, rows.length), rows.signs
        copies, is_unknown, is_lasting = self._count_copies(side, row_keys, packed, signs)
        others = self._stored(1 - side, keys)
        key_columns = [rows.columns[index] for index in self.signature.inputs[side].keys]
        sizes = others.sizes[groups] * non_null(key_columns, rows.length)
        expired = np.zeros(len(others.rows), np.int64)
        if self._counted[1 - side] and self._ttls_ms[side] and is_unknown.any():
            expired = self._expired_matches(side, keys, others)

        matches, is_matched = np.zeros(rows.length, np.int64), np.zeros(len(others.rows), np.bool_)
        pairs = self._matcher.pairs(
            side, rows.columns, others.columns, others.starts[groups], sizes
        )
        for part, probe, other in pairs:
            np.add.at(matches, probe, others.copies[other])
            # As in Flink, the retraction of a row that was never added or has expired is joined.
            # It must not cancel the match of a different row.
            steps, unknown = signs[probe], np.flatnonzero(is_unknown[probe])
            if len(unknown):
                has_lost = _running(expired, other[unknown], steps[unknown]) > 0
                steps[unknown[~has_lost]] = 0
            is_matched[other[steps != 0]] = True
            before = _running(others.matches, other, steps) if self._counted[1 - side] else steps
            if self._is_filter and side == LEFT:
                passes = part.start + np.flatnonzero((matches[part] > 0) == (self._kind == "SEMI"))
                yield from self._output([(LEFT, rows.columns, passes)], signs[passes] > 0)
            elif self._is_filter:
                has_match = before + steps != 0
                times = others.copies[other] * ((before != 0) != has_match)
                adds = (has_match == (self._kind == "SEMI")).repeat(times)
                yield from self._output([(LEFT, others.columns, other.repeat(times))], adds)
            else:
                changes = probe, other, steps, before
                probe, other, adds = self._joined(
                    side, changes, signs, others.copies, part, matches
                )
                sides = [(side, rows.columns, probe), (1 - side, others.columns, other)]
                yield from self._output(sides[::-1] if side else sides, adds)

        if self._counted[1 - side] or self._ttls_ms[1 - side]:
            matched = np.flatnonzero(is_matched)
            self._maps[1 - side].put(
                list(map(keys.__getitem__, others.keys[matched].tolist())),
                list(map(others.rows.__getitem__, matched.tolist())),
                (others.copies + (others.matches << _COPIES_BITS))[matched].tolist(),
            )
        values = copies + (matches << _COPIES_BITS) * (copies > 0) * self._counted[side]
        if not is_lasting.all():
            lasts, values = is_lasting.tolist(), values[is_lasting]
            row_keys, packed = list(compress(row_keys, lasts)), list(compress(packed, lasts))
        self._maps[side].put(row_keys, packed, values.tolist())

    def _stored(self, side: int, keys: Sequence[Any]) -> _Stored:
        rows, entries, counts = self._maps[side].entries(keys)
        values, sizes = np.array(entries, np.int64), np.array(counts, np.int64)
        columns, owners = self._layouts[side].unpack(rows), np.arange(len(keys)).repeat(sizes)
        if (is_valid := self._layouts[side].valid_rows(rows, columns)) is not None:
            rows, columns = list(compress(rows, is_valid)), take(columns, np.flatnonzero(is_valid))
            values, owners = values[is_valid], owners[is_valid]
            sizes = np.bincount(owners, minlength=len(keys))
        return _Stored(
            rows,
            columns,
            values & _COPIES_MASK,
            values >> _COPIES_BITS,
            owners,
            sizes.cumsum() - sizes,
            sizes,
        )

    def _count_copies(
        self, side: int, keys: list[Any], rows: list[bytes], signs: Ints
    ) -> tuple[Ints, Flags, Flags]:
        """Count the copies of rows.

        A retracted row in `rows` is replaced with an equal stored row that has different bytes.

        Returns:
            For each change, the number of copies after it, whether it retracts an unknown row, and
            whether it must be stored. A row that exists only during the batch is not stored.
        """
        maps, layout = self._maps[side], self._layouts[side]
        stored = np.array(maps.get(keys, rows), np.int64) & _COPIES_MASK
        ids, firsts = group_ids([pa.array(rows, pa.binary())], len(rows))
        copies = stored + (signs if len(firsts) == len(rows) else Prefixes(ids).sums(signs))
        if copies.min() >= 0:
            is_lasting = (stored > 0) | (copies[last_rows(ids, len(firsts))] > 0)[ids]
            return copies, np.zeros(len(rows), np.bool_), is_lasting
        counts, totals = dict(zip(rows, stored.tolist(), strict=True)), []
        is_exact = layout.is_exact
        added: dict[Any, list[bytes]] = {}
        for index, sign in enumerate(signs.tolist()):
            if sign > 0 and not is_exact:
                added.setdefault(keys[index], []).append(rows[index])
            elif not (is_exact or counts[rows[index]]):
                entries, values, _ = maps.entries([keys[index]])
                for entry, value in zip(entries, values, strict=True):
                    counts.setdefault(entry, value & _COPIES_MASK)
                candidates = [row for row in (*entries, *added.get(keys[index], ())) if counts[row]]
                if (position := layout.find(rows[index], candidates)) >= 0:
                    rows[index] = candidates[position]
            total = counts[rows[index]] + sign
            counts[rows[index]] = total if total > 0 else 0
            totals.append(total)
        copies = np.array(totals, np.int64)
        return np.maximum(copies, 0), copies < 0, np.ones(len(rows), np.bool_)

    def _expired_matches(self, side: int, keys: Sequence[Any], others: _Stored) -> Ints:
        """Return how many of the counted matches of each row in `others` have expired."""
        stored, expired = self._stored(side, keys), others.matches.copy()
        starts, sizes = stored.starts[others.keys], stored.sizes[others.keys]
        for _, other, probe in self._matcher.pairs(
            1 - side, others.columns, stored.columns, starts, sizes
        ):
            np.subtract.at(expired, other, stored.copies[probe])
        return expired

    def _joined(
        self,
        side: int,
        pairs: tuple[Ints, Ints, Ints, Ints],
        signs: Ints,
        copies: Ints,
        part: slice,
        matches: Ints,
    ) -> tuple[Ints, Ints, Flags]:
        """Return the rows of both inputs in each output change, and whether it is an insertion.

        Args:
            pairs: For each matching pair, its rows in both inputs, the change to the number of
                matches of the other row, and that number before the change.
            copies: The number of copies of each row of the other input.
            part: The rows whose pairs these are.
            matches: The number of matches of each row.
        """
        probe, other, steps, before = pairs
        times = copies[other]
        if self._outer[1 - side]:
            # A row that is padded with NULLs has no joined row that could be retracted.
            times = times * ((steps != 0) | (before != 0))
        origins, other = probe.repeat(times), other.repeat(times)
        probe, adds = origins, signs[origins] > 0
        if self._outer[1 - side]:
            # The padded row is deleted before the first match, and inserted after the last one.
            flips = ((before == 0) != (before + steps == 0)).repeat(times)
            padded = ((flips + 1).cumsum() - 1 - adds)[flips]
            times = flips + 1
            origins, other, adds = probe.repeat(times), other.repeat(times), adds.repeat(times)
            probe = origins.copy()
            probe[padded], adds[padded] = -1, ~adds[padded]
        if self._outer[side]:
            unmatched = part.start + np.flatnonzero(matches[part] == 0)
            positions = origins.searchsorted(unmatched)
            probe, other = np.insert(probe, positions, unmatched), np.insert(other, positions, -1)
            adds = np.insert(adds, positions, signs[unmatched] > 0)
        return probe, other, adds

    def _output(
        self, sides: Sequence[tuple[int, list[pa.Array], Ints]], adds: Flags
    ) -> Iterator[RecordBatch]:
        if not len(adds):
            return
        kinds, widths = np.where(adds, np.int8(INSERT), np.int8(DELETE)), self._matcher.widths
        selections = [Selection(columns[: widths[side]], rows) for side, columns, rows in sides]
        for part, columns in side_by_side(selections):
            yield self.emitted(Changelog(columns, kinds[part]))


def _running(totals: Ints, indices: Ints, steps: Ints) -> Ints:
    """Add each value to the total at its index, and return that total before each addition."""
    before: Ints = totals[indices] + Prefixes(indices).sums(steps) - steps
    np.add.at(totals, indices, steps)
    return before
