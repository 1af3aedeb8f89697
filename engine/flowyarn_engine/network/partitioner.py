"""Batch-at-a-time implementations of Flink's stream partitioners.

A partitioner splits a batch into one sub-batch per target channel and preserves the record order.
It retains no records and is independent of buffers, sockets and time.

The HASH partitioner evaluates the key selector and sends the keys with the rows
(`RecordBatch.keys`), so the user's selector is called only once per record. Keys that are plain
fields are not sent, because it is faster for the consumer to read those fields again. If the key
consists of fields of a columnar batch, only the distinct values are hashed and no per-record Python
keys are created. Keys that a batch carries from an upstream exchange are never forwarded, because
they belong to a different key selector.
"""

from __future__ import annotations

import random
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from itertools import accumulate, pairwise
from math import inf
from operator import itemgetter
from typing import TYPE_CHECKING, Any, Final, Protocol

from flowyarn.common.fields import column_indices, has_field, reader
from flowyarn.datastream.transformations import (
    BucketKey,
    FieldKey,
    FieldSelector,
    KeySpec,
    PartitionerKind,
    PartitionerSpec,
    key_field,
    key_function,
)
from flowyarn.errors import ProgramError, TypeMismatchError
from flowyarn.records.batch import KeyIds, RecordBatch, Watermarks
from flowyarn_engine.keys.validation import normalize_record_key
from flowyarn_engine.network.batch_buffer import ROWS_FULL, approximate_bytes, arrow_data
from flowyarn_engine.network.elements import Batch
from flowyarn_engine.network.width import VERY_WIDE_CHANNELS, WIDE_CHANNELS

if TYPE_CHECKING:
    import numpy as np

    from flowyarn_engine.keys.groups import KeyGrouper

#: A `bytes.translate` table that swaps the byte values 0 and 1. It inverts the mask that assigns
#: each record to one of two channels.
_OTHER: Final = bytes([1, *bytes(255)])

#: A channel index and the non-empty sub-batch of records that is routed to that channel.
Share = tuple[int, Batch]

#: Packing costs about as much as this many Arrow frames.
_PACKED_SHARES_MIN: Final = 12
#: Packing copies the records several times, so larger shares are sent as Arrow frames.
_PACKED_ROWS_MAX, _PACKED_BYTES_MAX = 192, 16 << 10


class Partitioner(Protocol):
    """Distributes batches across the channels of one result partition."""

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split a non-empty batch into one sub-batch per target channel.

        Each sub-batch carries the latest watermark before each of its records, and the last
        watermark of the batch. Channels that receive no records are omitted, so the caller must
        send the last watermark to those channels.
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
    """Create the partitioner described by `spec`.

    Args:
        spec: The partitioner kind, with its key selector and user function, if any.
        num_channels: The number of consumers of this subtask.
        subtask_index: The producer's index, which determines where round-robin starts.
        max_parallelism: The consumer's maximum parallelism, which is the number of key groups.
        rng: The random number generator for SHUFFLE.
        user_code: A context manager that is entered while user functions are called.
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
        assert spec.key is not None, "a HASH partitioner requires a key"
        if isinstance(spec.key, BucketKey):
            return BucketPartitioner(spec.key, num_channels)
        return HashPartitioner(spec.key, num_channels, max_parallelism)
    if partitioning is PartitionerKind.SHUFFLE:
        return ShufflePartitioner(num_channels, rng or random.Random(subtask_index))
    return RoundRobinPartitioner(num_channels, subtask_index)


def _calls_user_code(spec: PartitionerSpec) -> bool:
    return spec.custom is not None or not (spec.key is None or isinstance(spec.key, FieldKey))


class GuardedPartitioner:
    """A wrapper that lets task cancellation interrupt a partitioner's user functions.

    The partitioner runs inside the `user_code` context manager, which marks code that a
    cancellation may interrupt. The resulting sub-batches are written outside that context, so
    writing is never interrupted.
    """

    def __init__(self, partitioner: Partitioner, user_code: AbstractContextManager[None]) -> None:
        self._partitioner = partitioner
        self._user_code = user_code

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch inside `user_code`, so that task cancellation can interrupt it."""
        with self._user_code:
            return self._partitioner.split(batch)


class FirstChannel:
    """Sends all records to channel 0, for FORWARD, GLOBAL and edges with a single consumer."""

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Return the whole batch without its keys, which the consumer computes itself."""
        return ((0, batch.with_keys(None)),)


class BroadcastPartitioner:
    """Sends every record to every channel."""

    def __init__(self, num_channels: int) -> None:
        self._channels = range(num_channels)

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Return the same batch for every channel."""
        batch = batch.with_keys(None)
        return [(channel, batch) for channel in self._channels]


class RoundRobinPartitioner:
    """Distributes records evenly, for REBALANCE and RESCALE.

    Rows are assigned round-robin, as in Flink. A columnar batch is instead cut into contiguous
    slices, with as many records per channel as round-robin would assign. The record counts of any
    two channels therefore never differ by more than one.
    """

    def __init__(self, num_channels: int, start: int) -> None:
        self._num_channels = num_channels
        self._next = start % num_channels

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch evenly across the channels.

        Rows are assigned round-robin. A columnar batch is cut into one contiguous slice per
        channel.
        """
        batch = batch.with_keys(None)
        count, length, first = self._num_channels, len(batch), self._next
        self._next = (first + length) % count
        turns = [((first + i) % count, i) for i in range(min(count, length))]
        if batch.has_rows:
            return _cut_rows(batch, [(channel, range(i, length, count)) for channel, i in turns])
        bounds = [0, *accumulate([len(range(i, length, count)) for _, i in turns])]
        parts = _cut_columns(batch, range(length), bounds, count)
        return [(channel, part) for (channel, _), part in zip(turns, parts, strict=True)]


class ShufflePartitioner:
    """Sends each record to a random channel."""

    def __init__(self, num_channels: int, rng: random.Random) -> None:
        self._num_channels = num_channels
        self._rng = rng

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch by choosing a channel independently for each record."""
        batch = batch.with_keys(None)
        targets = self._rng.choices(range(self._num_channels), k=len(batch))
        if batch.has_rows:
            return split_rows(batch, targets, self._num_channels)
        import numpy as np

        return split_columns(batch, np.array(targets), self._num_channels)


class CustomPartitioner:
    """Routes records with a user function, `custom(key, num_channels) -> channel`."""

    def __init__(self, spec: PartitionerSpec, num_channels: int) -> None:
        assert spec.custom is not None and spec.key is not None, (
            "CUSTOM requires a key and a function"
        )
        # `spec.custom` is either a plain function or a PyFlink `Partitioner` object with a
        # `partition` method.
        self._partition: Callable[[Any, int], int] = getattr(spec.custom, "partition", spec.custom)
        self._key = key_function(spec.key)
        self._num_channels = num_channels

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch by the channels that the user function returns.

        Raises:
            ProgramError: If the function returns an invalid channel index.
        """
        # Avoid `map()`, which would treat a StopIteration raised by the user function as the end of
        # the batch.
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


class BucketPartitioner:
    """Routes each record by the remainder of a hash that the producer has stored in a field."""

    def __init__(self, key: BucketKey, num_channels: int) -> None:
        self._fields = key.fields
        self._num_channels = num_channels

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch by `bucket % num_channels`."""
        count = self._num_channels
        if not batch.has_columns:
            targets = [bucket % count for bucket in reader(self._fields)(batch.rows())]
            return split_rows(batch.with_keys(None), targets, count)
        columns = batch.columns()
        (index,) = column_indices(columns.schema, self._fields)
        return split_columns(batch, columns.column(index).to_numpy() % count, count)


class HashPartitioner:
    """Routes each record to the subtask that owns its key group.

    Used only if there are several channels. With a single channel, all records go to the same
    subtask, so no key has to be computed.
    """

    def __init__(self, key: KeySpec, num_channels: int, max_parallelism: int) -> None:
        from flowyarn_engine.keys.groups import KeyGrouper

        self._num_channels = num_channels
        self._fields = key.fields if isinstance(key, FieldKey) else None
        self._key = key_function(key)
        self._quick_key = itemgetter(key.field) if isinstance(key, FieldSelector) else self._key
        self._takes_fields = isinstance(self._quick_key, itemgetter)
        #: The index or name of the key field, if the key is a single field.
        self._field = key_field(key) if self._takes_fields else None
        self._grouper: KeyGrouper = KeyGrouper(max_parallelism, num_channels)

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Split the batch by key group.

        Raises:
            TypeMismatchError: If a key is not hashable or its type has no encoding.
        """
        fields = self._fields or self._selected_fields(batch)
        if fields is not None and not batch.has_rows:
            targets, key_ids = self._route_columns(batch, fields)
            if targets is not None:
                if (
                    self._num_channels >= WIDE_CHANNELS
                    and len(batch) < ROWS_FULL * self._num_channels
                ):
                    key_ids = None  # they would be lost when the consumer merges small batches
                return split_columns(batch, targets, self._num_channels, key_ids)
        if batch.timestamps is None and not batch.watermarks:
            shares = self._split_plain_rows(batch)
            if shares is not None:
                return shares
        subtasks: Sequence[int] | None
        if self._fields is not None:
            # Field keys are not sent, because the consumer can read them from the records just as
            # fast.
            subtasks = self._grouper.subtasks(reader(self._fields)(batch.rows()))
        else:
            subtasks = self._cached_subtasks(batch.rows())
        if subtasks is None:
            subtasks, batch = self._route_rows(batch)
        else:
            batch = batch.with_keys(None)
        return split_rows(batch, subtasks, self._num_channels)

    def _selected_fields(self, batch: RecordBatch) -> tuple[int | str, ...] | None:
        """Return the key field as a 1-tuple, if the key selector only reads a single field.

        Return None for other key selectors, or if the batch's record type lacks that field.
        """
        field = self._field
        return None if field is None or not has_field(batch.type_info, field) else (field,)

    def _split_plain_rows(self, batch: RecordBatch) -> Sequence[Share] | None:
        """Split a row batch in one pass, using the cached subtask of each key (fast path).

        The batch must have no timestamps or watermarks. Return None if the fast path does not
        apply, for example because a key is not cached yet.
        """
        rows = batch.rows()
        if not self._takes_fields or (self._fields is not None and type(rows[0]) is not tuple):
            return None
        key_of, field, subtask_by_key = self._quick_key, self._field, self._grouper.subtask_cache
        shares: list[list[Any]] = [[] for _ in range(self._num_channels)]
        appends = [share.append for share in shares]
        try:
            if field is not None:
                for row in rows:
                    appends[subtask_by_key[row[field]]](row)
            else:
                for row in rows:
                    appends[subtask_by_key[key_of(row)]](row)
        except (TypeError, LookupError):
            return None  # a new or invalid key, which the slow path handles
        type_info, private = batch.type_info, batch.private
        return [
            (channel, RecordBatch.from_rows(share, type_info=type_info, private=private))
            for channel, share in enumerate(shares)
            if share
        ]

    def _cached_subtasks(self, rows: list[Any]) -> list[int] | None:
        """Return each row's target subtask from the key-to-subtask cache (fast path).

        Return None if the key is not a plain field or if any key is not cached. The caller must
        then hash the keys.
        """
        if not self._takes_fields:
            return None
        key_of, subtask_by_key = self._quick_key, self._grouper.subtask_cache
        try:
            return [subtask_by_key[key_of(row)] for row in rows]
        except (TypeError, LookupError):
            return None  # a new or invalid key, which the slow path handles

    def _route_rows(self, batch: RecordBatch) -> tuple[list[int], RecordBatch]:
        """Compute each row's key and target subtask (slow path).

        Returns:
            The subtask indices and the batch to send. The batch carries the computed keys, unless
            they are plain fields that the consumer can read itself.
        """
        rows, key_of = batch.rows(), self._key
        keys = [key_of(row) for row in rows]
        try:
            shipped = None if self._takes_fields else keys
            return self._grouper.subtasks(keys), batch.with_keys(shipped)
        except TypeMismatchError:
            for key, row in zip(keys, rows, strict=True):
                normalize_record_key(key, row)  # raises an error that names the record
            raise

    def _route_columns(
        self, batch: RecordBatch, fields: tuple[int | str, ...]
    ) -> tuple[np.ndarray | None, KeyIds | None]:
        """Compute the target channel of each record in a columnar batch.

        Returns:
            The channel indices, and integer IDs for the records' keys if available. Both are None
            if the key columns do not store the key values directly.
        """
        from flowyarn.records.arrow import stores_plain_values

        assert batch.type_info is not None, "a columnar batch must have a type"
        columns = arrow_data(batch)
        if batch.has_changelog:
            columns = columns.remove_column(columns.num_columns - 1)
        indices = column_indices(columns.schema, fields)
        if not stores_plain_values(batch.type_info, indices):
            return None, None
        if len(indices) == 1:
            return self._grouper.subtasks_of_column(columns.column(indices[0]))
        subtasks = self._grouper.subtasks_of_rows([columns.column(index) for index in indices])
        return self._route_composite_keys(columns, indices) if subtasks is None else subtasks, None

    def _route_composite_keys(self, columns: Any, indices: Sequence[int]) -> np.ndarray:
        """Return each record's subtask for a multi-column key, hashing only distinct tuples."""
        import numpy as np
        import pyarrow.compute as pc

        from flowyarn.records.arrow import values_of

        codes = np.zeros(columns.num_rows, dtype=np.int64)
        for index in indices:
            encoded = pc.dictionary_encode(columns.column(index), null_encoding="encode")
            codes = codes * len(encoded.dictionary) + encoded.indices.to_numpy()
            # `codes` identifies each combination of key values so far. Renumber the codes from 0
            # after each column, so that repeated multiplication by the number of distinct values
            # cannot overflow int64.
            _, first, codes = np.unique(codes, return_index=True, return_inverse=True)
        distinct = columns.take(first)
        keys = zip(*(values_of(distinct.column(index)) for index in indices), strict=True)
        return np.array(self._grouper.subtasks(keys), np.int64)[codes]


def split_rows(batch: RecordBatch, targets: Sequence[int], num_channels: int) -> Sequence[Share]:
    """Split a row batch into one sub-batch per channel, given each record's channel."""
    if num_channels == 2:
        mask = bytes(targets)
        second_count = mask.count(1)
        if second_count == 0 or second_count == len(mask):
            return ((int(second_count > 0), batch),)
        return (0, batch.filter(mask.translate(_OTHER))), (1, batch.filter(mask))
    used = sorted(set(targets))
    if len(used) == 1:
        return ((used[0], batch),)
    indices: list[list[int]] = [[] for _ in range(num_channels)]
    appends = [channel_indices.append for channel_indices in indices]
    for index, target in enumerate(targets):
        appends[target](index)
    return _cut_rows(batch, [(channel, indices[channel]) for channel in used])


def _cut_rows(batch: RecordBatch, parts: Sequence[tuple[int, Sequence[int]]]) -> Sequence[Share]:
    """Return each channel with the rows at its indices."""
    take = batch.with_watermarks().take
    if not batch.watermarks:
        return [(channel, take(indices)) for channel, indices in parts]
    return [
        (channel, take(indices).with_watermarks(_watermarks_of(batch, indices)))
        for channel, indices in parts
    ]


def split_columns(
    batch: RecordBatch, targets: np.ndarray, num_channels: int, numbers: KeyIds | None = None
) -> Sequence[Share]:
    """Split a columnar batch into one sub-batch per channel.

    `targets` holds each record's channel. `numbers` optionally holds integer IDs for the records'
    keys, which are passed on with the sub-batches.
    """
    import numpy as np

    batch = batch.with_keys(None, numbers)
    counts = np.bincount(targets, minlength=num_channels)
    used = np.flatnonzero(counts).tolist()
    if len(used) == 1:
        return ((used[0], batch),)
    # Sort the records by channel once and then slice them. Scanning the batch for each channel
    # would take time proportional to the number of channels.
    dtype = np.uint16 if num_channels <= 1 << 16 else np.int64
    order = targets.astype(dtype).argsort(kind="stable")
    bounds = [0, *counts[used].cumsum().tolist()]
    return list(zip(used, _cut_columns(batch, order, bounds, num_channels), strict=True))


def _cut_columns(
    batch: RecordBatch, order: range | np.ndarray, bounds: list[int], num_channels: int
) -> Sequence[Batch]:
    """Arrange the records of a columnar batch in `order`, and cut the result at `bounds`."""
    ordered, parts = batch.with_watermarks().take(order), len(bounds) - 1
    watermarks: list[Watermarks] = [()] * parts
    if batch.watermarks:
        indices = order if isinstance(order, range) else order.data  # yields Python ints
        watermarks = [_watermarks_of(batch, indices[start:end]) for start, end in pairwise(bounds)]
    if (
        num_channels > VERY_WIDE_CHANNELS
        and parts >= _PACKED_SHARES_MIN
        and len(batch) <= _PACKED_ROWS_MAX * parts
        and approximate_bytes(ordered) <= _PACKED_BYTES_MAX * parts
    ):
        from flowyarn_engine.network.packed_batch import can_pack, pack

        if (types := arrow_data(ordered).schema.types) and all(map(can_pack, types)):
            return pack(ordered, bounds, watermarks)
    return [
        ordered.take(range(start, end)).with_watermarks(part_watermarks)
        for (start, end), part_watermarks in zip(pairwise(bounds), watermarks, strict=True)
    ]


def _watermarks_of(batch: RecordBatch, indices: Sequence[int]) -> Watermarks:
    """Return the watermarks for the records at ascending indices.

    Of several watermarks without one of these records in between, only the last one remains. The
    time for all channels therefore grows with the records, and not with watermarks times channels.

    >>> batch = RecordBatch.from_rows([*"abcd"]).with_watermarks(((1, 10), (2, 20), (3, 30)))
    >>> _watermarks_of(batch, [0, 2])
    ((1, 20), (2, 30))
    """
    watermarks: Sequence[tuple[int, int]] = batch.watermarks
    if len(watermarks) > 4 * len(indices):
        counts = [bisect_right(watermarks, (index, inf)) for index in indices]
        watermarks = [*[watermarks[count - 1] for count in counts if count], watermarks[-1]]
    return tuple({bisect_left(indices, offset): time_ms for offset, time_ms in watermarks}.items())
