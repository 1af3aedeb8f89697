from __future__ import annotations

import random
from array import array
from collections import Counter
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.common import Instant
from flowyarn.common.typeinfo import Types
from flowyarn.datastream.arguments import selector_key
from flowyarn.datastream.transformations import (
    BucketKey,
    FieldKey,
    PartitionerKind,
    PartitionerSpec,
)
from flowyarn.errors import ProgramError, TypeMismatchError
from flowyarn.records.arrow import columns_from_rows
from flowyarn.records.batch import RecordBatch
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.network.partitioner import Partitioner, create_partitioner

TYPE = Types.ROW_NAMED(["k", "v"], [Types.STRING(), Types.LONG()])


def make(kind: str, channels: int, key: Any = None, custom: Any = None, **more: Any) -> Partitioner:
    spec = PartitionerSpec(PartitionerKind[kind], selector_key(key), custom)
    return create_partitioner(spec, channels, **more)


def spread(partitioner: Partitioner, *batches: RecordBatch) -> dict[int, list[Any]]:
    result: dict[int, list[Any]] = {}
    for batch in batches:
        for channel, share in partitioner.split(batch):
            assert len(share), "a channel's batch is never empty"
            result.setdefault(channel, []).extend(share.rows())
    return result


def rows(values: list[Any]) -> RecordBatch:
    return RecordBatch.from_rows(values)


def columns(values: list[tuple[str, int]]) -> RecordBatch:
    names = pa.array([name for name, _ in values], pa.string())
    numbers = pa.array([number for _, number in values], pa.int64())
    return RecordBatch.from_columns(pa.record_batch([names, numbers], ["k", "v"]), TYPE)


@pytest.mark.parametrize("kind", ["FORWARD", "GLOBAL"])
def test_forward_and_global_partitioners_send_all_records_to_the_first_channel(kind: str) -> None:
    assert spread(make(kind, 3), rows([1, 2])) == {0: [1, 2]}


def test_non_keyed_partitioners_drop_keys_attached_to_a_batch_by_an_earlier_key_by() -> None:
    stale = rows([1, 2]).with_keys(["a", "b"])
    for kind in ("FORWARD", "REBALANCE", "BROADCAST", "SHUFFLE"):
        for _, share in make(kind, 2).split(stale):
            assert share.keys is None, kind


@pytest.mark.parametrize("kind", ["REBALANCE", "RESCALE"])
def test_round_robin_distributes_individual_records(kind: str) -> None:
    partitioner = make(kind, 3, subtask_index=1)
    assert spread(partitioner, rows([0, 1]), rows([2, 3, 4])) == {1: [0, 3], 2: [1, 4], 0: [2]}


@given(st.lists(st.integers(1, 20), max_size=20), st.integers(2, 5))
def test_rebalance_distributes_columnar_batches_evenly(lengths: list[int], channels: int) -> None:
    partitioner = make("REBALANCE", channels)
    counts = Counter[int]()
    seen: list[Any] = []
    for length in lengths:
        batch = columns([("k", i) for i in range(length)])
        for channel, share in partitioner.split(batch):
            assert not share.has_rows
            counts[channel] += len(share)
            seen.extend(row[1] for row in share.rows())
        assert max(counts.values()) - min(counts[i] for i in range(channels)) <= 1
    assert Counter(seen) == Counter(i for length in lengths for i in range(length))


def test_bucket_key_routes_rows_and_columns_by_the_remainder() -> None:
    values = [("a", bucket) for bucket in range(7)]
    for batch in (rows(values), columns(values)):
        shares = spread(make("HASH", 3, BucketKey((1,))), batch)
        assert shares == {channel: batch.rows()[channel::3] for channel in range(3)}


def test_broadcast_sends_batch_to_all_channels() -> None:
    batch = rows([1, 2])
    assert [(channel, share) for channel, share in make("BROADCAST", 2).split(batch)] == [
        (0, batch),
        (1, batch),
    ]


def test_shuffle_partitioner_is_random_but_repeatable_with_the_same_seed() -> None:
    first = spread(make("SHUFFLE", 3, rng=random.Random(7)), rows(list(range(300))))
    repeated = spread(make("SHUFFLE", 3, rng=random.Random(7)), rows(list(range(300))))
    other = spread(make("SHUFFLE", 3, rng=random.Random(8)), rows(list(range(300))))
    assert first == repeated != other
    assert sorted(sum(first.values(), [])) == list(range(300))
    assert all(60 < len(share) < 140 for share in first.values())


def test_shuffle_splits_columnar_batches() -> None:
    batch = columns([("k", i) for i in range(50)])
    result = spread(make("SHUFFLE", 2, rng=random.Random(1)), batch)
    assert sorted(row[1] for share in result.values() for row in share) == list(range(50))


@pytest.mark.parametrize("channels", [2, 3, 7])
def test_hash_partitioner_routes_a_key_to_the_subtask_that_owns_its_key_group(
    channels: int,
) -> None:
    values = [f"key {i % 40}" for i in range(200)]
    partitioner = make("HASH", channels, key=lambda row: row, max_parallelism=128)
    for channel, share in partitioner.split(rows(values)):
        assert share.keys == share.rows()
        for key in share.keys:
            assert subtask_for_key_group(key_group(key, 128), 128, channels) == channel
    assert sum(len(share) for _, share in partitioner.split(rows(values))) == 200


def test_hash_partitioner_copies_a_columnar_batch_only_once_for_all_channels() -> None:
    batch = columns([(f"key {number}", number) for number in range(200)])
    shares = make("HASH", 50, FieldKey(("k",))).split(batch)
    assert len(shares) > 40
    assert len({share.columns().column(1).buffers()[1].address for _, share in shares}) == 1


@pytest.mark.parametrize("fields", [("k",), (0,), ("v",), ("k", "v"), (1, 0)])
@pytest.mark.parametrize("channels", [2, 5])
def test_hash_partitioner_splits_columnar_and_row_batches_identically(
    fields: Any, channels: int
) -> None:
    values = [(f"k{i % 7}", i % 5) for i in range(100)]
    on_columns = make("HASH", channels, key=FieldKey(fields)).split(columns(values))
    on_rows = make("HASH", channels, key=FieldKey(fields)).split(rows(columns(values).rows()))
    assert all(not share.has_rows and share.keys is None for _, share in on_columns)
    assert [(channel, share.rows()) for channel, share in on_columns] == [
        (channel, share.rows()) for channel, share in on_rows
    ]


def test_hash_partitioner_with_a_single_channel_does_not_call_the_key_selector() -> None:
    def key(row: Any) -> Any:
        raise AssertionError("called")

    assert spread(make("HASH", 1, key=key), rows([1])) == {0: [1]}


def test_key_selector_is_called_once_per_record() -> None:
    called = []
    hashed = make("HASH", 2, key=lambda row: called.append(row) or row[0][:1])
    ((_, share),) = hashed.split(rows([("a", i) for i in range(500)]))
    assert share.keys == ["a"] * 500 and called == share.rows()


def test_error_in_an_optimized_key_selector_has_the_user_lambda_in_its_traceback() -> None:
    hashed = make("HASH", 2, key=lambda row: row[0])
    ((_, share),) = hashed.split(rows([("a", i) for i in range(500)]))
    assert share.keys is None
    with pytest.raises(IndexError) as raised:
        hashed.split(rows([("a", 1), ()]))
    assert raised.traceback[-1].name == "<lambda>"


def test_unhashable_key_error_includes_record() -> None:
    with pytest.raises(TypeMismatchError, match="dict") as raised:
        make("HASH", 2, key=lambda row: row if row == 1 else {row: 1}).split(rows([1, "two"]))
    assert "the record: 'two'" in str(raised.value)


def test_hash_partitioner_accepts_key_selector_objects() -> None:
    class First:
        def get_key(self, row: Any) -> Any:
            return row[0]

    ((_, share),) = make("HASH", 2, key=First()).split(rows([("a", 1), ("a", 2)]))
    assert share.rows() == [("a", 1), ("a", 2)]


@pytest.mark.parametrize("kind", [PartitionerKind.HASH, PartitionerKind.CUSTOM])
def test_partitioner_calls_user_functions_inside_the_given_context_manager(
    kind: PartitionerKind,
) -> None:
    inside: list[bool] = []
    entered = False

    class Code:
        """A reusable context manager, like the user code guard of a task."""

        def __enter__(self) -> None:
            nonlocal entered
            entered = True

        def __exit__(self, *_: object) -> None:
            nonlocal entered
            entered = False

    def key(row: Any) -> Any:
        inside.append(entered)
        return row

    custom = (lambda key, n: key % n) if kind is PartitionerKind.CUSTOM else None
    spec = PartitionerSpec(kind, key=key, custom=custom)
    partitioner = create_partitioner(spec, 2, user_code=Code())
    for _ in range(2):
        partitioner.split(RecordBatch.from_rows([1, 2]))
    assert inside == [True] * len(inside) != [] and not entered


def test_custom_partitioner_receives_key_and_partition_count() -> None:
    class Modulo:
        def partition(self, key: int, number: int) -> int:
            return key % number

    for custom in (Modulo(), lambda key, number: key % number):
        partitioner = make("CUSTOM", 3, key=lambda row: row[1], custom=custom)
        assert spread(partitioner, rows([("a", 4), ("b", 3), ("c", 1)])) == {
            1: [("a", 4), ("c", 1)],
            0: [("b", 3)],
        }


@pytest.mark.parametrize("wrong", [3, -1, None, "0"])
@pytest.mark.parametrize("channels", [1, 3])
def test_invalid_custom_partitioner_result_is_rejected(wrong: Any, channels: int) -> None:
    partitioner = make("CUSTOM", channels, key=lambda row: row, custom=lambda key, number: wrong)
    with pytest.raises(ProgramError, match=f"returned {wrong!r} for key 'k'"):
        partitioner.split(rows(["k"]))


def _partitioners() -> list[tuple[str, Callable[[int], Partitioner]]]:
    return [
        ("hash", lambda n: make("HASH", n, key=lambda row: row[1])),
        ("fields", lambda n: make("HASH", n, key=FieldKey((1,)))),
        ("rebalance", lambda n: make("REBALANCE", n)),
        ("shuffle", lambda n: make("SHUFFLE", n, rng=random.Random(3))),
        ("custom", lambda n: make("CUSTOM", n, lambda row: row[1], lambda key, n: key % n)),
    ]


@pytest.mark.extended(except_for=["rows-hash-1"])
@pytest.mark.parametrize("channels", [1, 2, 4])
@pytest.mark.parametrize("name", [name for name, _ in _partitioners()])
@pytest.mark.parametrize("face", [rows, columns])
@given(
    numbers=st.lists(st.integers(0, 9), min_size=1, max_size=30),
    offsets=st.lists(st.integers(0, 30), max_size=12),
)
def test_partitioning_keeps_timestamps_and_watermarks_in_position_relative_to_records(
    channels: int, name: str, face: Any, numbers: list[int], offsets: list[int]
) -> None:
    length = len(numbers)
    values = [(str(i), number) for i, number in enumerate(numbers)]
    marks = tuple((min(o, length), 1000 * o) for o in sorted(offsets))
    batch = face(values).with_timestamps(array("q", range(length)), marks)
    partitioner = dict(_partitioners())[name](channels)
    for _, share in partitioner.split(batch):
        positions = [int(row[0]) for row in share.rows()]
        assert list(share.timestamps or ()) == positions == sorted(positions)
        # On each channel, a watermark follows exactly those records that preceded it in the
        # original batch. Of the watermarks at one position, only the last matters.
        expected = {sum(at < offset for at in positions): timestamp for offset, timestamp in marks}
        assert list(dict(share.watermarks).items()) == list(expected.items())


@pytest.mark.parametrize("fields", [(0,), (0, 1)])
@pytest.mark.parametrize(
    "kind, keys",
    [
        (Types.BIG_INT(), [0, 7, -(10**30)]),
        (Types.BIG_DEC(), [Decimal("1.10"), Decimal("-1e30")]),
        (Types.INSTANT(), [Instant.of_epoch_milli(n) for n in (-1, 0, 5)]),
        (Types.TUPLE([Types.STRING(), Types.LONG()]), [("a", 1), ("b", 2)]),
        (Types.PICKLED_BYTE_ARRAY(), ["a", 1, None]),
    ],
    ids=lambda value: str(value)[:20],
)
def test_key_is_routed_identically_in_row_and_columnar_batches(
    kind: Any, keys: list[Any], fields: tuple[int, ...]
) -> None:
    """These values have different representations in columns and in rows."""
    types = Types.TUPLE([kind, Types.LONG()])
    rows = [(key, n) for n in range(30) for key in keys]
    spec = PartitionerSpec(kind=PartitionerKind.HASH, key=FieldKey(fields))

    def channels(batch: RecordBatch) -> dict[str, int]:
        shares = create_partitioner(spec, 7).split(batch)
        return {repr(row): channel for channel, share in shares for row in share.rows()}

    columns = RecordBatch.from_columns(columns_from_rows(rows, types), types)
    assert channels(columns) == channels(RecordBatch.from_rows(rows, type_info=types))
