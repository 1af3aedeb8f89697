"""Shuffle files, written and read back on the local file system."""

from __future__ import annotations

import queue
import random
import tracemalloc
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest

from flowyarn.common import Types
from flowyarn.datastream.transformations import BucketKey, PartitionerKind, PartitionerSpec
from flowyarn.errors import FlowyarnError, ShuffleDataLostError
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.network.elements import EndOfInput, PackedBatch, Watermark
from flowyarn_engine.network.packed_batch import unpack
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.shuffle import reader, writer

_TYPE = Types.TUPLE([Types.INT(), Types.LONG(), Types.STRING()])
_BY_BUCKET = PartitionerSpec(PartitionerKind.HASH, BucketKey((0,)))


def open_writer(directory: Path, producer: int, subpartitions: int, inline: int = 0) -> Any:
    output = pb.ShuffleOutput(
        directory=str(directory), subpartitions=subpartitions, inline_bytes_max=inline
    )
    attempt = pb.ExecutionAttempt(subtask_index=producer)
    return writer.create_writer(output, attempt, _BY_BUCKET, nullcontext())


def batch_of(rows: list[tuple[int, int, str]], is_columnar: bool) -> RecordBatch:
    batch = RecordBatch.from_rows(rows, type_info=_TYPE)
    columns: pa.RecordBatch = batch.columns()
    return RecordBatch(None, columns, type_info=_TYPE) if is_columnar else batch


def elements(directory: Path, results: Sequence[pb.ShuffleResult], first: int, end: int) -> Any:
    source = pb.ShuffleInput(
        directory=str(directory), results=results, first_subpartition=first, end_subpartition=end
    )
    channel, signals = reader.ShuffleReader(source), queue.SimpleQueue[Exception | None]()
    channel.start(lambda: signals.put(None), signals.put)
    while True:
        if error := signals.get(timeout=60):
            raise error
        if isinstance(element := channel.take(), EndOfInput):
            return
        yield unpack([element]) if isinstance(element, PackedBatch) else element


@pytest.mark.parametrize("seed", range(20))
def test_consumers_read_their_subpartitions_in_order(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    rng = random.Random(seed)
    monkeypatch.setattr(writer, "SPILL_BYTES", rng.choice((1, 50_000, 1 << 24)))
    monkeypatch.setattr(writer, "COLLECTED_BYTES_MAX", rng.choice((1, 1 << 20)))
    monkeypatch.setattr(reader, "READ_BYTES", rng.choice((999, 1 << 20)))
    subpartitions, directory = rng.choice((1, 3, 128)), tmp_path / "edge"
    written: list[tuple[int, int, str]] = []
    results = []
    for producer in range(rng.randrange(1, 4)):
        output = open_writer(directory, producer, subpartitions, inline=rng.choice((0, 20_000)))
        for _ in range(rng.randrange(6)):
            count, start = rng.choice((1, 30, 3000)), len(written)
            written += [
                (rng.randrange(999), start + n, "x" * rng.randrange(50)) for n in range(count)
            ]
            output.emit(batch_of(written[start:], is_columnar=rng.random() < 0.5))
        output.close(discard=False)
        results.append(output.result)
    first = rng.randrange(subpartitions)
    end = rng.randrange(first, subpartitions) + 1
    *batches, watermark = elements(directory, results, first, end)
    assert watermark == Watermark(MAX_WATERMARK)
    rows = [row for batch in batches for row in batch.rows()]
    expected = [row for row in written if first <= row[0] % subpartitions < end]
    # A stable sort by bucket leaves the order within each bucket to be compared.
    assert sorted(rows, key=lambda row: row[0]) == sorted(expected, key=lambda row: row[0])
    assert len(list(directory.glob("*"))) == sum(bool(result.file) for result in results)


def test_memory_does_not_grow_with_the_file(tmp_path: Path) -> None:
    rng, directory = random.Random(1), tmp_path / "edge"
    batch = batch_of([(n, n, rng.randbytes(2000).hex()) for n in range(256)], is_columnar=True)
    tracemalloc.start()
    try:
        output = open_writer(directory, 0, 4)
        for _ in range(300):
            output.emit(batch)
        output.close(discard=False)
        read = [len(item) for item in elements(directory, [output.result], 0, 4) if item != _END]
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert sum(read) == 300 * 256
    assert output.result.index_offset > 10 * writer.SPILL_BYTES
    assert peak_bytes < 2 * writer.SPILL_BYTES


_END = Watermark(MAX_WATERMARK)


@pytest.mark.parametrize("damage", ["does not exist", "is truncated"])
def test_damaged_file_is_reported_as_lost(tmp_path: Path, damage: str) -> None:
    output = open_writer(tmp_path, 0, 1)
    output.emit(batch_of([(1, 2, "a")], is_columnar=False))
    output.close(discard=False)
    path = tmp_path / output.result.file
    path.unlink() if damage == "does not exist" else path.write_bytes(b"short")
    with pytest.raises(ShuffleDataLostError, match=damage):
        list(elements(tmp_path, [output.result], 0, 1))


def test_task_that_outlives_its_job_creates_no_directory(tmp_path: Path) -> None:
    output = open_writer(tmp_path / "removed" / "edge", 0, 1)
    output.emit(batch_of([(1, 2, "a")], is_columnar=False))
    with pytest.raises(FlowyarnError, match="exchange data through files"):
        output.close(discard=False)
    assert not list(tmp_path.iterdir())


def test_batches_of_one_record_are_spread_over_all_consumers() -> None:
    partitioner = writer.ContiguousPartitioner(128, random.Random(0))
    batch = batch_of([(1, 1, "x")], is_columnar=False)
    consumers = [partitioner.split(batch)[0][0] // 16 for _ in range(80)]
    assert all(8 <= consumers.count(consumer) <= 12 for consumer in range(8))
