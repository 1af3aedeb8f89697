"""A database's tables as a source: copied in parallel, then followed by one reader.

The enumerator decides who reads what, and when the log may begin. Two things are waited for, so
that nothing depends on which subtask is faster, or on when one dies:

* a chunk is given out when a complete checkpoint says that it may be (`_State.allowed`). So after a
  failure it is known which chunks may have been read by the try that failed, and where the log
  began before that;
* the log is given out when the copy is whole *and* a checkpoint begun after that is complete. Then
  all copied rows are behind every exchange, and changes cannot overtake them.

Without checkpoints one reader does it all, one after the other.
"""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from flowyarn.connectors.cdc.database import Database, Key, Start, Startup, StartupMode, Table
from flowyarn.connectors.cdc.reader import CdcReader
from flowyarn.connectors.cdc.records import RecordMaker
from flowyarn.connectors.cdc.snapshot_reconciliation import (
    BackfillState,
    FinishedSnapshotSplitInfo,
    ReplayedRange,
    in_order,
)
from flowyarn.connectors.cdc.splits import (
    Acknowledged,
    ChunkSplit,
    LogPosition,
    LogSplit,
    Report,
    chunk,
)
from flowyarn.errors import ConfigurationError, ReadOnlyError
from flowyarn.io.base import (
    Boundedness,
    Source,
    SourceReaderContext,
    SplitEnumerator,
    SplitEnumeratorContext,
)

if TYPE_CHECKING:
    from flowyarn.common.typeinfo import TypeInformation

logger = logging.getLogger(__name__)

#: With longer intervals, reading does not wait for the first checkpoint. Then all chunks count as
#: read by a failed attempt, and a chunk before the first checkpoint leaves no trace.
WAIT_MAX_MS: Final = 60_000
#: The number of chunks that may be read until the first checkpoint after the start. Later it is a
#: multiple of the chunks between the last two checkpoints, so that it never slows reading down.
CHUNKS_FIRST: Final = 64
CHUNKS_FACTOR: Final = 4
#: After this long the user is told that the database is still being prepared, ms.
SLOW_START_MS: Final = 10_000


#: The default of `scan.lsn-commit.checkpoints-num-delay`, as in Flink CDC.
CONFIRMATION_DELAY: Final = 3


class CdcSource(Source):
    """Rows of a database's tables, and what becomes of them.

    Args:
        database: whose tables; where; how.
        startup: where reading begins.
        records: what makes records of rows and changes.
        confirmation_delay: how many complete checkpoints may be gone back behind the last one.
    """

    def __init__(
        self,
        database: Database,
        startup: Startup,
        records: RecordMaker,
        confirmation_delay: int = CONFIRMATION_DELAY,
    ) -> None:
        if startup.mode not in database.startup_modes:
            modes = ", ".join([mode.value for mode in database.startup_modes])
            raise ConfigurationError(
                f"this database cannot be read from {startup.mode.value}", detail=f"it has {modes}"
            )
        self.database = database
        self.startup = startup
        self.records = records
        self.confirmation_delay = confirmation_delay
        self.boundedness = (
            Boundedness.BOUNDED
            if startup.mode is StartupMode.SNAPSHOT
            else Boundedness.CONTINUOUS_UNBOUNDED
        )

    def create_enumerator(
        self, context: SplitEnumeratorContext, restored: Any = None
    ) -> CdcEnumerator:
        database = self.database.for_source(context.source_id)
        return CdcEnumerator(context, database, self.startup, restored)

    def create_reader(self, context: SourceReaderContext) -> CdcReader:
        database = self.database.for_source(context.source_id)
        return CdcReader(context, database, self.startup, self.records, self.confirmation_delay)

    def bounded_replay(self, ends: dict[str, Any]) -> Source:
        """Reject rehearsals: even a snapshot needs a replication slot or a replica connection."""
        raise ReadOnlyError(
            "a CDC source cannot be used in read-only mode",
            detail="it would register with the database as a replica",
            hint="rehearse the job on a table with the jdbc connector",
        )

    def get_produced_type(self) -> TypeInformation | None:
        return self.records.type_info


@dataclass
class _State:
    """What the enumerator keeps in checkpoints.

    Attributes:
        start: what is read, and from where; None: not known yet.
        uncut: tables that are still to be cut into chunks, and the last cut.
        todo: chunks that nobody has, in the order in which they are given out.
        given: how many were given out.
        allowed: how many may be before the next checkpoint is complete; None: all.
        pieces: what was copied, by `FinishedSnapshotSplitInfo.place`.
        retold: what holds of all chunks that are still to be cut.
        log_given: a reader has the log. All else has been done then.
    """

    start: Start | None = None
    uncut: list[tuple[Table, Key | None]] = field(default_factory=list)
    todo: deque[ChunkSplit] = field(default_factory=deque)
    given: int = 0
    allowed: int | None = 0
    pieces: dict[tuple[str, Key | None], FinishedSnapshotSplitInfo] = field(default_factory=dict)
    retold: ReplayedRange | None = None
    log_given: bool = False

    def after_failure(self) -> _State:
        """The state of the next try: what the last one may have read is marked."""
        since = next(reversed(self.pieces.values())).mark if self.pieces else None
        retold = ReplayedRange(since)
        read = len(self.todo) if self.allowed is None else self.allowed - self.given
        todo = [
            replace(split, retold=split.retold or retold) if number < read else split
            for number, split in enumerate(self.todo)
        ]
        of_uncut = (self.retold or retold) if self.allowed is None else self.retold
        return replace(self, todo=deque(todo), retold=of_uncut)


class CdcEnumerator(SplitEnumerator[Any]):
    """Cuts tables into chunks, collects what was copied, and begins the log."""

    def __init__(
        self,
        context: SplitEnumeratorContext,
        database: Database,
        startup: Startup,
        restored: _State | None,
    ) -> None:
        self.context = context
        self._database = database
        self._startup = startup
        self._state = _State() if restored is None else restored.after_failure()
        #: Readers that have asked for a split and are waiting, in order.
        self._waiting: dict[int, None] = {}
        #: The interval of the job's checkpoints, ms; infinite if there are none. Readers report it
        #: before they ask for splits.
        self._interval_ms: float = 0
        #: Checkpoint id -> what may be confirmed or read when it is complete.
        self._allowances: dict[int, int | None] = {}
        self._given_before = self._state.given
        #: The first checkpoint that began after the copy was complete, or after the restore of a
        #: complete one.
        self._whole_since: int | None = None
        #: Whether somebody may restore the job from a checkpoint.
        self._has_checkpoint = restored is not None
        #: Whether a log with an end was read to it.
        self._is_through = False
        self._rows_are_through = False

    # ----------------------------------------------------------------------------- the start

    def start(self) -> None:
        """Prepare the database, or go on."""
        if self._state.start is not None:
            self._cut()
            return
        self.context.call_async(partial(self._database.prepare, self._startup), self._prepared)
        self.context.call_async(lambda: None, self._still_preparing, delay_ms=SLOW_START_MS)

    def _still_preparing(self, _: Any, __: BaseException | None) -> None:
        if self._state.start is None:
            logger.warning(
                "the database is still being prepared: that waits for the end of all transactions "
                "that were open when the job began"
            )

    def _prepared(self, start: Start, error: BaseException | None) -> None:
        if error is not None:
            raise error
        state = self._state
        state.start = start
        if self._startup.mode.copies:
            state.uncut = [(table, None) for table in start.tables]
        logger.info("tables are read tables=%s", [table.path for table in start.tables])
        self._cut()
        self._serve()

    def _cut(self) -> None:
        """Go on cutting tables into chunks."""
        if self._state.uncut:
            table, low = self._state.uncut[0]
            self.context.call_async(partial(self._database.cut, table, low), self._were_cut)

    def _were_cut(
        self, cuts: tuple[Sequence[Key], bool] | None, error: BaseException | None
    ) -> None:
        if error is not None:
            raise error
        assert cuts is not None
        state, (bounds, finished) = self._state, cuts
        table, low = state.uncut[0]
        for high in bounds:
            state.todo.append(chunk(table, low, high, state.retold))
            low = high
        if finished:
            state.todo.append(chunk(table, low, None, state.retold))
            del state.uncut[0]
        else:
            state.uncut[0] = table, low
        self._cut()
        self._serve()

    # --------------------------------------------------------------------- readers, and splits

    def handle_split_request(self, subtask_index: int) -> None:
        self._waiting[subtask_index] = None
        self._serve()

    def handle_source_event(self, subtask_index: int, event: Report) -> None:
        """A reader tells what it has copied."""
        self._interval_ms = event.interval_ms
        self._is_through = self._is_through or event.is_through
        if event.pieces:
            if not self._state.log_given:
                self._state.pieces.update({piece.place: piece for piece in event.pieces})
            places = tuple([piece.place for piece in event.pieces])
            self.context.send_event(subtask_index, Acknowledged(places))
        self._serve()

    def _serve(self) -> None:
        """Give those who wait all that may be given now. Called after everything that happens."""
        state = self._state
        if self._interval_ms == math.inf:
            self._leave_to_one()
        while self._waiting and self._may_give_chunk():
            state.given += 1
            self.context.assign_split(state.todo.popleft(), self._next_waiting())
        if self._waiting and self._may_give_log():
            state.log_given = True
            self.context.assign_split(self._log(), self._next_waiting())
            state.pieces = {}
            logger.info("the log is followed")
        if state.log_given:
            while self._waiting:
                self.context.signal_no_more_splits(self._next_waiting())

    def _next_waiting(self) -> int:
        subtask_index = next(iter(self._waiting))
        del self._waiting[subtask_index]
        return subtask_index

    def _leave_to_one(self) -> None:
        """Without checkpoints nobody would know when rows of other readers are through."""
        for subtask_index in [one for one in self._waiting if one != 0]:
            del self._waiting[subtask_index]
            self.context.signal_no_more_splits(subtask_index)

    @property
    def _waits_for_checkpoints(self) -> bool:
        return self._interval_ms <= WAIT_MAX_MS

    def _may_give_chunk(self) -> bool:
        state = self._state
        is_allowed = state.allowed is None or state.given < state.allowed
        return bool(state.todo) and (is_allowed or not self._waits_for_checkpoints)

    def _may_give_log(self) -> bool:
        state = self._state
        if state.start is None or state.log_given or not self._is_whole():
            return False
        if self._startup.mode.copies:
            one_reader = self.context.parallelism == 1 or self._interval_ms == math.inf
            return one_reader or self._rows_are_through
        return self._rows_are_through or not self._waits_for_checkpoints

    def _is_whole(self) -> bool:
        """Whether all is copied."""
        state = self._state
        if state.start is None or state.uncut or state.todo:
            return False
        if not self._startup.mode.copies:
            return True
        after: dict[str, dict[Key | None, FinishedSnapshotSplitInfo]] = {
            one.path: {} for one in state.start.tables
        }
        for piece in state.pieces.values():
            after[piece.table.path][piece.low] = piece
        return all(any(piece.high is None for piece in in_order(ones)) for ones in after.values())

    def _log(self) -> LogSplit:
        state = self._state
        assert state.start is not None
        catching = (
            BackfillState.up_with(state.pieces.values()) if self._startup.mode.copies else None
        )
        return LogSplit(
            "log",
            LogPosition(state.start.position, catching),
            tables=state.start.tables,
            ends=self._startup.mode is StartupMode.SNAPSHOT,
        )

    # ----------------------------------------------------------------------------- checkpoints

    def snapshot_state(self, checkpoint_id: int) -> _State:
        """All that is known; and what may be read from now on."""
        state = self._state
        allowed = None
        if self._waits_for_checkpoints:
            some = max(CHUNKS_FIRST, CHUNKS_FACTOR * (state.given - self._given_before))
            allowed = state.given + min(some, len(state.todo))
        self._given_before = state.given
        self._allowances[checkpoint_id] = allowed
        if self._whole_since is None and self._is_whole():
            self._whole_since = checkpoint_id
        return replace(state, allowed=allowed)

    def notify_checkpoint_complete(self, checkpoint_id: int) -> None:
        """Give what waited for it."""
        self._has_checkpoint = True
        for known in [one for one in self._allowances if one <= checkpoint_id]:
            self._state.allowed = self._allowances.pop(known)
        if self._whole_since is not None and checkpoint_id >= self._whole_since:
            self._rows_are_through = True
        self._serve()

    def end(self, finished: bool, checkpoint_kept: bool) -> None:
        """Have the server forget a job with which nobody can go on."""
        mode = self._startup.mode
        if finished:
            # A job that finishes before its source has ended was stopped with a savepoint.
            is_over = self._is_through
        elif self._has_checkpoint:
            ends = mode is StartupMode.SNAPSHOT or self._database.ends_with_job
            is_over = ends and not checkpoint_kept
        else:
            is_over = mode is not StartupMode.COMMITTED_OFFSET
        if is_over:
            self._database.release(self._state.start)
