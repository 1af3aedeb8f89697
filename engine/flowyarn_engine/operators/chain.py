"""Operator chain: the tree of operators of one vertex, driven by a task as a unit.

The chain builds the operators of a `JobVertex` from their blobs (serialized definitions), connects
their outputs and forwards the task's calls. Between two operators, it does the following once per
batch:

* Converts records to the declared output type where required (see `conversion`).
* Splits a batch at the watermarks embedded in it, unless the operator handles them itself.
* Queues input, in order, for an operator that is suspended (has unfinished work). An operator that
  only signals backpressure (`Operator.full`) still receives its input.
* Holds back input that must be sorted (BATCH mode) until all of it has arrived.
* Copies shared records before passing them to an operator that may mutate them.
* Records which operator raised an exception (`failed_operator`).

The chain is unaware of threads and mailboxes. The task slices large input batches before it passes
them to the chain.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from math import inf
from operator import attrgetter
from typing import Any

from flowyarn.datastream.operator_specs import OperatorBlob
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn_engine.graph.job_graph_pb2 import JobVertex, OperatorDescriptor
from flowyarn_engine.network.elements import ResultPartition
from flowyarn_engine.operators import registry
from flowyarn_engine.operators.chain_node import ChainNode, ChainOutput, PartitionTarget
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    Operator,
    OperatorContext,
    SourceOperator,
)
from flowyarn_engine.state.snapshot import Piece

#: The initial number of records that are converted from Arrow columns to rows at once. The task
#: adjusts the number at run time. More rows would not fit in the CPU cache.
PIECE_ROWS = 1024

# The task reads these flags of all operators several times per batch.
_SUSPENDED, _WAITING = attrgetter("suspended"), attrgetter("waiting")
_FULL, _AWAITS_FLUSH = attrgetter("full"), attrgetter("awaits_flush")

#: Creates an operator's context from its descriptor and blob.
ContextFactory = Callable[[OperatorDescriptor, OperatorBlob], OperatorContext]

#: An output edge of the vertex: (index of the emitting operator, side output tag or "", edge).
PartitionBinding = tuple[int, str, ResultPartition]


class Chain:
    """The chained operators of one subtask.

    The chain is `suspended` while an operator has unfinished work, for example under backpressure.
    The task then passes no input to the chain. It calls `resume()` instead, whenever `available()`
    is true. `finish()` can also suspend the chain.

    Args:
        vertex: The operator tree, parents before children. Operator 0 is the head.
        load_blob: Returns an operator's serialized definition (blob), given the blob's digest.
        make_context: Creates an operator's context. Called once per operator, head first.
        partitions: The vertex's output edges, each with the operator and tag that feed it.
    """

    def __init__(
        self,
        vertex: JobVertex,
        load_blob: Callable[[str], bytes],
        make_context: ContextFactory,
        partitions: Sequence[PartitionBinding],
    ) -> None:
        #: The number of rows per call when columns are converted to rows. Adapted by the task.
        self.piece_rows = PIECE_ROWS
        #: Whether a checkpoint was triggered whose barrier has not arrived yet; set by the task.
        self.expects_barrier = False
        self._nodes: list[ChainNode] = []
        self._is_open = False
        self._blamed: ChainNode | None = None
        self._finishing: Iterator[None] | None = None
        #: Set while the operators emit their pending records before a checkpoint barrier. Contains
        #: the checkpoint ID and an iterator over the remaining `prepare_barrier` calls.
        self._preparing: tuple[int, Iterator[None]] | None = None
        contexts = []
        for descriptor in vertex.operators:
            blob: OperatorBlob = cloudpickle_io.loads(load_blob(descriptor.blob))
            context = make_context(descriptor, blob)
            node = ChainNode(self, descriptor, registry.create(blob.spec))
            node.output = ChainOutput(descriptor.name, blob, context.warn)
            self._nodes.append(node)
            contexts.append(context)
        for descriptor, node in zip(vertex.operators, self._nodes, strict=True):
            if descriptor.parent >= 0:
                self._nodes[descriptor.parent].output.connect(descriptor.parent_tag, node)
        #: The node that feeds each partition.
        self._partitions = {partition: self._nodes[index] for index, _, partition in partitions}
        #: The outputs that determine the vertex's output watermark metric. These are the outputs
        #: that feed an edge, or the last operator's output if the vertex has no output edges.
        self._last = [self._nodes[index].output for index, _, _ in partitions]
        self._last = self._last or [self._nodes[-1].output]
        for index, tag, partition in partitions:
            self._nodes[index].output.connect(tag, PartitionTarget(partition))
        for node, context in zip(self._nodes, contexts, strict=True):
            node.operator.setup(context, node.output)
        self._head = self._nodes[0]
        self._operators = [node.operator for node in self._nodes]
        self._sorts_input = contexts[0].batch
        head = self._head.operator
        #: The head operator if it is a source, otherwise None.
        self.source: SourceOperator[Any] | None = head if isinstance(head, SourceOperator) else None
        self._limiting = [node for node in self._nodes if node.operator.rows_limit < inf]
        #: The functions that could delay a barrier if all records of a batch reached them.
        self._surging = [node for node in self._nodes[1:] if _may_delay_barriers(node.operator)]
        for node in self._surging:
            node.is_timed = node not in self._limiting
        self._by_id = {node.id: node for node in self._nodes}

    # ------------------------------------------------------------------------- status for the task

    @property
    def operators(self) -> dict[str, Operator[Any]]:
        """The operators by id, parents before children."""
        return {node.id: node.operator for node in self._nodes}

    @property
    def failed_operator(self) -> str | None:
        """The name of the operator in which the first exception was raised."""
        return self._blamed.name if self._blamed is not None else None

    @property
    def failed_id_and_operator(self) -> tuple[str, Operator[Any]] | None:
        """The ID and instance of the operator that raised the first exception, if any."""
        return None if self._blamed is None else (self._blamed.id, self._blamed.operator)

    @property
    def suspended(self) -> bool:
        """Whether any operator has unfinished work, which `resume` must complete first."""
        if self._sorts_input:
            return any([node.stuck for node in self._nodes])
        return any(map(_SUSPENDED, self._operators)) or any(map(_WAITING, self._nodes))

    @property
    def awaits_flush(self) -> bool:
        """Whether any operator holds back output until the current burst of input has ended."""
        return any(map(_AWAITS_FLUSH, self._operators))

    @property
    def paused_inputs(self) -> frozenset[int]:
        """The inputs from which the head operator wants no records for now."""
        return self._head.operator.paused_inputs

    def takes_whole_batch(self, columnar: bool) -> bool:
        """Return whether the head operator should receive a batch of that kind without slicing."""
        head = self._head.operator
        return head.buffers_input or (columnar and head.stores_columns)

    @property
    def rows_limit(self) -> float:
        """The number of input records that the chain can accept without delaying a barrier.

        The limit follows from the operators' `rows_limit` and the share of the records that has
        reached them. A filter may stop dropping records at any time, so `surge_limit` also applies.
        """
        if not (self._limiting or self._surging):
            return inf
        records = self.records_of_source if self.source else self._head.records_in
        limits = [node.input_limit(records) for node in self._limiting]
        limits += [node.input_limit(records) for node in self._surging if node.is_slow]
        return max(1, min(limits + [node.surge_limit() for node in self._surging]))

    @property
    def sized_calls_ms(self) -> float:
        """The sum of the operators' `sized_calls_ms`."""
        return sum([node.operator.sized_calls_ms for node in self._limiting])

    @property
    def completes(self) -> bool:
        """Whether an operator's `close` must run to completion so that no results are lost.

        An example is a sink that makes its last commit in `close`, even on cancellation.
        """
        return any([node.operator.completes for node in self._nodes])

    def available(self) -> bool:
        """Return whether every output edge and every operator can accept more records."""
        if any(map(_FULL, self._operators)) and any(map(_FULL, self._nodes)):
            return False
        return all([partition.available() for partition in self._partitions])

    @property
    def is_flushing(self) -> bool:
        """Whether the chain is flushing pending work before a barrier or at the end of input.

        During a flush, the chain ignores backpressure from its operators (`Operator.full`).
        """
        return self._preparing is not None or self._finishing is not None

    @property
    def single_record_mode(self) -> bool:
        """Whether user functions receive one record at a time, because a call may be slow.

        The task sets this property.
        """
        return self._head.operator.single_record_mode

    @single_record_mode.setter
    def single_record_mode(self, enabled: bool) -> None:
        if enabled != self._head.operator.single_record_mode:
            for node in self._nodes:
                node.operator.single_record_mode = enabled

    @property
    def records_of_source(self) -> int:
        """The number of records that the head operator has emitted."""
        return self._head.output.records_out

    def records(self) -> dict[str, tuple[int, int]]:
        """Return (records in, records out) by operator ID."""
        return {node.id: (node.records_in, node.output.records_out) for node in self._nodes}

    def records_by_name(self) -> dict[str, tuple[int, int]]:
        """Return (records in, records out) by operator name.

        If operators share a name, the last operator wins. Flink also keeps only one entry.
        """
        return {node.name: (node.records_in, node.output.records_out) for node in self._nodes}

    def watermarks_by_name(self) -> dict[str, int]:
        """Return the last emitted watermark by operator name (NO_TIMESTAMP if there is none)."""
        return {node.name: node.output.watermark for node in self._nodes}

    def output_watermark(self) -> tuple[int, bool]:
        """Return the vertex's minimum output watermark and whether all outputs are idle.

        Idle outputs are excluded from the minimum unless all outputs are idle.
        """
        active = [output.watermark for output in self._last if not output.idle]
        return min(active or [output.watermark for output in self._last]), not active

    def awaits_event_time(self) -> bool:
        """Return whether any operator holds state that is waiting for a watermark.

        Metrics are also collected from a chain that has failed to open, or never needed to.
        """
        return self._is_open and any(node.operator.awaits_event_time() for node in self._nodes)

    def unfinished(self) -> tuple[tuple[int, int, int, bool], ...]:
        """Return a progress marker for the operators' suspended (unfinished) work.

        The task compares the values before and after `resume` to detect whether it made progress.
        """
        return tuple(
            (
                node.records_in + node.sorting_steps,
                node.output.emitted,
                len(node.waiting),
                node.operator.suspended,
            )
            for node in self._nodes
        )

    def blame(self, node: ChainNode) -> None:
        """Record `node` as the operator that raised an exception, unless one is recorded.

        An exception propagates through the upstream operators that called `node`. Only the first
        report, from the innermost operator, is retained.
        """
        if self._blamed is None:
            self._blamed = node

    def blame_owner(self, action: Callable[[], None]) -> None:
        """Attribute the failure of a callback to the operator that `action` is a method of."""
        owner = getattr(action, "__self__", None)
        for node in self._nodes:
            if node.operator is owner:
                self.blame(node)

    def call_partition(self, partition: ResultPartition, call: Callable[[], None]) -> None:
        """Call a method of a partition, and attribute a failure to the operator that feeds it.

        A partition can defer the key selector and the serialization until it flushes.
        """
        self._partitions[partition].guard(call)

    def clear_failure(self) -> str | None:
        """Reset `failed_operator` so that the task can continue; return its previous value."""
        name, self._blamed = self.failed_operator, None
        return name

    # ----------------------------------------------------------------------------------- lifecycle

    def restore(self, states: Mapping[str, Iterable[Piece]]) -> None:
        """Restore the operators from `states`, which is keyed by operator ID."""
        for operator_id, pieces in states.items():
            node = self._by_id[operator_id]
            node.guard(node.operator.restore, pieces)

    def open(self) -> None:
        """Open the operators in reverse order, so that none receives records before it is open."""
        for node in reversed(self._nodes):
            node.guard(node.operator.open)
        self._is_open = True

    def close(self) -> None:
        """Close every operator, even if some fail, then raise the first error."""
        self._is_open = False
        first_error: BaseException | None = None
        for node in self._nodes:
            if node.closed:
                continue
            node.closed = True
            try:
                node.guard(node.operator.close)
            except BaseException as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error

    # ------------------------------------------------------------------------------- records

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Process a batch from one input of the head operator."""
        self._head.take(batch, input_index)

    def inject_batch(self, operator_id: str, batch: RecordBatch, input_index: int = 0) -> None:
        """Pass a batch directly to an operator, as if its upstream operator had emitted it."""
        self._by_id[operator_id].take(batch, input_index)

    def process_watermark(self, timestamp_ms: int) -> None:
        """Advance event time to `timestamp_ms`, the minimum over the head operator's inputs."""
        self._head.take_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """Notify the chain that all inputs became idle or that an input is active again."""
        self._head.take_status(idle)

    def poll(self, max_rows: int) -> str:
        """Poll the source at the head for records and return a `PollStatus`."""
        source = self.source
        assert source is not None, "polled without a source"
        if self._limiting or self._surging:
            source.batch_rows_max = self.rows_limit
            max_rows = int(min(max_rows, source.batch_rows_max))
        status: str = self._head.guard(source.poll, max_rows)
        return status

    def stop(self) -> None:
        """Stop the source as if its input had ended."""
        source = self.source
        assert source is not None, "stopped without a source"
        self._head.guard(source.stop)

    def advance_processing_time(self, operator_id: str, now_ms: int) -> None:
        """Notify an operator that a processing-time timer that it registered is due."""
        node = self._by_id[operator_id]
        node.guard(node.operator.advance_processing_time, now_ms)

    def on_deadline(self, operator_id: str, monotonic_ms: float) -> None:
        """Notify an operator that a deadline that it registered has passed."""
        node = self._by_id[operator_id]
        node.guard(node.operator.on_deadline, monotonic_ms)

    def maintain_state(self) -> bool:
        """Let the operators do background work on their state, and return whether more is ready."""
        is_between_batches = not self.suspended
        return any(
            [
                node.guard(node.operator.maintain_state, is_between_batches)
                for node in self._nodes
                if not node.closed
            ]
        )

    def flush(self) -> None:
        """Let the operators emit the output that they hold back, until the chain is suspended."""
        for node in self._nodes:
            if node.operator.awaits_flush and not self.suspended:
                node.operator.awaits_flush = False
                node.guard(node.operator.flush)

    def handle_event(self, operator_id: str, payload: bytes) -> None:
        """Deliver a coordinator event to an operator."""
        node = self._by_id[operator_id]
        node.guard(node.operator.handle_event, payload)

    def resume(self) -> None:
        """Continue the operators' unfinished work while their outputs are not backpressured.

        The operators are resumed from the last to the first.
        """
        for node in reversed(self._nodes):
            if node.stuck:
                if not node.output.available():
                    return
                node.resume()
                if node.stuck:
                    return

    # --------------------------------------------------------------------------- checkpoints

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> bool:
        """Let the operators emit the records that must precede a checkpoint barrier.

        Each operator's `prepare_barrier` is called, starting at the head of the chain. The records
        that an operator emits reach the downstream operators before those are called.

        Returns:
            True if `snapshot` can be called next. False if an operator has unfinished work. The
            caller must then `resume` the chain and call this method again.
        """
        if self._preparing is None or self._preparing[0] != checkpoint.checkpoint_id:
            self._preparing = checkpoint.checkpoint_id, self._barrier_steps(checkpoint)
        return not self.suspended and all(not self.suspended for _ in self._preparing[1])

    def _barrier_steps(self, checkpoint: CheckpointRequest) -> Iterator[None]:
        waited = True
        while waited:
            # While the chain is suspended, the task runs mailbox actions. An action may emit
            # records to an operator whose `prepare_barrier` was already called. After a suspension,
            # `prepare_barrier` is therefore called again on all operators.
            waited = False
            for node in self._nodes:
                node.guard(node.operator.prepare_barrier, checkpoint)
                waited = waited or self.suspended
                yield

    def snapshot(self, checkpoint: CheckpointRequest) -> dict[str, Iterator[Piece]]:
        """Snapshot every operator and return lazy iterators over their state, by operator ID."""
        self._preparing = None
        return {
            node.id: self._guarded(node, node.guard(node.operator.snapshot, checkpoint))
            for node in self._nodes
        }

    @staticmethod
    def _guarded(node: ChainNode, pieces: Iterator[Piece]) -> Iterator[Piece]:
        while (piece := node.guard(next, pieces, None)) is not None:
            yield piece

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Notify the operators that a checkpoint completed or was aborted.

        An abort may arrive before the checkpoint's barrier has passed.
        """
        if not completed:
            self._preparing = None
        for node in self._nodes:
            node.guard(node.operator.notify_checkpoint, checkpoint_id, completed)

    # ----------------------------------------------------------------------------------- end

    def end_input(self, input_index: int) -> None:
        """Signal the end of one input of the head operator."""
        self._head.guard(self._head.operator.end_input, input_index)

    def finish(self) -> bool:
        """Let the operators emit their remaining records, head first, after all inputs have ended.

        Returns:
            True when done. False if the chain is suspended, in which case the caller must resume it
            and call this method again.
        """
        if self._finishing is None:
            self._finishing = self._finish_steps()
        return all(not self.suspended for _ in self._finishing)

    def _finish_steps(self) -> Iterator[None]:
        for node in self._nodes:
            if node is not self._head:
                node.guard(node.operator.end_input, 0)
                yield
            if node.operator.sorted_input is not None:
                node.operator.sorted_input.end()
                yield
                node.guard(node.operator.process_watermark, node.held_watermark)
                yield
            node.guard(node.operator.finish)
            yield
            if isinstance(node.operator, SourceOperator):
                node.output.emit_watermark(MAX_WATERMARK)
                yield


def _may_delay_barriers(operator: Operator[Any]) -> bool:
    """Return whether a barrier waits for a user function of the operator that may be slow."""
    if not operator.context.task.checkpointed or operator.snapshots_input:
        return False
    # A function that can be vectorized is a simple expression.
    return (operator.calls_functions and not operator.tries_columns) or operator.rows_limit < inf
