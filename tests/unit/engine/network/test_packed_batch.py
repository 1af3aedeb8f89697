"""Packed batches carry the same records as Arrow's own slices."""

from __future__ import annotations

import random
from array import array
from decimal import Decimal
from itertools import pairwise
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Types
from flowyarn.datastream.transformations import PartitionerKind, PartitionerSpec
from flowyarn.records.batch import RecordBatch, join
from flowyarn_engine.network.batch_buffer import arrow_data
from flowyarn_engine.network.codec import Decoder, Encoder
from flowyarn_engine.network.elements import PackedBatch
from flowyarn_engine.network.packed_batch import can_pack, pack, unpack
from flowyarn_engine.network.partitioner import create_partitioner

VALUES: dict[pa.DataType, list[Any]] = {
    pa.bool_(): [True, False],
    pa.int8(): [-128, 0, 7],
    pa.int64(): [-(2**63), 1, 2**63 - 1],
    pa.float32(): [-0.0, 1.5, float("inf")],
    pa.date32(): [0, 20_000],
    pa.timestamp("us", "UTC"): [-1, 10**15],
    pa.decimal128(30, 2): [Decimal("-0.01"), Decimal(10**25)],
    pa.string(): ["", "a", "ü" * 40],
    pa.binary(): [b"", b"\0\1"],
}


def random_type(rng: random.Random, depth: int = 3) -> pa.DataType:
    match rng.randrange(6) if depth else None:
        case 0:
            return pa.list_(random_type(rng, depth - 1))
        case 1:
            return pa.map_(pa.string(), random_type(rng, depth - 1))
        case 2:
            return pa.struct(
                {name: random_type(rng, depth - 1) for name in "abc"[: rng.randrange(4)]}
            )
    return rng.choice(list(VALUES))


def random_value(rng: random.Random, kind: pa.DataType, null_share: float) -> Any:
    if rng.random() < null_share:
        return None
    count = rng.randrange(3)
    if pa.types.is_map(kind):
        return [(str(key), random_value(rng, kind.item_type, null_share)) for key in range(count)]
    if pa.types.is_list(kind):
        return [random_value(rng, kind.value_type, null_share) for _ in range(count)]
    if pa.types.is_struct(kind):
        return {field.name: random_value(rng, field.type, null_share) for field in kind}
    return rng.choice(VALUES[kind])


def transferred(batch: PackedBatch) -> PackedBatch:
    decoder = Decoder()
    *_, result = [
        decoder.decode(frame.kind, frame.flags, frame.records, b"".join(frame.parts))
        for frame in Encoder().encode(batch)
    ]
    assert isinstance(result, PackedBatch)
    return result


@pytest.mark.parametrize("seed", range(60))
def test_parts_of_several_producers_unpack_to_their_concatenation(seed: int) -> None:
    rng = random.Random(seed)
    schema = pa.schema({f"f{index}": random_type(rng) for index in range(rng.randint(1, 4))})
    assert all(map(can_pack, schema.types))
    pairs: list[tuple[PackedBatch, RecordBatch]] = []
    for null_share in (0, 0.3, 1):
        values = [[random_value(rng, kind, null_share) for _ in range(40)] for kind in schema.types]
        data = pa.record_batch(values, schema).slice(rng.randrange(20), 20)
        times = array("q", rng.sample(range(100), 20)) if seed % 2 else None
        columns, changelog = (data, None) if seed % 3 else (None, data)
        batch = RecordBatch(None, columns, times, changelog=changelog)
        bounds = [0, *sorted(rng.sample(range(1, 20), 5)), 20]
        watermarks = [((1, start),) * rng.randrange(2) for start in bounds[1:]]
        for part, (start, end) in zip(
            pack(batch, bounds, watermarks), pairwise(bounds), strict=True
        ):
            expected = batch.slice(start, end - start).with_watermarks(watermarks.pop(0))
            pairs.append((transferred(part), expected))
    parts, slices = zip(*rng.sample(pairs, rng.choice((1, 2, 12))), strict=True)
    actual, expected = unpack(parts), join(slices)
    arrow_data(actual).validate(full=True)
    assert arrow_data(actual) == arrow_data(expected)
    assert actual.has_changelog == expected.has_changelog
    assert (actual.timestamps, actual.watermarks) == (expected.timestamps, expected.watermarks)


@pytest.mark.parametrize(
    ("channels", "column", "form"),
    [
        (128, pa.array(["a"] * 200), PackedBatch),
        (8, pa.array(["a"] * 200), RecordBatch),
        (128, pa.array(["a"] * 3), RecordBatch),
        (128, pa.array(["a"] * 50_000), RecordBatch),
        (128, pa.array(["a" * 50_000] * 20), RecordBatch),
        (128, pa.array(["a"] * 200).dictionary_encode(), RecordBatch),
    ],
    ids=["scattered", "few-channels", "few-shares", "many-rows", "large-rows", "dictionary"],
)
def test_partitioner_packs_only_many_small_shares(channels: int, column: Any, form: type) -> None:
    partitioner = create_partitioner(PartitionerSpec(PartitionerKind.SHUFFLE), channels)
    batch = RecordBatch.from_columns(pa.record_batch([column], ["f0"]), Types.STRING())
    shares = [share for _, share in partitioner.split(batch)]
    assert set(map(type, shares)) == {form} and sum(map(len, shares)) == len(column)
