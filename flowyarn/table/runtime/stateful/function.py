"""The interface between vectorized query functions and the engine operator that runs them."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

import numpy as np

from flowyarn.errors import TypeMismatchError
from flowyarn.records.arrow import milliseconds_of
from flowyarn.records.batch import RecordBatch
from flowyarn.records.data_types import DataType
from flowyarn.table.runtime.operators.changelog import (
    DELETE,
    INSERT,
    UPDATE_AFTER,
    UPDATE_BEFORE,
    ChangelogSpec,
)
from flowyarn.table.runtime.stateful import shapes
from flowyarn.table.runtime.stateful.arrays import Ints, column_of, slices
from flowyarn.table.runtime.stateful.collections import Entries
from flowyarn.table.runtime.stateful.layout import Changelog, Layout
from flowyarn.table.runtime.stateful.partials import PartialRecords

if TYPE_CHECKING:
    from flowyarn.datastream.runtime_context import RuntimeContext

#: The approximate size limit of an output batch.
OUTPUT_BYTES_MAX: Final = 8 * 2**20
#: A smaller batch emits the changes of each row, even if net changes are allowed.
NET_CHANGES_ROWS_MIN: Final = 128

#: The name and the window end of a table of window contents.
WindowTable = tuple[str, int]


class Values(Protocol):
    """State with one value per key. None stands for a missing or expired value."""

    def get(self, keys: Sequence[Any]) -> list[Any]:
        """Return the values of distinct keys. The caller may mutate them before `put`."""

    def put(self, keys: Sequence[Any], values: Sequence[Any]) -> None:
        """Store or delete the values of distinct keys."""

    def items(self) -> Iterator[tuple[Any, Any]]:
        """Iterate over all keys and values. The state must not have a TTL."""


class MapChunk(NamedTuple):
    """Entries of consecutive maps, limited in number and in bytes.

    Attributes:
        sizes: The number of entries of each map.
        expires_ms: The time at which the first of the entries expires, or infinity.
    """

    rows: list[bytes]
    values: list[int]
    sizes: list[int]
    expires_ms: float


class Maps(Protocol):
    """State with one map from packed rows to integers per key. 0 stands for a missing entry.

    During an iteration, the caller may write the entries that it has received.
    """

    def runs(self, keys: Sequence[Any]) -> Iterator[tuple[MapChunk, list[int]]]:
        """Yield the maps of the keys in one or more chunks.

        A map that exceeds a chunk appears to be empty. Each chunk is paired with the positions of
        such maps within it.
        """

    def parts(self, key: Any) -> Iterator[MapChunk]:
        """Yield one map in any number of chunks."""

    def keys(self) -> list[Any]:
        """Return the keys that have a map, whose entries may have expired."""

    def fits_chunk(self, rows: Sequence[bytes]) -> bool:
        """Return whether rows are within the limits of a chunk."""

    def now_ms(self) -> int:
        """Return the time by which entries expire. The state must have a TTL."""

    def get(self, keys: Sequence[Any], rows: Sequence[bytes]) -> list[int]:
        """Return the value of each row in the map of the key at the same index."""

    def put(self, keys: Sequence[Any], rows: Sequence[bytes], values: Sequence[int]) -> None:
        """Store or delete the value of each row in the map of the key at the same index."""


class Timers(Protocol):
    """A checkpointed queue of (time, key) pairs."""

    def add(self, timestamp_ms: int, key: Any) -> None:
        """Register a timer, unless it is registered already."""

    def due(self, time_ms: int) -> Iterator[tuple[int, Any, Any]]:
        """Remove and yield the timers up to `time_ms`, each starting with its time and key."""

    def next_ms(self) -> int | None:
        """Return the time of the earliest timer."""


class BatchState(Protocol):
    """The keyed state of an operator, which is accessed for many keys at once."""

    def values(self, name: str, ttl_ms: int = 0) -> Values:
        """Return the value state called `name`."""

    @property
    def entries(self) -> Entries:
        """The entries of large collections."""

    def owning_values(self, name: str, ttl_ms: int = 0) -> Values:
        """Return the value state called `name`, which has the handles of all collections.

        A collection is deleted when its key's value no longer has the handle, or has expired.
        """

    def maps(self, name: str, ttl_ms: int = 0) -> Maps:
        """Return the map state called `name`, whose entries expire individually."""

    def timers(self) -> Timers:
        """Return the operator's timers."""

    def idle_timers(self) -> Timers:
        """Return further timers, in processing time. They do not cause a call of the function."""

    def now_ms(self) -> int:
        """Return the processing time."""

    def window_tables(self) -> list[WindowTable]:
        """Return the existing window tables."""

    def window(self, table: WindowTable) -> Values:
        """Return a window table, creating it if necessary."""

    def rename_window(self, table: WindowTable, name: str) -> None:
        """Change the name of a window table."""

    def drop_window(self, table: WindowTable) -> None:
        """Delete a window table with all its values."""

    def values_by_key(self, tables: Sequence[WindowTable]) -> Iterable[Sequence[Any]]:
        """Iterate over the values that each key has in the tables, in the order of `tables`."""


class RowState(Protocol):
    """The restored state of an operator that processed one row at a time in version 0.1.0."""

    watermark: int
    #: The time of each key's last timer behind the watermark, if it has one.
    overdue_ms: dict[Any, int]

    def chunks(self, name: str, ttl_ms: int = 0) -> Iterator[tuple[list[Any], list[Any]]]:
        """Iterate over lists of distinct keys and their values, in all namespaces of a state.

        Values that were saved with a TTL are omitted if they are older than `ttl_ms`.
        """


@dataclass(frozen=True)
class Input:
    """The records of an operator's input.

    Attributes:
        types: The types of the fields, without the row kind.
        keys: The fields by which the exchange partitions the records.
        has_kinds: Whether the records end with a row kind.
        marker: The field with the marker of deferred errors, which only a join's input can have.
        names: The names of the fields, without the keys that are appended for a join.
    """

    types: Sequence[DataType]
    keys: Sequence[int]
    has_kinds: bool
    marker: int | None = None
    names: Sequence[str] = ()

    def shape(self) -> shapes.Shape:
        """Describe the packed rows of this input."""
        columns = shapes.columns(self.names, self.types)
        return shapes.rows(part for index, part in enumerate(columns) if index != self.marker)


@dataclass(frozen=True)
class Signature:
    """The inputs and the output of a `BatchFunction`.

    Attributes:
        types: The types of the output fields, without the row kind.
        time: The output field with the event time, if there is one.
        merges_changes: Whether a batch may emit only its net changes.
        repeats_rows: Whether the net changes must include the rows whose changes cancel out. The
            consumer is then an upsert sink, in which a failed attempt may have left other values.
        names: The names of the output fields. Without them, the state has no shapes.
    """

    inputs: Sequence[Input]
    types: Sequence[DataType]
    changes: ChangelogSpec
    time: int | None = None
    merges_changes: bool = False
    repeats_rows: bool = False
    names: Sequence[str] = ()


class BatchFunction(ABC):
    """A keyed query function that processes one batch of changes per call.

    The methods that return batches are generators. The engine may pause them under backpressure,
    but exhausts them before any other call and before a snapshot.

    Attributes:
        functions: The user-defined functions that the function calls.
        in_event_time: Whether time is measured by the watermark rather than by the clock.
        row_states: The names of the states that `convert` reads, which are deleted afterward.
        partials: The format of combined batches, if the input is aggregated locally.
        inputs: The layout of each input, once the function is open.
        output: The layout of the output, once the function is open.
    """

    only_reads = True
    functions: Sequence[Any] = ()
    in_event_time = True
    row_states: Sequence[str] = ()
    partials: PartialRecords | None = None

    def __init__(self, signature: Signature) -> None:
        self.signature = signature
        self.changes = signature.changes

    def start(self, state: BatchState, runtime_context: RuntimeContext) -> None:
        """Prepare the function, after its state has been restored."""
        signature = self.signature
        self.inputs = [Layout(part.types, part.has_kinds) for part in signature.inputs]
        self.output = Layout(signature.types, self.changes.output_has_row_kind)

    def convert(self, old: RowState) -> None:  # noqa: B027
        """Take over the state of version 0.1.0 after `start`, and register timers for it."""

    def process_batch(
        self, side: int, batch: RecordBatch, times_ms: Sequence[tuple[int, int]]
    ) -> Iterator[RecordBatch]:
        """Process records of the input `side`.

        `times_ms` has pairs of a position, starting with 0, and the time that had been reached
        when the records from that position on arrived. `advance` is called for these times later.
        """
        if batch.has_rows:
            _check_no_time_zones(self.signature.inputs[side], batch.rows())
        positions, reached_ms = np.array(times_ms, np.int64).T
        counts = np.append(positions[1:], len(batch)) - positions
        rows = self.inputs[side].changelog(batch)
        if self.partials is not None:
            rows = rows._replace(partials=self.partials.columns(batch))
        return self.process(side, rows, reached_ms.repeat(counts))

    @abstractmethod
    def process(self, side: int, rows: Changelog, reached_ms: Ints) -> Iterator[RecordBatch]:
        """Process rows of an input, given the time that had been reached before each row."""

    def end_buffer(self, order: Sequence[tuple[int, int]]) -> Iterator[RecordBatch]:
        """Complete the calls of `process` for a mini-batch, which are grouped by input.

        Args:
            order: Pairs of an input and a number of its rows, in arrival order.
        """
        return iter(())

    def end_input(self) -> Iterator[RecordBatch]:
        """Emit further results after the final watermark, also in processing time."""
        return iter(())

    def advance(self, time_ms: int) -> Iterator[RecordBatch]:
        """Emit the results that are final at `time_ms`.

        In batch mode, the function receives further keys after it has advanced to the end of time.
        """
        return iter(())

    def next_due_ms(self) -> int | None:
        """Return the earliest time at which `advance` may have work, or None if it has none."""
        return None

    def next_expiry_ms(self) -> int | None:
        """Return the processing time at which `expire_idle_keys` should be called, if any."""
        return None

    def expire_idle_keys(self) -> None:  # noqa: B027
        """Delete expired state whose table has no TTL. The engine calls this before each buffer."""

    def end_keys(self) -> None:  # noqa: B027
        """Delete the remaining state in batch mode, in which the keys so far are complete."""

    def check_invariants(self) -> None:  # noqa: B027
        """Assert that the state is consistent while no rows are buffered. Only tests call this."""

    def is_silent(self, advanced_ms: int, watermark_ms: int) -> bool:
        """Return whether no rows can cause output from the last `advance` up to a watermark."""
        return False

    def shape(self, name: str) -> shapes.Shape:
        """Describe the values of the state called `name`, once the function is open.

        By default, the `bytes` values in the state are packed rows of the first input.
        """
        return self.signature.inputs[0].shape()

    def keys(self, rows: Changelog, side: int = 0) -> tuple[list[Any], Ints]:
        """Return the distinct state keys of rows, and the position of each row's key."""
        return self.inputs[side].keys(rows, self.signature.inputs[side].keys)

    def merges_changes(self, rows: Changelog) -> bool:
        """Return whether to emit only the net changes that the rows cause."""
        count = int(rows.sizes.sum()) if rows.partials else rows.length
        return self.signature.merges_changes and count >= NET_CHANGES_ROWS_MIN

    def emitted(self, rows: Changelog) -> RecordBatch:
        """Convert output rows to records, with the event time as their timestamp."""
        time = self.signature.time
        times_ms = None if time is None else np.array(milliseconds_of(rows.columns[time]))
        return self.output.records(rows, times_ms)

    def updates(
        self,
        layout: Layout,
        befores: Sequence[bytes | None],
        afters: Sequence[bytes | None],
        ranks: Sequence[int] | None = None,
        *,
        repeats: bool = False,
        flags: Ints | None = None,
    ) -> Iterator[RecordBatch]:
        """Emit the changes that replace each packed row in `befores` with the one in `afters`.

            before   after   changes
            None     b       +I b
            a        None    -D a
            a        b       -U a, +U b; only +U b if both rows have the same upsert key
            a        a       none, or an update with `repeats` or a TTL

        Args:
            ranks: A value for each pair that is appended to both of its rows.
            repeats: Whether to emit an update for a pair of equal rows.
            flags: A value for each pair that is added to the kinds of both of its rows.
        """
        refreshes, upsert_key = repeats or self.changes.ttl_ms > 0, self.changes.upsert_key
        pairs = np.empty((len(afters), 2), object)
        pairs[:, 0], pairs[:, 1] = befores, afters
        exists = pairs.astype(np.bool_)
        is_update = exists.all(axis=1, keepdims=True)
        kinds = np.where(is_update, (UPDATE_BEFORE, UPDATE_AFTER), (DELETE, INSERT)).astype(np.int8)
        if not refreshes:
            exists[pairs[:, 0] == pairs[:, 1]] = False
        if upsert_key is not None:
            updated = np.flatnonzero(exists.all(axis=1))
            exists[updated, 0] = _differ(layout, pairs[updated], upsert_key)
        rows, kinds, origins = pairs[exists].tolist(), kinds[exists], exists.nonzero()[0]
        if flags is not None:
            kinds += flags[origins].astype(np.int8)
        numbers = None if ranks is None else np.array(ranks, np.int64)[origins]
        for part in slices(np.fromiter(map(len, rows), np.int64, len(rows)), OUTPUT_BYTES_MAX):
            columns = layout.unpack(rows[part])
            columns += [] if numbers is None else [column_of(numbers[part])]
            yield self.emitted(Changelog(columns, kinds[part]))


def _check_no_time_zones(source: Input, records: Sequence[Any]) -> None:
    """Reject keys with a time zone, which a stored column would lose.

    The state key would differ from the key that the exchange hashes, so rescaling would move the
    state to another subtask than the records.
    """
    for key in source.keys:
        if source.types[key].name in ("TIME", "TIMESTAMP"):
            for value in map(itemgetter(key), records):
                if getattr(value, "tzinfo", None) is not None:
                    raise TypeMismatchError(
                        f"the key {value} has a time zone, but its type is {source.types[key]}",
                        hint="remove the time zone with replace(tzinfo=None), or use TIMESTAMP_LTZ",
                    )


def _differ(layout: Layout, pairs: Any, fields: Sequence[int]) -> Any:
    """Return whether the two packed rows of each pair differ in one of the fields."""
    if not fields or not len(pairs):
        return False
    columns = layout.unpack(pairs.reshape(-1).tolist())
    _, groups = layout.keys(Changelog(columns, np.zeros(pairs.size, np.int8)), fields)
    return groups[0::2] != groups[1::2]
