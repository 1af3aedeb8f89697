from __future__ import annotations

import random
import threading
from array import array
from collections.abc import Callable
from decimal import Decimal
from typing import Any

import pytest

from flowyarn.common import Row, RowKind, Types
from flowyarn.records.batch import RecordBatch, join
from flowyarn_engine.network import packed_rows
from flowyarn_engine.network.codec import Decoder, Encoder
from flowyarn_engine.network.elements import Batch, PackedRows
from flowyarn_engine.network.packed_rows import PIECE_BYTES_MAX, pack_rows, should_pack
from flowyarn_engine.taskmanager.task.input_merger import InputMerger

RECORDS: list[Callable[[int], Any]] = [
    lambda number: {"id": number, "tags": ["ä", None]},
    lambda number: (number, Decimal(number)),
    lambda number: Row(id=number),
    lambda number: Row.of_kind(RowKind(number % 4), number),
    lambda number: None,
]


def transferred(batch: Batch) -> Batch:
    decoder = Decoder()
    *_, result = [
        decoder.decode(frame.kind, frame.flags, frame.records, b"".join(frame.parts))
        for frame in Encoder().encode(batch)
    ]
    assert isinstance(result, Batch)
    return result


def random_batch(rng: random.Random, form: int) -> RecordBatch:
    """Return a row batch. The bits of `form` select its optional parts."""
    numbers = rng.sample(range(1_000), rng.randint(1, 5))
    return RecordBatch(
        list(map(rng.choice(RECORDS), numbers)),
        None,
        array("q", numbers) if form & 1 else None,
        list(map(str, numbers)) if form & 2 else None,
        Types.PICKLED_BYTE_ARRAY() if form & 4 else None,
        ((rng.randint(0, len(numbers)), numbers[0]),) * rng.randrange(2),
        private=bool(form & 8),
    )


def contents(batch: RecordBatch) -> tuple[Any, ...]:
    metadata = batch.timestamps, batch.keys, batch.type_info, batch.watermarks, batch.private
    return batch.rows(), *metadata


@pytest.mark.parametrize("is_compiled", [True, False])
@pytest.mark.parametrize("form", range(16))
def test_consumer_merges_packed_rows_to_their_concatenation(
    form: int, is_compiled: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not is_compiled:
        monkeypatch.setattr(packed_rows, "_PICKLER", None)
    rng, merger = random.Random(form), InputMerger()
    batches = [random_batch(rng, form) for _ in range(30)]
    for channel, share in enumerate(map(pack_rows, batches)):
        assert isinstance(share, PackedRows)
        merger.add(channel, transferred(share))
    assert list(map(contents, merger.batches())) == [contents(join(batches))]


def test_packed_rows_of_different_forms_stay_separate() -> None:
    rng, merger = random.Random(0), InputMerger()
    batches = [random_batch(rng, form).with_watermarks() for form in range(16)]
    for channel, share in enumerate(map(pack_rows, batches)):
        merger.add(channel, transferred(share))
    assert list(map(contents, merger.batches())) == list(map(contents, batches))


@pytest.mark.parametrize(
    "record",
    [bytes(PIECE_BYTES_MAX), type("Local", (), {})(), threading.Lock()],
    ids=["large", "local-class", "unpicklable"],
)
def test_unsuitable_records_are_not_packed(record: Any) -> None:
    assert not should_pack(RecordBatch.from_rows([1, record, 3]))
    assert not should_pack(RecordBatch.from_rows([1], keys=[record]))
    missed = RecordBatch.from_rows([1, record, 3, 4])
    assert should_pack(missed) and pack_rows(missed) is missed
