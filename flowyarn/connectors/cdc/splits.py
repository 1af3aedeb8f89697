"""What readers of a database get to read, keep in checkpoints, and say to the enumerator."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from flowyarn.connectors.cdc.database import Key, SnapshotMarker, Table
from flowyarn.connectors.cdc.snapshot_reconciliation import (
    BackfillState,
    FinishedSnapshotSplitInfo,
    ReplayedRange,
)
from flowyarn.io.source_reader import PositionedSplit


class ChunkProgress(NamedTuple):
    """How far a chunk was copied: the position of its split."""

    last: Key | None
    mark: SnapshotMarker


@dataclass(frozen=True)
class ChunkSplit(PositionedSplit):
    """Rows with low < key <= high that are to be copied."""

    table: Table = None  # type: ignore[assignment]  # fields before it have defaults
    low: Key | None = None
    high: Key | None = None
    retold: ReplayedRange | None = None

    def parts(self) -> tuple[FinishedSnapshotSplitInfo | None, ChunkSplit | None]:
        """What was copied of it, and what is left.

        The rest is a chunk of its own: it will be read in another snapshot.
        """
        if self.position is None:
            return None, self
        last, mark = self.position
        assert last is not None, "the end of a chunk is a position only when all is told"
        piece = FinishedSnapshotSplitInfo(self.table, self.low, last, mark, self.retold)
        if last == self.high:  # a rest without keys would hide the next chunk
            return piece, None
        # Rows of the chunk may have been emitted from this snapshot.
        retold = self.retold or ReplayedRange(mark)
        rest = chunk(self.table, last, self.high, retold)
        return piece, rest


def chunk(
    table: Table, low: Key | None, high: Key | None, retold: ReplayedRange | None
) -> ChunkSplit:
    """A chunk of which nothing was read."""
    name = f"{table.path}>{'' if low is None else low}"
    return ChunkSplit(name, table=table, low=low, high=high, retold=retold)


@dataclass(frozen=True)
class PieceSplit:
    """A piece that the enumerator may not know of yet."""

    split_id: str
    piece: FinishedSnapshotSplitInfo


class LogPosition(NamedTuple):
    """Where the log is read on: the position of its split.

    Attributes:
        position: the database's.
        catching: what is to be left out until the log is behind the copy; None: nothing.
    """

    position: Any
    catching: BackfillState | None


@dataclass(frozen=True)
class LogSplit(PositionedSplit):
    """The log, from a `LogPosition` on.

    Attributes:
        ends: it ends when it is behind the copy.
    """

    tables: Sequence[Table] = ()
    ends: bool = False


class Report(NamedTuple):
    """What a reader tells the enumerator: when it starts, and after each chunk.

    Attributes:
        interval_ms: how often the job takes checkpoints; infinite: never.
        pieces: what it has copied and the enumerator may not know of.
        is_through: it has read the log to its end; only one that ends has one.
    """

    interval_ms: float
    pieces: tuple[FinishedSnapshotSplitInfo, ...]
    is_through: bool = False


class Acknowledged(NamedTuple):
    """The enumerator has these pieces (`FinishedSnapshotSplitInfo.place`) now: the reader need not
    keep them.
    """

    places: tuple[tuple[str, Key | None], ...]
