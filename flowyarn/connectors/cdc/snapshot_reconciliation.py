"""How the copy of a table and the log of its changes become one stream.

Copying leaves *pieces*: ranges of keys, each with the mark of the snapshot that its rows come from.
The log begins before the first of them. So of each change the part that a piece has already must be
left out: the old and the new row are judged apart, for an update of the key may leave one piece and
enter another.

One thing more is told here. If a job fails while it copies, rows that it told since the last
checkpoint are read again, later; those that were deleted in between are not there any more, and a
table that was written to at least once would keep them for ever. The log knows them. So where rows
may have been told by a try that failed, what the log says of them is told and taken back
(`PossiblyEmitted.changes`): aggregates do not notice, and such tables get rid of the row.

Pure: no connection, no clock. Once the log is behind every mark nothing of this is left, nor in the
state.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from flowyarn.connectors.cdc.database import Change, Commit, Key, SnapshotMarker, Table, Values

#: Gives for each key of a table how many of the bounds are less than it: `Log.ranks`.
Ranks = Callable[[Table, Sequence[Key], Sequence[Key]], list[int]]
#: Whether a snapshot has seen a transaction: `Database.has_seen`.
HasSeen = Callable[[SnapshotMarker, Commit], bool]


#: Stands for the transaction of rows that were copied.
COPIED: Final = Commit(None, 0)


@dataclass(frozen=True)
class ReplayedRange:
    """Rows of a range may have been told by a try that failed.

    Attributes:
        since: a mark that is not younger than the first snapshot they may have come from; None: it
            may have been any since the log's first position.
    """

    since: SnapshotMarker | None


@dataclass(frozen=True)
class FinishedSnapshotSplitInfo:
    """The rows with low < key <= high were told, as they stood at a mark.

    Attributes:
        retold: they may have been told before that, too.
    """

    table: Table
    low: Key | None
    high: Key | None
    mark: SnapshotMarker
    retold: ReplayedRange | None = None

    @property
    def place(self) -> tuple[str, Key | None]:
        """Names the piece: no two begin at the same key."""
        return self.table.path, self.low


@dataclass(frozen=True)
class PossiblyEmitted:
    """What a failed try may have told of a key.

    Attributes:
        olds: the rows that it has had since then.
        now: what the piece has of it; None: nothing.
    """

    table: Table
    commit: Commit
    olds: tuple[Values, ...]
    now: Values | None

    def changes(self) -> Iterator[Change]:
        """Changes that come to nothing, but after which nobody keeps one of the old rows."""
        if self.now is None:
            for old in self.olds:
                yield Change(self.table, None, old, self.commit)
                yield Change(self.table, old, None, self.commit)
        elif self.olds:
            chain = [self.now, *self.olds, self.now]
            for before, after in zip(chain, chain[1:], strict=False):
                yield Change(self.table, before, after, self.commit)


@dataclass(frozen=True)
class BackfillState:
    """What must be known of the copy while the log is read that is older than its last mark.

    Attributes:
        pieces: by `Table.path`, in the order of keys, from the first key to the last without a gap.
        told: by table and key, see `PossiblyEmitted`.
        corrected: the marks' corrections have been told.
    """

    pieces: Mapping[str, tuple[FinishedSnapshotSplitInfo, ...]]
    told: Mapping[tuple[str, Key], PossiblyEmitted]
    corrected: bool = False

    @classmethod
    def up_with(cls, pieces: Iterable[FinishedSnapshotSplitInfo]) -> BackfillState:
        """Before anything of the log is read. The pieces, in any order, cover their tables."""
        after: dict[str, dict[Key | None, FinishedSnapshotSplitInfo]] = {}
        for piece in pieces:
            after.setdefault(piece.table.path, {})[piece.low] = piece
        return cls({path: tuple(in_order(ones)) for path, ones in after.items()}, {})

    def marks(self) -> list[SnapshotMarker]:
        """Those of all pieces."""
        return [piece.mark for pieces in self.pieces.values() for piece in pieces]

    def corrections(self, ranks: Ranks) -> tuple[list[Change], BackfillState]:
        """What databases without exact marks have to say of the copy before the log begins."""
        found = []
        for pieces in self.pieces.values():
            table = pieces[0].table
            owners = [(piece, each) for piece in pieces for each in piece.mark.corrections]
            keys = [table.key_of(before or after or ()) for _, (before, after) in owners]
            places = ranks(table, _bounds(pieces), keys) if keys else []
            # A chunk that was read in two pieces gets the same corrections in both.
            found += [
                Change(table, *correction, COPIED)
                for (piece, correction), place in zip(owners, places, strict=True)
                if pieces[place] is piece
            ]
        return found, replace(self, corrected=True)

    def caught_up(self) -> list[Change]:
        """What is left to be told when the log is behind every mark."""
        return [change for before in self.told.values() for change in before.changes()]

    def join(
        self, changes: Sequence[Change], ranks: Ranks, has_seen: HasSeen
    ) -> tuple[list[Change], BackfillState]:
        """The changes without what the pieces have of them, and what is to be known then."""
        find = self._finder(changes, ranks)
        told: dict[tuple[str, Key], PossiblyEmitted] | None = None
        found: list[Change] = []
        for change in changes:
            table, before, after, commit = change
            sides: list[Values | None] = [None, None]
            for index, values in enumerate((before, after)):
                if values is None:
                    continue
                key = table.key_of(values)
                piece = find(table.path, key)
                place = table.path, key
                if piece is None or not has_seen(piece.mark, commit):
                    sides[index] = values
                    if place in (self.told if told is None else told):
                        told = dict(self.told) if told is None else told
                        found += told.pop(place).changes()
                elif piece.retold is not None and not _is_older(commit, piece.retold, has_seen):
                    told = dict(self.told) if told is None else told
                    if values is before:
                        known = told.get(place)
                        olds = (values,) if known is None else (*known.olds, values)
                        told[place] = PossiblyEmitted(table, commit, olds, None)
                    elif place in told:
                        told[place] = replace(told[place], now=values)
            if sides[0] is not None or sides[1] is not None:
                found.append(Change(table, sides[0], sides[1], commit))
        return found, self if told is None else replace(self, told=told)

    def _finder(
        self, changes: Sequence[Change], ranks: Ranks
    ) -> Callable[[str, Key], FinishedSnapshotSplitInfo | None]:
        """Finds the piece of a key of the changes. The database is asked once a table."""
        keys: dict[str, dict[Key, int]] = {}
        tables: dict[str, Table] = {}
        for table, before, after, _ in changes:
            tables[table.path] = table
            of_table = keys.setdefault(table.path, {})
            for values in (before, after):
                if values is not None:
                    of_table[table.key_of(values)] = 0
        for path, of_table in keys.items():
            bounds = _bounds(self.pieces.get(path, ()))
            if bounds:
                ones = list(of_table)
                of_table.update(zip(ones, ranks(tables[path], bounds, ones), strict=True))

        def find(path: str, key: Key) -> FinishedSnapshotSplitInfo | None:
            pieces = self.pieces.get(path)
            return None if pieces is None else pieces[keys[path][key]]

        return find


def in_order(
    after: Mapping[Key | None, FinishedSnapshotSplitInfo],
) -> Iterator[FinishedSnapshotSplitInfo]:
    """Pieces of a table, by the key that they begin after, from the first on up to a gap."""
    low: Key | None = None
    while low in after:
        piece = after[low]
        yield piece
        if piece.high is None:
            return
        assert piece.high != low, "a piece without keys hides the next one"
        low = piece.high


def _bounds(pieces: Sequence[FinishedSnapshotSplitInfo]) -> list[Any]:
    return [piece.high for piece in pieces if piece.high is not None]


def _is_older(commit: Commit, retold: ReplayedRange, has_seen: HasSeen) -> bool:
    """Whether no try that failed can have told the row that a transaction replaced."""
    return retold.since is not None and has_seen(retold.since, commit)
