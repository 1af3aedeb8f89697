"""Shared helpers for query functions: row kinds, record fields and state descriptors."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from operator import itemgetter
from typing import Any, Final

from flowyarn.common.time import Time
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.process_functions import KeyedCoProcessFunction, KeyedProcessFunction
from flowyarn.datastream.state import (
    ListStateDescriptor,
    MapStateDescriptor,
    StateDescriptor,
    ValueStateDescriptor,
)
from flowyarn.datastream.state_ttl import StateTtlConfig
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn.table.functions.canonical_values import canonical, from_canonical

INSERT: Final = 0
UPDATE_BEFORE: Final = 1
UPDATE_AFTER: Final = 2
DELETE: Final = 3
#: A flag in the row kind of the changes that carry the time of a deletion to a temporal join. Only
#: that join and the row-wise operators before it receive the flag. See `version_times.py`.
TIMED_DELETION: Final = 4

#: A query row in the form in which operators exchange it.
Record = tuple[Any, ...]


class QueryFunction:
    """Base class that declares the properties of a query function to the engine.

    Attributes:
        only_reads: Whether the function never mutates its input or output records, so that the
            engine need not copy them. User-defined functions offer no such guarantee.
    """

    only_reads = True


@dataclass(frozen=True)
class ChangelogSpec:
    """The changelog mode of a function's input and output, and its state settings.

    Attributes:
        input_has_row_kind: Whether input records end with a row kind.
        output_has_row_kind: Whether output records end with a row kind.
        upsert_key: The fields by which a consumer finds the row that an update replaces.
            UPDATE_BEFORE is omitted if these fields are unchanged. With None, it is always emitted.
        at_end: Whether results are emitted only at the end of a key's input.
        ttl_ms: The time-to-live of idle state, or 0 to retain state indefinitely. With a TTL, an
            unchanged row is emitted again, so that its state in downstream operators is refreshed.
    """

    input_has_row_kind: bool = False
    output_has_row_kind: bool = False
    upsert_key: tuple[int, ...] | None = None
    at_end: bool = False
    ttl_ms: int = 0

    def is_retraction(self, record: Record) -> bool:
        """Return whether the record retracts an earlier row."""
        return self.input_has_row_kind and (record[-1] & ~TIMED_DELETION) in (UPDATE_BEFORE, DELETE)

    def without_kind(self, record: Record) -> Record:
        """Return the record's row without the row kind."""
        return record[:-1] if self.input_has_row_kind else record

    def value_state(self, name: str) -> ValueStateDescriptor:
        """Return a descriptor for pickled value state with the configured TTL."""
        descriptor = ValueStateDescriptor(name, Types.PICKLED_BYTE_ARRAY())
        self._apply_ttl(descriptor)
        return descriptor

    def list_state(self, name: str) -> ListStateDescriptor:
        """Return a descriptor for pickled list state with the configured TTL."""
        descriptor = ListStateDescriptor(name, Types.PICKLED_BYTE_ARRAY())
        self._apply_ttl(descriptor)
        return descriptor

    def map_state(self, name: str) -> MapStateDescriptor:
        """Return a descriptor for pickled map state with the configured TTL."""
        pickled = Types.PICKLED_BYTE_ARRAY()
        descriptor = MapStateDescriptor(name, pickled, pickled)
        self._apply_ttl(descriptor)
        return descriptor

    def _apply_ttl(self, descriptor: StateDescriptor) -> None:
        if self.ttl_ms:
            ttl = StateTtlConfig.new_builder(Time.milliseconds(self.ttl_ms)).build()
            descriptor.enable_time_to_live(ttl)


def at_end(ctx: KeyedProcessFunction.Context | KeyedCoProcessFunction.Context) -> None:
    """Register a timer that fires at the end of the current key's input."""
    ctx.timer_service().register_event_time_timer(MAX_WATERMARK)


def fields(indices: Sequence[int]) -> Callable[[Record], Record]:
    """Return a function that extracts the fields at `indices` from a record as a tuple."""
    if not indices:
        return lambda record: ()
    if list(indices) == list(range(len(indices))):
        prefix = slice(len(indices))
        return itemgetter(prefix)
    if len(indices) == 1:
        index = indices[0]
        return lambda record: (record[index],)
    return itemgetter(*indices)


@dataclass(frozen=True)
class NestedKey:
    """A key selector for fields of which at least one is nested.

    The key is a frozenset that contains the canonical form of the fields. No flat key has that
    type, so `key_fields` can recognize the key.
    """

    indices: tuple[int, ...]

    def __call__(self, record: Any) -> frozenset[Record]:
        return frozenset((tuple([canonical(record[index]) for index in self.indices]),))


def key_fields(key: Any, count: int) -> Record:
    """Convert a key that consists of `count` fields to a tuple of these fields."""
    if type(key) is frozenset:
        return tuple(map(from_canonical, *key))
    return () if not count else (key,) if count == 1 else tuple(key)
