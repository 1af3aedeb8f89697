"""What functions of queries share: kinds of changes, fields of records, state."""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterable, Sequence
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
from flowyarn.table.functions.not_a_number import findable

INSERT: Final = 0
UPDATE_BEFORE: Final = 1
UPDATE_AFTER: Final = 2
DELETE: Final = 3

#: A row of a query as it travels between operators.
Record = tuple[Any, ...]


class QueryFunction:
    """What functions of queries tell the engine.

    Attributes:
        only_reads: records that it was given, and those that it gave, are never changed. So nobody
            copies them. Functions of the user's may do anything.
    """

    only_reads = True


@dataclass(frozen=True)
class ChangelogSpec:
    """How a function's records come and go.

    Attributes:
        input_has_row_kind: the records that it is given have a kind.
        output_has_row_kind: those that it makes have one.
        upsert_key: the fields by which whoever gets an update finds the row that it replaces: if
            these stay the same, that row need not be told. None: it has to be.
        at_end: results come when a key's records are through.
        ttl_ms: how long state is kept that nobody uses; 0: for ever.
        floats: rows may have NaN, which is not equal to itself.
    """

    input_has_row_kind: bool = False
    output_has_row_kind: bool = False
    upsert_key: tuple[int, ...] | None = None
    at_end: bool = False
    ttl_ms: int = 0
    floats: bool = True

    def takes_back(self, record: Record) -> bool:
        """Whether a record takes back a row that came before."""
        return self.input_has_row_kind and record[-1] in (UPDATE_BEFORE, DELETE)

    def without_kind(self, record: Record) -> Record:
        """The row that a record is about."""
        return record[:-1] if self.input_has_row_kind else record

    def update(self, before: Record | None, after: Record | None) -> list[Record]:
        """The records that tell of a row that was there, and one that is now."""
        return self.updates((before,), (after,))

    def updates(
        self, befores: Iterable[Record | None], afters: Iterable[Record | None]
    ) -> list[Record]:
        """The same for many rows, each beside what is there now in its place."""
        made, by, floats = self.output_has_row_kind, self.upsert_key, self.floats
        records: list[Record] = []
        for before, after in zip(befores, afters, strict=True):
            if before is None:
                if after is not None:
                    records.append((*after, INSERT) if made else after)
            elif after is None:
                records.append((*before, DELETE))
            elif before != after and not (floats and findable(before) == findable(after)):
                if by is None or (by and any([before[field] != after[field] for field in by])):
                    records.append((*before, UPDATE_BEFORE))
                records.append((*after, UPDATE_AFTER))
        return records

    def value_state(self, name: str) -> ValueStateDescriptor:
        """A state of one value."""
        descriptor = ValueStateDescriptor(name, Types.PICKLED_BYTE_ARRAY())
        self._let_expire(descriptor)
        return descriptor

    def list_state(self, name: str) -> ListStateDescriptor:
        """A state of values in the order in which they came."""
        descriptor = ListStateDescriptor(name, Types.PICKLED_BYTE_ARRAY())
        self._let_expire(descriptor)
        return descriptor

    def map_state(self, name: str) -> MapStateDescriptor:
        """A state of keys and values."""
        pickled = Types.PICKLED_BYTE_ARRAY()
        descriptor = MapStateDescriptor(name, pickled, pickled)
        self._let_expire(descriptor)
        return descriptor

    def _let_expire(self, descriptor: StateDescriptor) -> None:
        if self.ttl_ms:
            ttl = StateTtlConfig.new_builder(Time.milliseconds(self.ttl_ms)).build()
            descriptor.enable_time_to_live(ttl)


def identity(row: Record) -> Any:
    """What a row is found by again: itself, unless it has NaN, arrays or maps."""
    try:
        hash(row)
    except TypeError:
        return pickle.dumps(row)
    return findable(row)


def at_end(ctx: KeyedProcessFunction.Context | KeyedCoProcessFunction.Context) -> None:
    """Ask for `on_timer` when the key's records are through."""
    ctx.timer_service().register_event_time_timer(MAX_WATERMARK)


def fields(indices: Sequence[int]) -> Callable[[Record], Record]:
    """What takes some fields of a record, as a tuple."""
    if not indices:
        return lambda record: ()
    if list(indices) == list(range(len(indices))):
        first = slice(len(indices))
        return itemgetter(first)
    if len(indices) == 1:
        only = indices[0]
        return lambda record: (record[only],)
    return itemgetter(*indices)


def key_fields(key: Any, count: int) -> Record:
    """The fields that a key stands for."""
    return () if not count else (key,) if count == 1 else tuple(key)
