"""A vertex's tree of operators, as one thing that a task feeds.

The chain builds the operators of a `JobVertex` from their blobs, joins them by their outputs and
passes on what the task gives it. What lies between two operators happens here, once a batch:

* records are converted to the declared output type where somebody needs it (see `conversion`);
* a batch with watermark marks is cut before an operator that does not handle marks itself;
* what is emitted to a suspended operator waits in front of it, in order; a full one takes it;
* where an operator wants its input sorted (BATCH mode), it is given nothing before all is there;
* an operator that may change records gets such as nobody else has;
* whichever operator raised is remembered (`failed_operator`).

The chain knows nothing of threads, mailboxes or sub-batches: the task cuts those.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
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

#: Columns are turned into this many rows at once, until the task knows better: more rows than that
#: fall out of the processor's cache.
PIECE_ROWS = 1024

#: Makes the context of one operator: (its descriptor, its blob) -> context.
ContextFactory = Callable[[OperatorDescriptor, OperatorBlob], OperatorContext]

#: An output edge of the vertex: (index of the operator that emits, side-output tag or "", edge).
PartitionBinding = tuple[int, str, ResultPartition]


class Chain:
    """The operators of one subtask.

    Args:
        vertex: the tree, parents before children; operator 0 is the head.
        load_blob: gives the bytes of a blob by its digest.
        make_context: makes each operator's context; called once an operator, head first.
        partitions: the vertex's output edges, each with the operator and the tag that feeds it.

    After `suspended` turned True the task gives the chain nothing but `resume()` (when
    `available()`) until it is False again. `finish()` may suspend too: see there.
    """

    def __init__(
        self,
        vertex: JobVertex,
        load_blob: Callable[[str], bytes],
        make_context: ContextFactory,
        partitions: Sequence[PartitionBinding],
    ) -> None:
        #: How many rows an operator gets at once where columns become rows; the task adapts it.
        self.piece_rows = PIECE_ROWS
        #: Whether a checkpoint was triggered whose barrier has not arrived yet; set by the task.
        self.expects_barrier = False
        self._nodes: list[ChainNode] = []
        self._blamed: ChainNode | None = None
        self._finishing: Iterator[None] | None = None
        #: The checkpoint whose barrier is about to pass, and the steps by which operators prepare
        #: for it.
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
        self._partitions = [partition for _, _, partition in partitions]
        #: The outputs whose records leave the vertex, for its metrics. A vertex that ends in a sink
        #: has no such output, so the sink's own is counted.
        self._last = [self._nodes[index].output for index, _, _ in partitions]
        self._last = self._last or [self._nodes[-1].output]
        for index, tag, partition in partitions:
            self._nodes[index].output.connect(tag, PartitionTarget(partition))
        for node, context in zip(self._nodes, contexts, strict=True):
            node.operator.setup(context, node.output)
        self._head = self._nodes[0]
        self._by_id = {node.id: node for node in self._nodes}

    # -------------------------------------------------------------------- what the task asks

    @property
    def operators(self) -> dict[str, Operator[Any]]:
        """The operators by id, parents before children."""
        return {node.id: node.operator for node in self._nodes}

    @property
    def source(self) -> SourceOperator[Any] | None:
        """The head, where it is a source."""
        head = self._head.operator
        return head if isinstance(head, SourceOperator) else None

    @property
    def failed_operator(self) -> str | None:
        """The name of the operator in which the first exception was raised."""
        return self._blamed.name if self._blamed is not None else None

    @property
    def failed_step(self) -> tuple[str, Operator[Any]] | None:
        """That operator with its id."""
        return None if self._blamed is None else (self._blamed.id, self._blamed.operator)

    @property
    def suspended(self) -> bool:
        """Whether some operator holds unfinished work: only `resume` may be called."""
        return any([node.stuck for node in self._nodes])

    @property
    def completes(self) -> bool:
        """Whether closing it completes results that would be lost."""
        return any([node.operator.completes for node in self._nodes])

    def available(self) -> bool:
        """Whether every output edge and every operator has room."""
        if any([node.operator.full for node in self._nodes]) and any(
            [node.full for node in self._nodes]
        ):
            return False
        return all([partition.available() for partition in self._partitions])

    @property
    def settles(self) -> bool:
        """Whether what is half done is brought to an end, for a barrier or as the last thing.

        It is not much: full operators take it.
        """
        return self._preparing is not None or self._finishing is not None

    @property
    def single_record_mode(self) -> bool:
        """Whether functions get their records one at a time; set by the task."""
        return self._head.operator.single_record_mode

    @single_record_mode.setter
    def single_record_mode(self, singly: bool) -> None:
        if singly != self._head.operator.single_record_mode:
            for node in self._nodes:
                node.operator.single_record_mode = singly

    @property
    def records_of_source(self) -> int:
        """Records that the head emitted so far."""
        return self._head.output.records_out

    def records(self) -> dict[str, tuple[int, int]]:
        """Operator id -> (records taken, records emitted) so far."""
        return {node.id: (node.records_in, node.output.records_out) for node in self._nodes}

    def records_by_name(self) -> dict[str, tuple[int, int]]:
        """The same by name; of operators that share one, the last (Flink keeps one too)."""
        return {node.name: (node.records_in, node.output.records_out) for node in self._nodes}

    def watermarks_by_name(self) -> dict[str, int]:
        """Operator name -> the last watermark that it sent, NO_TIMESTAMP before the first."""
        return {node.name: node.output.watermark for node in self._nodes}

    def output_watermark(self) -> tuple[int, bool]:
        """The least watermark that the vertex sent last, and whether all its outputs are idle.

        One that is idle holds nobody back, and does not count beside others.
        """
        active = [output.watermark for output in self._last if not output.idle]
        return min(active or [output.watermark for output in self._last]), not active

    def awaits_event_time(self) -> bool:
        """Whether an operator keeps what ends by a watermark."""
        return any(node.operator.awaits_event_time() for node in self._nodes)

    def unfinished(self) -> tuple[tuple[int, int, int, bool], ...]:
        """How far suspended work has come: not equal to what it was before, if it moved at all."""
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
        """Remember where an exception came from; the innermost operator says it first."""
        if self._blamed is None:
            self._blamed = node

    def blame_owner(self, action: Callable[[], None]) -> None:
        """Remember whose method has raised, which an operator had asked to be called."""
        owner = getattr(action, "__self__", None)
        for node in self._nodes:
            if node.operator is owner:
                self.blame(node)

    def pardon(self) -> str | None:
        """Forget the failed operator, as the task goes on after all; gives its name."""
        name, self._blamed = self.failed_operator, None
        return name

    # ------------------------------------------------------------------------------ its life

    def restore(self, states: Mapping[str, Iterable[Piece]]) -> None:
        """Give operators their state back, by operator id."""
        for operator_id, pieces in states.items():
            node = self._by_id[operator_id]
            node.guard(node.operator.restore, pieces)

    def open(self) -> None:
        """Open the operators, last first, so that nothing is emitted to a closed one."""
        for node in reversed(self._nodes):
            node.guard(node.operator.open)

    def close(self) -> None:
        """Close every operator, whatever the others do; then raise the first error."""
        first: BaseException | None = None
        for node in self._nodes:
            if node.closed:
                continue
            node.closed = True
            try:
                node.guard(node.operator.close)
            except BaseException as error:
                first = first or error
        if first is not None:
            raise first

    # ------------------------------------------------------------------------------- records

    def process_batch(self, batch: RecordBatch, input_index: int = 0) -> None:
        """Process records of one input of the head."""
        self._head.take(batch, input_index)

    def give(self, operator_id: str, batch: RecordBatch, input_index: int = 0) -> None:
        """Process records as if they came from the operator before this one."""
        self._by_id[operator_id].take(batch, input_index)

    def process_watermark(self, timestamp_ms: int) -> None:
        """Event time (the minimum over the head's inputs) reached `timestamp_ms`."""
        self._head.take_watermark(timestamp_ms)

    def process_status(self, idle: bool) -> None:
        """All inputs became idle, or one active again."""
        self._head.take_status(idle)

    def poll(self, max_rows: int) -> str:
        """Ask the source at the head for records; a `PollStatus`."""
        source = self.source
        assert source is not None, "polled without a source"
        status: str = self._head.guard(source.poll, max_rows)
        return status

    def stop(self) -> None:
        """Tell the source to end as if its input had ended."""
        source = self.source
        assert source is not None, "stopped without a source"
        self._head.guard(source.stop)

    def advance_processing_time(self, operator_id: str, now_ms: int) -> None:
        """A processing-time timer that this operator asked for is due."""
        node = self._by_id[operator_id]
        node.guard(node.operator.advance_processing_time, now_ms)

    def handle_event(self, operator_id: str, payload: bytes) -> None:
        """An event from this operator's coordinator."""
        node = self._by_id[operator_id]
        node.guard(node.operator.handle_event, payload)

    def resume(self) -> None:
        """Continue suspended work as far as the outputs have room, last operator first."""
        for node in reversed(self._nodes):
            if node.stuck:
                if not node.output.available():
                    return
                node.resume()
                if node.stuck:
                    return

    # --------------------------------------------------------------------------- checkpoints

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> bool:
        """Let operators emit what must be before the barrier, first operator first.

        What one emits has reached the others before they are asked.

        Returns:
            True when done: `snapshot` is next. False when the chain is suspended: resume it, then
            call this again.
        """
        if self._preparing is None or self._preparing[0] != checkpoint.checkpoint_id:
            self._preparing = checkpoint.checkpoint_id, self._barrier_steps(checkpoint)
        return not self.suspended and all(not self.suspended for _ in self._preparing[1])

    def _barrier_steps(self, checkpoint: CheckpointRequest) -> Iterator[None]:
        waited = True
        while waited:
            # Mail that is handled during a wait may make an operator emit records to one that has
            # prepared already: so all are asked again after a wait.
            waited = False
            for node in self._nodes:
                node.guard(node.operator.prepare_barrier, checkpoint)
                waited = waited or self.suspended
                yield

    def snapshot(self, checkpoint: CheckpointRequest) -> dict[str, Iterator[Piece]]:
        """Take the state of every operator, by operator id; its pieces are made when asked for."""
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
        """A checkpoint is complete, or was aborted, perhaps before its barrier has passed."""
        if not completed:
            self._preparing = None
        for node in self._nodes:
            node.guard(node.operator.notify_checkpoint, checkpoint_id, completed)

    # ----------------------------------------------------------------------------------- end

    def end_input(self, input_index: int) -> None:
        """No more records come on that input of the head."""
        self._head.guard(self._head.operator.end_input, input_index)

    def finish(self) -> bool:
        """All inputs ended: let operators emit what they hold, first operator first.

        Returns:
            True when done; False when the chain is suspended: resume it, then call this again.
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
