"""The result partition of a blocking edge, which writes a shuffle file (see `layout.py`)."""

from __future__ import annotations

import random
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import BinaryIO, Final

from flowyarn.datastream.transformations import PartitionerKind, PartitionerSpec
from flowyarn.errors import ClusterUnreachableError, FlowyarnError
from flowyarn.io.filesystems import join as join_path
from flowyarn.io.filesystems import writing
from flowyarn.records.batch import RecordBatch, join
from flowyarn_engine.checkpoint.files import files_of, write_all
from flowyarn_engine.network.batch_buffer import approximate_bytes, can_merge
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.elements import ControlElement
from flowyarn_engine.network.partitioner import Partitioner, Share, create_partitioner
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.shuffle.layout import encode_block, encode_index

#: Records are collected until each subpartition gets about `BLOCK_BYTES`, because every block has
#: a fixed cost. The limits apply to all subpartitions together.
BLOCK_BYTES: Final = 128 << 10
COLLECTED_BYTES_MIN: Final = 1 << 20
COLLECTED_BYTES_MAX: Final = 8 << 20
#: The compressed size of a spill. Larger spills need more memory, and smaller ones more reads.
SPILL_BYTES: Final = 16 << 20

_PURPOSE: Final = (
    "the stages of a batch job exchange data through files in this directory, which all "
    "TaskManagers must share; with execution.batch-shuffle-mode set to ALL_EXCHANGES_PIPELINED, "
    "the job needs no such files"
)
#: The multiples of this number, modulo 1, are spread evenly over the unit interval.
_GOLDEN_RATIO: Final = (1 + 5**0.5) / 2
_UNKEYED: Final = (PartitionerKind.REBALANCE, PartitionerKind.RESCALE, PartitionerKind.SHUFFLE)


def create_writer(
    output: pb.ShuffleOutput,
    attempt: pb.ExecutionAttempt,
    spec: PartitionerSpec,
    user_code: AbstractContextManager[None],
) -> ShuffleWriter:
    """Create the writer of an attempt. The partitioner calls user functions inside `user_code`."""
    rng = random.Random(f"{attempt.id}/{output.edge}")
    partitioner: Partitioner
    if output.is_adaptive and spec.kind in _UNKEYED:
        partitioner = ContiguousPartitioner(output.subpartitions, rng)
    else:
        partitioner = create_partitioner(
            spec,
            output.subpartitions,
            subtask_index=attempt.subtask_index,
            max_parallelism=output.key_groups,
            rng=rng,
            user_code=user_code,
        )
    name = f"{attempt.subtask_index}-{attempt.attempt_number}"
    return ShuffleWriter(output, name, partitioner, spec.combiner and spec.combiner(True))


class ContiguousPartitioner:
    """Rebalances records among consumers that may each read several subpartitions.

    Each subpartition gets a contiguous slice of a batch. Round-robin would reorder the records for
    a single consumer, and so change the output of a small job. The slice boundaries are rounded
    differently for each batch, so that batches of one record also reach all subpartitions.
    """

    def __init__(self, subpartitions: int, rng: random.Random) -> None:
        self._subpartitions = subpartitions
        self._phase = rng.random()

    def split(self, batch: RecordBatch) -> Sequence[Share]:
        """Cut the batch into slices of about equal length."""
        batch, count = batch.with_keys(None), self._subpartitions
        self._phase = (self._phase + _GOLDEN_RATIO) % 1
        shift = int(self._phase * count)
        bounds = [(len(batch) * index + shift) // count for index in range(count + 1)]
        return [
            (index, batch.slice(bounds[index], bounds[index + 1] - bounds[index]))
            for index in range(count)
            if bounds[index] < bounds[index + 1]
        ]


class ShuffleWriter:
    """A `ResultPartition` that writes to a file on the task's thread, and never backpressures.

    Watermarks are dropped, because event time in a batch job advances only at the end of the input.

    Args:
        output: The description of the file.
        name: The name of the file, which is unique to the attempt.
        partitioner: Assigns records to subpartitions.
        combine: Pre-aggregates each batch before it is partitioned. See `PartitionerSpec.combiner`.

    Attributes:
        result: The description of the complete file, once the partition is closed.
    """

    by_pace = False
    awaits_idle = False

    def __init__(
        self,
        output: pb.ShuffleOutput,
        name: str,
        partitioner: Partitioner,
        combine: Callable[[RecordBatch], RecordBatch] | None = None,
    ) -> None:
        self.records_out = 0
        self.result = pb.ShuffleResult(edge=output.edge)
        self._output = output
        self._name = name
        self._path = join_path(output.directory, name)
        self._partitioner = partitioner
        self._combine = combine
        self._collected: list[RecordBatch] = []
        self._collected_bytes = 0
        target_bytes = output.subpartitions * BLOCK_BYTES
        self._enough_bytes = min(max(target_bytes, COLLECTED_BYTES_MIN), COLLECTED_BYTES_MAX)
        #: The blocks of the next spill by subpartition, and their total size.
        self._blocks: list[list[bytes]] = [[] for _ in range(output.subpartitions)]
        self._block_bytes = 0
        #: For each spill, the start offset of each subpartition, followed by the end offset.
        self._offsets: list[array[int]] = []
        self._file: BinaryIO | None = None

    @property
    def bytes_out(self) -> int:
        """The size of the encoded records before compression."""
        return self.result.bytes

    def emit(self, batch: RecordBatch) -> None:
        """Collect the records, and write a spill if enough have accumulated.

        Raises:
            FlowyarnError: If the file cannot be written, or a record cannot be serialized.
        """
        if self._combine is not None and len(batch):
            batch = self._combine(batch)
        if not len(batch):
            return
        self.records_out += len(batch)
        batch = batch.with_watermarks().with_keys(None)
        if self._collected and not can_merge(self._collected[0], batch):
            self._partition_collected()
        self._collected.append(batch)
        self._collected_bytes += approximate_bytes(batch)
        if self._collected_bytes >= self._enough_bytes:
            self._partition_collected()
        if self._block_bytes >= SPILL_BYTES:
            self._write(self._take_spill())

    def close(self, *, discard: bool) -> None:
        """Complete the result, or delete the file if `discard` is true.

        Raises:
            FlowyarnError: If the result cannot be completed.
        """
        if discard:
            self._discard()
            return
        self._partition_collected()
        parts = self._take_spill() if self._block_bytes else []
        parts.append(encode_index(self._offsets))
        self.result.spills = len(self._offsets)
        if self._file is None and sum(map(len, parts)) <= self._output.inline_bytes_max:
            self.result.inline = b"".join(parts)
            return
        self._write(parts)
        assert self._file is not None, "writing opens the file"
        with self._explained():
            self._file.close()
        self._file, self.result.file = None, self._name

    def _partition_collected(self) -> None:
        if not self._collected:
            return
        batch, self._collected, self._collected_bytes = join(self._collected), [], 0
        for subpartition, share in self._partitioner.split(batch):
            block, size = encode_block(share)
            self._blocks[subpartition].append(block)
            self._block_bytes += len(block)
            self.result.bytes += size

    def _take_spill(self) -> list[bytes]:
        """Return the blocks in the order of the subpartitions, and add them to the index."""
        offsets, parts = array("q", [self.result.index_offset]), []
        for blocks in self._blocks:
            offsets.append(offsets[-1] + sum(map(len, blocks)))
            parts += blocks
            blocks.clear()
        self._offsets.append(offsets)
        self.result.index_offset, self._block_bytes = offsets[-1], 0
        return parts

    def _write(self, parts: Sequence[bytes]) -> None:
        with self._explained():
            if self._file is None:
                self._file = self._create()
            for part in parts:
                write_all(self._file, part)

    def _create(self) -> BinaryIO:
        files = files_of(self._path, durable=False)
        try:
            # The parent is not created, so a task that has outlived its job leaves no files.
            files.make_directory(self._output.directory)
        except FlowyarnError:
            if not files.exists(self._output.directory):
                raise
        return files.open_new(self._path)

    @contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            with writing(self._path):
                yield
        except FlowyarnError as error:
            if not isinstance(error, ClusterUnreachableError):
                error.detail = "\n".join(filter(None, (error.detail, _PURPOSE)))
            raise

    def _discard(self) -> None:
        file, self._file, self._collected, self._blocks = self._file, None, [], []
        if file is not None:
            # The JobManager removes the directory later, but a full quota needs the space now.
            with suppress(FlowyarnError, OSError):
                files_of(self._path).remove(self._path)
            with suppress(FlowyarnError, OSError):
                file.close()

    # A file has no consumer to wake or to wait for, so the remaining methods are trivial.

    def broadcast(self, element: ControlElement) -> None:
        """Drop a control element. The reader emits the final watermark and the end of input."""

    def available(self) -> bool:
        """Return true, because `emit` blocks while it writes."""
        return True

    def check_connections(self) -> None:
        """Do nothing, because `emit` and `close` raise the errors."""

    def batch_rows(self) -> int:
        """Return the largest batch size, because latency does not matter."""
        return ROWS_MAX

    def flush(self) -> None:
        """Do nothing, because no consumer reads the file before it is closed."""

    def pass_on(self) -> None:
        """Do nothing. See `flush`."""

    def next_flush_ms(self) -> float | None:
        """Return None. See `flush`."""
        return None

    def on_available(self, wake: Callable[[], None]) -> None:
        """Do nothing, because the partition is always available."""
