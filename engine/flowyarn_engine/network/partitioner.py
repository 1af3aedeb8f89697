"""Which channel a record takes: Flink's partitioners, a batch at a time.

A partitioner gets a batch and gives, for each channel that is to have some of it, the batch of
those records, in their order. It keeps no records and knows nothing of buffers, sockets or time.

Keys. HASH evaluates the key selector here and ships the keys with the rows (`RecordBatch.keys`): a
function of the user's is called once a record. Only what takes fields is evaluated again by the
consumer, faster than its keys could be sent; where fields of columns are the key only distinct
values are hashed and no Python key is made. Keys of an earlier exchange never pass: they belong to
another key selector.
"""

from __future__ import annotations

import random
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, Protocol

from flowyarn.common.fields import column_indices, has_field, reader
from flowyarn.datastream.transformations import (
    FieldKey,
    FieldSelector,
    KeySpec,
    PartitionerKind,
    PartitionerSpec,
    key_field,
    key_function,
)
from flowyarn.errors import ProgramError, TypeMismatchError
from flowyarn.records.batch import KeyIds, RecordBatch
from flowyarn_engine.keys.validation import usable_of

if TYPE_CHECKING:
    import numpy as np

    from flowyarn_engine.keys.groups import KeyGrouper

#: A table for `bytes.translate` that swaps the targets 0 and 1.
_OTHER: Final = bytes([1, *bytes(255)])

#: A channel and its share of a batch, which is never empty.
Share = tuple[int, RecordBatch]


class Partitioner(Protocol):
    """Spreads batches over the channels of one result partition."""

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """The channels' shares of `batch` (never empty itself); its marks are in every share.

        A channel that gets no records gets no share: its marks are the caller's to send.
        """
        ...


def create_partitioner(
    spec: PartitionerSpec,
    num_channels: int,
    *,
    subtask_index: int = 0,
    max_parallelism: int = 128,
    rng: random.Random | None = None,
    user_code: AbstractContextManager[None] | None = None,
) -> Partitioner:
    """The partitioner that carries out `spec`.

    Args:
        spec: its kind, and its key selector and user function where it has them.
        num_channels: how many consumers this subtask has.
        subtask_index: of the producer; where round robins start.
        max_parallelism: of the consumer: the number of key groups.
        rng: source of randomness of SHUFFLE.
        user_code: entered while functions of the user's are called.
    """
    if user_code is not None and _calls_user_code(spec):
        return GuardedPartitioner(
            create_partitioner(spec, num_channels, max_parallelism=max_parallelism), user_code
        )
    partitioning = spec.kind
    if partitioning is PartitionerKind.CUSTOM:
        return CustomPartitioner(spec, num_channels)
    if partitioning in (PartitionerKind.GLOBAL, PartitionerKind.FORWARD) or num_channels == 1:
        return FirstChannel()
    if partitioning is PartitionerKind.BROADCAST:
        return BroadcastPartitioner(num_channels)
    if partitioning is PartitionerKind.HASH:
        assert spec.key is not None, "a HASH partitioner has a key"
        return HashPartitioner(spec.key, num_channels, max_parallelism)
    if partitioning is PartitionerKind.SHUFFLE:
        return ShufflePartitioner(num_channels, rng or random.Random(subtask_index))
    return RoundRobinPartitioner(num_channels, subtask_index)


def _calls_user_code(spec: PartitionerSpec) -> bool:
    return spec.custom is not None or not (spec.key is None or isinstance(spec.key, FieldKey))


class GuardedPartitioner:
    """One that calls user code, which a cancellation may interrupt: there, and not in the middle of
    writing what it spread."""

    def __init__(self, partitioner: Partitioner, user_code: AbstractContextManager[None]) -> None:
        self._partitioner = partitioner
        self._user_code = user_code

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """See Partitioner."""
        with self._user_code:
            return self._partitioner.split(batch)


class FirstChannel:
    """Everything to channel 0: FORWARD, GLOBAL, and whatever has one consumer only."""

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """The batch as it is, without keys: the consumer evaluates its own."""
        return ((0, batch.with_keys(None)),)


class BroadcastPartitioner:
    """Everything to everybody."""

    def __init__(self, num_channels: int) -> None:
        self._channels = range(num_channels)

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """The same batch for every channel."""
        batch = batch.with_keys(None)
        return [(channel, batch) for channel in self._channels]


class RoundRobinPartitioner:
    """REBALANCE and RESCALE: an even spread.

    Rows go one by one to the next channel, as in Flink. Columns are dealt in slices, each record's
    turn counted, so that the channels' totals never differ by more than one.
    """

    def __init__(self, num_channels: int, start: int) -> None:
        self._num_channels = num_channels
        self._next = start % num_channels

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Every n-th record for each of n channels, or a slice of columns of that length."""
        batch = batch.with_keys(None)
        count, length, first = self._num_channels, len(batch), self._next
        self._next = (first + length) % count
        turns = [((first + i) % count, i) for i in range(min(count, length))]
        if batch.has_rows:
            return [(channel, batch.take(range(i, length, count))) for channel, i in turns]
        shares: list[Share] = []
        offset = 0
        for channel, i in turns:
            size = len(range(i, length, count))
            shares.append((channel, batch.take(range(offset, offset + size))))
            offset += size
        return shares


class ShufflePartitioner:
    """Each record to a channel drawn at random."""

    def __init__(self, num_channels: int, rng: random.Random) -> None:
        self._num_channels = num_channels
        self._rng = rng

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Shares drawn anew for each record."""
        batch = batch.with_keys(None)
        targets = self._rng.choices(range(self._num_channels), k=len(batch))
        if batch.has_rows:
            return split_rows(batch, targets, self._num_channels)
        import numpy as np

        return split_columns(batch, np.array(targets), self._num_channels)


class CustomPartitioner:
    """The user says: `custom(key, number of channels) -> channel`."""

    def __init__(self, spec: PartitionerSpec, num_channels: int) -> None:
        assert spec.custom is not None and spec.key is not None, "CUSTOM has a key and a function"
        # PyFlink's Partitioner objects have the method `partition`.
        self._partition: Callable[[Any, int], int] = getattr(spec.custom, "partition", spec.custom)
        self._key = key_function(spec.key)
        self._num_channels = num_channels

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Shares as the user's function says.

        Raises:
            ProgramError: it gave something that is not a channel.
        """
        # A loop, not `map()`: that would take a StopIteration raised by the user's function for the
        # end of the batch.
        key_of, partition, channels = self._key, self._partition, self._num_channels
        keys = [key_of(row) for row in batch.rows()]
        targets = [partition(key, channels) for key in keys]
        valid = range(self._num_channels)
        for key, target in zip(keys, targets, strict=True):
            if target not in valid:
                raise ProgramError(
                    f"the custom partitioner returned {target!r} for key {key!r}",
                    detail=f"there are {self._num_channels} partitions, numbered from 0",
                    hint="return an int from 0 to num_partitions - 1",
                )
        batch.rows()
        batch = batch.with_keys(None)
        return split_rows(batch, targets, self._num_channels)


class HashPartitioner:
    """A record goes where its key's group lives; several channels (one needs no key)."""

    def __init__(self, key: KeySpec, num_channels: int, max_parallelism: int) -> None:
        from flowyarn_engine.keys.groups import KeyGrouper

        self._num_channels = num_channels
        self._fields = key.fields if isinstance(key, FieldKey) else None
        self._key = key_function(key)
        self._quick_key = itemgetter(key.field) if isinstance(key, FieldSelector) else self._key
        self._takes_fields = isinstance(self._quick_key, itemgetter)
        #: The index or name of the field that is the key, if a single field is.
        self._field = key_field(key) if self._takes_fields else None
        self._grouper: KeyGrouper = KeyGrouper(max_parallelism, num_channels)

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Shares by key group.

        Raises:
            TypeMismatchError: a key cannot be hashed, or its type has no encoding.
        """
        fields = self._fields or self._taken_from(batch)
        if fields is not None and batch.has_columns and not batch.has_rows:
            targets, numbers = self._of_columns(batch, fields)
            if targets is not None:
                return split_columns(batch, targets, self._num_channels, numbers)
        if batch.timestamps is None and not batch.watermarks:
            shares = self._spread(batch)
            if shares is not None:
                return shares
        chosen: Sequence[int] | None
        if self._fields is not None:
            # Keys that are fields are not sent along: the consumer reads them from the records as
            # quickly.
            chosen = self._grouper.subtasks(reader(self._fields)(batch.rows()))
        else:
            chosen = self._of_quick_keys(batch.rows())
        if chosen is None:
            chosen, batch = self._of_rows(batch)
        else:
            batch = batch.with_keys(None)
        return split_rows(batch, chosen, self._num_channels)

    def _taken_from(self, batch: RecordBatch) -> tuple[int | str, ...] | None:
        """The field that the key function takes of records which come as columns."""
        field = self._field
        return None if field is None or not has_field(batch.type_info, field) else (field,)

    def _spread(self, batch: RecordBatch) -> Sequence[Share] | None:
        """The shares of rows that have nothing beside them: as `_of_quick_keys`, in one loop."""
        rows = batch.rows()
        if not self._takes_fields or (self._fields is not None and type(rows[0]) is not tuple):
            return None
        key_of, field, known = self._quick_key, self._field, self._grouper.known
        shares: list[list[Any]] = [[] for _ in range(self._num_channels)]
        appends = [share.append for share in shares]
        try:
            if field is not None:
                for row in rows:
                    appends[known[row[field]]](row)
            else:
                for row in rows:
                    appends[known[key_of(row)]](row)
        except (TypeError, LookupError):
            return None  # a new key, or an invalid one, which the slower way reports
        type_info, private = batch.type_info, batch.private
        return [
            (channel, RecordBatch.from_rows(share, type_info=type_info, private=private))
            for channel, share in enumerate(shares)
            if share
        ]

    def _of_quick_keys(self, rows: list[Any]) -> list[int] | None:
        """The subtasks of rows in one go, where no key is shipped; None to look closer."""
        if not self._takes_fields:
            return None
        key_of, known = self._quick_key, self._grouper.known
        try:
            return [known[key_of(row)] for row in rows]
        except (TypeError, LookupError):
            return None  # a new key, or an invalid one, which the slower way reports

    def _of_rows(self, batch: RecordBatch) -> tuple[list[int], RecordBatch]:
        """The subtasks of rows, and the batch with its keys if they are shipped."""
        rows, key_of = batch.rows(), self._key
        keys = [key_of(row) for row in rows]
        try:
            shipped = None if self._takes_fields else keys
            return self._grouper.subtasks(keys), batch.with_keys(shipped)
        except TypeMismatchError:
            for key, row in zip(keys, rows, strict=True):
                usable_of(key, row)  # raises an error that names the record
            raise

    def _of_columns(
        self, batch: RecordBatch, fields: tuple[int | str, ...]
    ) -> tuple[np.ndarray | None, KeyIds | None]:
        """Each record's channel, and its key's number if it has one.

        Returns:
            No channels where the key is not in the columns as it is.
        """
        from flowyarn.records.arrow import hold_values

        assert batch.type_info is not None, "columns have a type"
        columns = batch.columns()
        indices = column_indices(columns.schema, fields)
        if not hold_values(batch.type_info, indices):
            return None, None
        if len(indices) == 1:
            return self._grouper.subtasks_of_column(columns.column(indices[0]))
        return self._of_several(columns, indices), None

    def _of_several(self, columns: Any, indices: Sequence[int]) -> np.ndarray:
        """The subtasks of keys made of several columns: only distinct tuples are hashed."""
        import numpy as np
        import pyarrow.compute as pc

        from flowyarn.records.arrow import values_of

        codes = np.zeros(columns.num_rows, dtype=np.int64)
        for index in indices:
            encoded = pc.dictionary_encode(columns.column(index), null_encoding="encode")
            codes = codes * len(encoded.dictionary) + encoded.indices.to_numpy()
            # The codes are renumbered after each column, so that the product of the dictionaries'
            # sizes cannot overflow.
            _, first, codes = np.unique(codes, return_index=True, return_inverse=True)
        distinct = columns.take(first)
        keys = zip(*(values_of(distinct.column(index)) for index in indices), strict=True)
        return np.array(self._grouper.subtasks(keys), np.int64)[codes]


def split_rows(batch: RecordBatch, targets: Sequence[int], num_channels: int) -> Sequence[Share]:
    """The shares of a batch of rows, given each record's channel."""
    if num_channels == 2:
        chosen = bytes(targets)
        ones = chosen.count(1)
        if ones == 0 or ones == len(chosen):
            return ((int(ones > 0), batch),)
        return (0, batch.filter(chosen.translate(_OTHER))), (1, batch.filter(chosen))
    used = sorted(set(targets))
    if len(used) == 1:
        return ((used[0], batch),)
    indices: list[list[int]] = [[] for _ in range(num_channels)]
    appends = [one.append for one in indices]
    for index, target in enumerate(targets):
        appends[target](index)
    return [(channel, batch.take(indices[channel])) for channel in used]


def split_columns(
    batch: RecordBatch, targets: np.ndarray, num_channels: int, numbers: KeyIds | None = None
) -> Sequence[Share]:
    """The shares of a batch of columns, given each record's channel and its key's number."""
    import numpy as np

    batch = batch.with_keys(None, numbers)
    counts = np.bincount(targets, minlength=num_channels)
    used = np.flatnonzero(counts).tolist()
    if len(used) == 1:
        return ((used[0], batch),)
    # The records are sorted by channel once and then cut. To search the batch for each channel
    # would take time by the number of channels.
    small = np.uint16 if num_channels <= 1 << 16 else np.int64
    order = targets.astype(small).argsort(kind="stable")
    ends = counts.cumsum().tolist()
    marks, ordered = batch.watermarks, batch.with_watermarks().take(order)
    shares: list[Share] = []
    start = 0
    for channel in used:
        end = ends[channel]
        share = ordered.take(range(start, end))
        if marks:
            places = order[start:end]
            share = share.with_watermarks(
                tuple([(bisect_left(places, place), time_ms) for place, time_ms in marks])
            )
        shares.append((channel, share))
        start = end
    return shares
