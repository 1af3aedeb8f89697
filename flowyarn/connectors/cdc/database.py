"""What a database must do so that its tables can be copied and their changes followed.

A table is cut into *chunks*, ranges of its key, which are copied in parallel. Each chunk is read in
one snapshot, whose *mark* tells later which transactions it has seen. When all is copied, one
reader follows the database's log from a position that was noted before the first chunk, and leaves
out what marks say has been copied already. (`joining.py` does that; why marks, and not positions
around each query: a transaction is in the log before it can be seen.)

`Database` is configuration: immutable, pickled, shipped. Its methods open connections of their own.
They may block, and are called on threads where that does not matter. What it keeps for the core is
opaque there:

* a *position* of the log: from there on nothing is lost and nothing comes twice. One may lie within
  a transaction; then it says how many of its changes are behind;
* a *mark*, and a *commit* of the log: only `has_seen` and `is_behind` compare them.

Both are plain data that is kept in checkpoints, for months. So they also hold what proves that the
server is still the same (its id, say).

**Values.** The copy and the log must give equal values for the same column, whatever way the server
sends
them: `int`, `float`, `Decimal`, `bool`, `str`, `bytes`, `datetime.date`, `datetime.time`,
    `datetime.datetime`
(without a time zone for a wall clock, in UTC for an instant), `list` for an array, None for NULL.
The faces make the declared types of these.

**Errors.** What may pass (a connection that broke) is an `InputError`, after which the job
restarts. What cannot (changes that are no longer in the log) is an `InputLostError`. A mistake in
options or in the server's settings is a `ConfigurationError` with a hint that says what to set.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from bisect import bisect_left
from collections.abc import Collection, Generator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, ClassVar, NamedTuple, TypeAlias

#: The values of a row, in the order of `Table.columns`.
Values: TypeAlias = tuple[Any, ...]
#: The values of a row's key, in the order of `Table.key`. Always a tuple.
Key: TypeAlias = tuple[Any, ...]


@dataclass(frozen=True)
class Table:
    """A table of the database, as it is read.

    Attributes:
        schema: where it is: PostgreSQL's schema, MySQL's database.
        name: its name there.
        columns: the columns that are read. Those that were asked for come first, in that order;
            columns of the key that were not asked for are behind them.
        key: the positions in `columns` of what tells rows apart and orders the copy.
    """

    schema: str
    name: str
    columns: tuple[str, ...]
    key: tuple[int, ...]

    @property
    def path(self) -> str:
        """Names the table within its database."""
        return f"{self.schema}.{self.name}"

    def key_of(self, values: Values) -> Key:
        """The key of a row."""
        return tuple([values[position] for position in self.key])


class Commit(NamedTuple):
    """A transaction in the log.

    Attributes:
        order: tells the database which one it is; see `Database.has_seen`.
        time_ms: when it was committed, in ms since 1970.
        source: what Debezium's records say of it beside names and time, as `lsn` or `file` and
            `pos`.
    """

    order: Any
    time_ms: int
    source: Mapping[str, Any] = {}


class Change(NamedTuple):
    """What a transaction did to one row.

    Attributes:
        table: as it was then. One whose columns were not declared may have got others.
        before: the row before; None if it was inserted.
        after: the row afterwards; None if it was deleted.
        commit: the transaction; the same object for all changes of one.
    """

    table: Table
    before: Values | None
    after: Values | None
    commit: Commit


@dataclass(frozen=True)
class SnapshotMarker:
    """What the snapshot of a chunk has seen.

    Attributes:
        seen: the database's own; see `Database.has_seen`.
        corrections: changes that `has_seen` counts as seen, but the snapshot had not seen: from
            what the snapshot has of a row to what the transactions left. They are told before the
            log begins. Only for databases that cannot tell exactly what a snapshot has seen.
    """

    seen: Any
    corrections: tuple[tuple[Values | None, Values | None], ...] = ()


class CopiedRows(NamedTuple):
    """Some rows of a chunk.

    Attributes:
        rows: at most `fetch_rows`, ordered by key; none only if the chunk is empty.
        mark: what its snapshot has seen: the same for all rows of one `read_chunk`.
    """

    rows: Sequence[Values]
    mark: SnapshotMarker


class LogBlock(NamedTuple):
    """What was read from the log at one go.

    Attributes:
        changes: in the log's order, of one or many transactions; about `BLOCK_CHANGES` at most, so
            that a large transaction comes in several blocks. May be empty: then only the position
            is news.
        position: where the log is read on after them.
    """

    changes: Sequence[Change]
    position: Any


class StartupMode(Enum):
    """Where reading begins, by the names of Flink CDC's option `scan.startup.mode`."""

    #: Copies the tables, then follows the log.
    INITIAL = "initial"
    #: Copies the tables, and ends.
    SNAPSHOT = "snapshot"
    #: Follows the log from now on.
    LATEST_OFFSET = "latest-offset"
    #: Follows the log from its first entry that is still there.
    EARLIEST_OFFSET = "earliest-offset"
    #: Follows the log from where the last job has confirmed it (PostgreSQL's slot).
    COMMITTED_OFFSET = "committed-offset"
    #: Follows the log from a given place (`Startup.options`).
    SPECIFIC_OFFSET = "specific-offset"
    #: Follows the log from the first change at or after a time (`Startup.options`).
    TIMESTAMP = "timestamp"

    @property
    def copies(self) -> bool:
        """Whether the tables are copied first."""
        return self in (StartupMode.INITIAL, StartupMode.SNAPSHOT)


@dataclass(frozen=True)
class Startup:
    """Where reading begins.

    Attributes:
        mode: in which way.
        options: what the mode needs beside, as the database's connector defines it.
    """

    mode: StartupMode = StartupMode.INITIAL
    options: Mapping[str, Any] = field(default_factory=dict)


class Start(NamedTuple):
    """What `Database.prepare` found.

    Attributes:
        tables: those to be read, by their full names in order.
        position: where the log is followed from. Every transaction before it can be seen by any
            snapshot from now on.
        owner: The proof of ownership that `Database.release` needs, also in a restored job.
    """

    tables: tuple[Table, ...]
    position: Any
    owner: str = ""


#: The number of changes in a `LogBlock`, about.
BLOCK_CHANGES = 1000


class Log(ABC):
    """An open log. Used by one thread, which may block."""

    @abstractmethod
    def fetch(self) -> LogBlock | None:
        """What comes next; None if nothing came within some 100 ms.

        Small transactions that are there already come in one block: a block each would be slow.
        When nothing comes for these tables while others write to the log, a block without changes
        tells the
        new position now and then: else the server would have to keep all that log.
        """

    @abstractmethod
    def ranks(self, table: Table, bounds: Sequence[Key], keys: Sequence[Key]) -> list[int]:
        """For each key how many of the bounds are less than it, in the order of the table's key.

        Bounds are ascending and all different. The order is that of `read_chunk`, which for texts
        is the column's collation: only the server knows it. (`ranks_here` will do for numbers and
        times.)
        """

    def keep_alive(self, confirmed: Any) -> None:  # noqa: B027
        """Called every second or so, also while nobody takes what was fetched.

        Args:
            confirmed: no position before this one will be asked for again, so the server may forget
                what is before it; None: nothing is known yet.
        """

    @abstractmethod
    def close(self) -> None:
        """Give the connection back; also after an error."""


class Database(ABC):
    """A database whose tables can be copied and followed. Immutable and picklable.

    Attributes:
        startup_modes: where reading may begin; the first is the default.
        ends_with_job: `release` is called also when a job is cancelled that could be gone on with.
    """

    startup_modes: ClassVar[Collection[StartupMode]] = tuple(StartupMode)
    ends_with_job: bool = False

    @abstractmethod
    def prepare(self, startup: Startup) -> Start:
        """See that all is as it must be, and find the tables and where the log begins.

        Called once, before anything is read, and again if the job fails before its first
        checkpoint. May
        take long: the caller tells the user after a while.

        Raises:
            ConfigurationError: the server's settings, rights or tables do not allow it.
        """

    @abstractmethod
    def cut(self, table: Table, low: Key | None) -> tuple[Sequence[Key], bool]:
        """Where to cut a table into chunks, from a bound on (None: its beginning).

        Takes about a second at most; more is asked for with the last bound as `low`.

        Returns:
            The next bounds, ascending and greater than `low`, and whether these are all.
        """

    @abstractmethod
    def read_chunk(
        self, table: Table, low: Key | None, high: Key | None
    ) -> Generator[CopiedRows, None, None]:
        """The rows with low < key <= high in one snapshot, ordered by key; None: no bound.

        Gives at least one `CopiedRows`, for its mark. It may be closed in the middle. The rest of a
        chunk is then asked for by the last key that was given.
        """

    @abstractmethod
    def open_log(self, tables: Sequence[Table], position: Any) -> Log:
        """The log of these tables from a position on.

        Raises:
            InputLostError: the server no longer has what followed the position, or is another one.
        """

    def for_source(self, source_id: str) -> Database:
        """Return the database as one source of one job uses it."""
        return self

    def release(self, start: Start | None) -> None:  # noqa: B027
        """Remove what the job has created on the server. May take several seconds.

        Args:
            start: The result of `prepare`, or None if the caller does not have it.
        """

    @abstractmethod
    def has_seen(self, mark: SnapshotMarker, commit: Commit) -> bool:
        """Whether what a transaction did is in a chunk with this mark. Called for each change."""

    @abstractmethod
    def is_behind(self, mark: SnapshotMarker, position: Any) -> bool:
        """Whether no transaction from a position on has been seen with this mark."""


def ranks_here(bounds: Sequence[Key], keys: Sequence[Key]) -> list[int]:
    """`Log.ranks` for keys that Python orders as every database does: numbers, dates and times."""
    return [bisect_left(bounds, key) for key in keys]
