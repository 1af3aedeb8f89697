"""The state of one input of a regular join, which is read in chunks of limited size.

**State.** Each key has a map from its distinct packed rows to their numbers of copies and matches,
like Flink's `OuterJoinRecordStateView` for an input without a unique key. One integer has both
numbers (`_state_values`). A packed row includes its key fields.

**Batches.** `changes` computes each row's number of copies after each change. The join then counts
the matches, and `apply` stores both. For a batch of the other input, the join reads these rows
with `runs` or `parts`, and writes their new numbers of matches with `update`.

**Retractions.** Equal SQL values can have different bytes, such as 0.0 and -0.0. If a retraction
finds no row with its bytes, it removes such a *variant*. Without a variant, it is *unknown* and
removes nothing. The search for variants scans the key. A large key then gets an *index* from the
hashes of its rows' canonical forms to the rows. The indexes retain deleted and expired rows, so
they are all dropped once more rows have been written, to any key, than they initially contained.

**Invariants** between batches:

- A stored row has at least one copy.
- The index of a key contains all stored rows of that key.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress
from typing import Any, Final, NamedTuple

import numpy as np
import pyarrow as pa

from flowyarn.table.functions.canonical_values import canonical
from flowyarn.table.runtime.stateful.arrays import (
    Flags,
    Ints,
    Prefixes,
    group_ids,
    last_rows,
    non_null,
    take,
)
from flowyarn.table.runtime.stateful.collections import Address, Entries, inline_max
from flowyarn.table.runtime.stateful.function import Input, MapChunk, Maps
from flowyarn.table.runtime.stateful.join_layout import JoinLayout
from flowyarn.table.runtime.stateful.layout import Changelog, to_values

_COPIES_BITS: Final = 32
_COPIES_MASK: Final = 2**_COPIES_BITS - 1


def _state_values(copies: Ints, matches: Ints) -> Ints:
    """Combine both numbers of each row. Writing the value 0 deletes a row.

    The number of matches can be negative, because SEMI and ANTI joins can store it relative to an
    offset per key (`key_filter.py`).

    >>> values = _state_values(copies=np.array([2, 1]), matches=np.array([3, -1]))
    >>> hex(values[0]), _copies(values).tolist(), _matches(values).tolist()
    ('0x300000002', [2, 1], [3, -1])
    """
    return copies + (matches << _COPIES_BITS)


def _copies(values: Ints) -> Ints:
    return values & _COPIES_MASK


def _matches(values: Ints) -> Ints:
    return values >> _COPIES_BITS


class Changes(NamedTuple):
    """A batch of one input.

    Attributes:
        keys: The distinct keys.
        groups: The position of each row's key.
        can_match: Whether each key is free of NULLs.
        row_keys: The key of each row.
        packed: The bytes of each row, or of the variant that it retracts.
        copies: The number of copies of each row after its change.
        is_unknown: Whether each change retracts a row that was never added or has expired.
        is_written: Whether `apply` writes each change. It can skip unknown retractions, and rows
            that exist neither before nor after the batch.
        matches: The number of matches of each row, which the join computes.
    """

    rows: Changelog
    keys: list[Any]
    groups: Ints
    can_match: Flags
    row_keys: list[Any]
    packed: list[bytes]
    copies: Ints
    is_unknown: Flags
    is_written: Flags
    matches: Ints


class Stored(NamedTuple):
    """Stored rows for some keys of a batch, grouped by key.

    If the three keys of a batch have 2, 0 and 1 rows, then `keys` is [0, 0, 2], `starts` is
    [0, 2, 2] and `sizes` is [2, 0, 1].

    Attributes:
        keys: The position of each row's key.
        starts: The first row of each key of the batch.
        sizes: The number of rows of each key of the batch.
        expires_ms: The time at which the first of the rows expires, or infinity. `look_up` does not
            know that time, and reports 0.
    """

    rows: list[bytes]
    columns: list[pa.Array]
    copies: Ints
    matches: Ints
    keys: Ints
    starts: Ints
    sizes: Ints
    expires_ms: float

    def select(self, is_selected: Flags) -> Stored:
        """Return a subset of the rows."""
        indices = np.flatnonzero(is_selected)
        sizes = np.bincount(self.keys[indices], minlength=len(self.sizes))
        return self._replace(
            rows=list(map(self.rows.__getitem__, indices.tolist())),
            columns=take(self.columns, indices),
            copies=self.copies[indices],
            matches=self.matches[indices],
            keys=self.keys[indices],
            starts=sizes.cumsum() - sizes,
            sizes=sizes,
        )


class JoinRows:
    """Maps the packed rows of each key to their numbers of copies and matches.

    Attributes:
        small_max: The number of rows of a key up to which the result of a scan is not cached.
    """

    def __init__(self, source: Input, maps: Maps, entries: Entries) -> None:
        self._key_fields = source.keys
        self._layout = JoinLayout(source)
        self.maps = maps
        self.small_max = inline_max(entries, is_scanned=True)
        self._entries = entries
        self._indexes: dict[Any, Address] = {}
        self._rows_until_drop = 0
        # Hashes differ between processes, so a restored index is useless. A regular join stores
        # nothing else in `entries`, and creates both inputs before either builds an index.
        for key, numbers in list(entries.owners.items()):
            for number in numbers:
                entries.drop((key, number))

    def changes(self, rows: Changelog) -> Changes:
        """Look up the rows of a batch, without storing them yet."""
        keys, groups = self._layout.keys(rows, self._key_fields)
        row_keys = list(map(keys.__getitem__, groups.tolist()))
        packed = self._layout.pack(rows.columns, rows.length)
        can_match = np.empty(len(keys), np.bool_)
        can_match[groups] = non_null([rows.columns[n] for n in self._key_fields], rows.length)
        counts = self._count_copies(row_keys, packed, rows.signs)  # puts variants into `packed`
        matches = np.zeros(rows.length, np.int64)
        return Changes(rows, keys, groups, can_match, row_keys, packed, *counts, matches)

    def apply(self, changes: Changes, matches: Ints | int) -> None:
        """Store the rows of a batch with their numbers of matches. A row's last change wins."""
        keys, packed = changes.row_keys, changes.packed
        values = _state_values(changes.copies, matches * (changes.copies > 0))
        if not changes.is_written.all():
            written, values = changes.is_written.tolist(), values[changes.is_written]
            keys, packed = list(compress(keys, written)), list(compress(packed, written))
        self.maps.put(keys, packed, values.tolist())
        if self._indexes:
            self._update_indexes(compress(zip(keys, packed, strict=True), values.tolist()))

    def update(self, keys: Sequence[Any], stored: Stored, is_changed: Flags | None = None) -> None:
        """Write the numbers of matches of stored rows, which restarts their TTL."""
        indices = np.arange(len(stored.rows)) if is_changed is None else np.flatnonzero(is_changed)
        self.maps.put(
            list(map(keys.__getitem__, stored.keys[indices].tolist())),
            list(map(stored.rows.__getitem__, indices.tolist())),
            _state_values(stored.copies, stored.matches)[indices].tolist(),
        )

    def check_invariants(self) -> None:
        """Assert the invariants of the module docstring. Only tests call this method."""
        for chunk in chain.from_iterable(map(self.maps.parts, self.maps.keys())):
            assert _copies(np.array(chunk.values, np.int64)).all(), "a stored row has no copies"
        for key in self._indexes:
            for chunk in self.maps.parts(key):
                indexed = {row for _, row in self._search(key, set(self._hashes(chunk.rows)))}
                assert indexed.issuperset(chunk.rows), "an index lacks a stored row"

    # ------------------------------------------------------------------------------------- reading

    def runs(self, keys: list[Any], is_read: Flags) -> Iterator[tuple[Stored, Ints, list[int]]]:
        """Read the rows of the selected keys in one or more chunks.

        Yields:
            Rows, the positions of the keys that they cover, and the positions of the keys that
            were skipped because they must be read in `parts`.
        """
        remaining = np.flatnonzero(is_read)
        selected = keys if len(remaining) == len(keys) else list(compress(keys, is_read.tolist()))
        for chunk, skipped in self.maps.runs(selected):
            positions, remaining = remaining[: len(chunk.sizes)], remaining[len(chunk.sizes) :]
            covered = np.delete(positions, skipped) if skipped else positions
            yield self._stored(chunk, positions, len(keys)), covered, positions[skipped].tolist()

    def parts(self, keys: list[Any], position: int) -> Iterator[Stored]:
        """Read the rows of one key."""
        for chunk in self.maps.parts(keys[position]):
            yield self._stored(chunk, np.array([position]), len(keys))

    def scan(self, keys: list[Any], is_read: Flags) -> Iterator[Stored]:
        """Read the rows of the selected keys, whatever their size."""
        for stored, _, large in self.runs(keys, is_read):
            yield stored
            for position in large:
                yield from self.parts(keys, position)

    def look_up(self, keys: list[Any], position: int, rows: list[bytes]) -> Stored:
        """Read some rows of one key, unless they have expired."""
        values = self.maps.get([keys[position]] * len(rows), rows)
        rows, values = list(compress(rows, values)), list(filter(None, values))
        return self._stored(MapChunk(rows, values, [len(rows)], 0), np.array([position]), len(keys))

    def _stored(self, chunk: MapChunk, positions: Ints, key_count: int) -> Stored:
        values, sizes = np.array(chunk.values, np.int64), np.zeros(key_count, np.int64)
        sizes[positions] = chunk.sizes
        stored = Stored(
            rows=chunk.rows,
            columns=self._layout.unpack(chunk.rows),
            copies=_copies(values),
            matches=_matches(values),
            keys=np.arange(key_count).repeat(sizes),
            starts=sizes.cumsum() - sizes,
            sizes=sizes,
            expires_ms=chunk.expires_ms,
        )
        # A row for which an upstream filter has raised is stored with a deferred error. The row is
        # invalid if the job was since restored without that filter, which the row has never passed.
        is_valid = self._layout.valid_rows(stored.rows, stored.columns)
        return stored if is_valid is None else stored.select(is_valid)

    # --------------------------------------------------------------------------------- retractions

    def _count_copies(
        self, keys: list[Any], rows: list[bytes], signs: Ints
    ) -> tuple[Ints, Flags, Flags]:
        """Return `copies`, `is_unknown` and `is_written` of `Changes`.

        The copies are running sums of the signs. With one stored copy of a, the changes +a, +b, -a
        and -b result in 2, 1, 1 and 0 copies, and b is not written. A negative sum shows that a
        retraction has found no row with its bytes. Its variant then replaces it in `rows`.
        """
        stored = _copies(np.array(self.maps.get(keys, rows), np.int64))
        ids, firsts = group_ids([pa.array(rows, pa.binary())], len(rows))
        copies = stored + (signs if len(firsts) == len(rows) else Prefixes(ids).sums(signs))
        if copies.min() >= 0:
            is_written = (stored > 0) | (copies[last_rows(ids, len(firsts))] > 0)[ids]
            return copies, np.zeros(len(rows), np.bool_), is_written
        return self._count_row_by_row(keys, rows, signs, stored, np.flatnonzero(copies < 0))

    def _count_row_by_row(
        self, keys: list[Any], rows: list[bytes], signs: Ints, stored: Ints, missing: Ints
    ) -> tuple[Ints, Flags, Flags]:
        """Like `_count_copies`, and replace retracted `rows` with the variants that they remove.

        All changes except the unknown retractions are written.
        """
        counts, totals = dict(zip(rows, stored.tolist(), strict=True)), []
        variants = self._variants(keys, rows, missing.tolist(), counts)
        for index, sign in enumerate(signs.tolist()):
            if variants and sign < 0 and not counts[rows[index]]:
                candidates = [row for row in variants[index] if counts.get(row)]
                if (position := self._layout.find(rows[index], candidates)) >= 0:
                    rows[index] = candidates[position]
            total = counts[rows[index]] + sign
            counts[rows[index]] = total if total > 0 else 0
            totals.append(total)
        copies = np.array(totals, np.int64)
        return np.maximum(copies, 0), copies < 0, copies >= 0

    def _variants(
        self, keys: list[Any], rows: list[bytes], missing: list[int], counts: dict[bytes, int]
    ) -> list[dict[bytes, None]]:
        """Return the rows that may equal each row, or an empty list if only its own bytes can.

        Args:
            missing: The retractions that have found no row with the same bytes.
            counts: Receives the numbers of copies of the stored rows that are returned.
        """
        if not (missing := [index for index in missing if self._layout.has_variants(rows[index])]):
            return []
        hashes = self._hashes(rows)
        variants: dict[int, dict[bytes, None]] = {row_hash: {} for row_hash in hashes}
        searches: dict[Any, set[int]] = {}
        for index in missing:
            searches.setdefault(keys[index], set()).add(hashes[index])
        for key, searched in searches.items():
            for row_hash, row in self._search(key, searched):
                if value := self.maps.get([key], [row])[0]:
                    counts[row], variants[row_hash][row] = value & _COPIES_MASK, None
        for row_hash, row in zip(hashes, rows, strict=True):
            variants[row_hash][row] = None
        return list(map(variants.__getitem__, hashes))

    def _search(self, key: Any, hashes: set[int]) -> list[tuple[int, bytes]]:
        """Return the rows of a key that have one of the hashes, and possibly deleted rows."""
        if key in self._indexes:
            buckets = zip(hashes, self._entries.get(self._indexes[key], list(hashes)), strict=True)
            return [(row_hash, row) for row_hash, rows in buckets for row in rows or ()]
        matches, size = [], 0
        for chunk in self.maps.parts(key):
            pairs = zip(self._hashes(chunk.rows), chunk.rows, strict=True)
            matches += [pair for pair in pairs if pair[0] in hashes]
            size += len(chunk.rows)
        if size > self.small_max:
            self._indexes[key] = self._entries.create(key)
            self._rows_until_drop += size
            for chunk in self.maps.parts(key):
                self._index(key, chunk.rows)
        return matches

    def _update_indexes(self, additions: Iterable[tuple[Any, bytes]]) -> None:
        rows_by_key: dict[Any, list[bytes]] = {}
        for key, row in additions:
            self._rows_until_drop -= 1
            if key in self._indexes:
                rows_by_key.setdefault(key, []).append(row)
        for key, rows in rows_by_key.items():
            self._index(key, rows)
        if self._rows_until_drop < 0:
            for address in self._indexes.values():
                self._entries.drop(address)
            self._indexes, self._rows_until_drop = {}, 0

    def _index(self, key: Any, rows: list[bytes]) -> None:
        address, hashes = self._indexes[key], self._hashes(rows)
        buckets = dict(zip(hashes, self._entries.get(address, hashes), strict=True))
        for row_hash, row in zip(hashes, rows, strict=True):
            if row not in (bucket := buckets[row_hash] or ()):
                buckets[row_hash] = (*bucket, row)
        self._entries.put(address, buckets)

    def _hashes(self, rows: list[bytes]) -> list[int]:
        fields = map(to_values, self._layout.unpack(rows), self._layout.types)
        return list(map(hash, zip(*[map(_hash, values) for values in fields], strict=True)))


def _hash(value: Any) -> int:
    """Return a hash that is the same for equal SQL values, ignoring unhashable RAW values."""
    try:
        return hash(canonical(value))
    except TypeError:
        return 0
