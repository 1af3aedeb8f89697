"""Helpers for running tasks with real operators on fake input and output channels."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

from flowyarn.common import Types
from flowyarn.datastream.operator_specs import OperatorBlob, OperatorSpec
from flowyarn.records.batch import RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import ManualClock
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore
from flowyarn_engine.functions.properties import facts_of
from flowyarn_engine.graph.job_graph_pb2 import JobVertex
from flowyarn_engine.metrics.registry import OperatorMetricGroup
from flowyarn_engine.network.buffer_debloater import ROWS_MAX
from flowyarn_engine.network.elements import ControlElement, Element
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.taskmanager.task.batch_size import BatchSize
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard
from flowyarn_engine.taskmanager.task.context import SlotServices, TaskMailbox, TaskOperatorContext
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox
from flowyarn_engine.taskmanager.task.single_record_budget import SingleRecordBudget
from flowyarn_engine.taskmanager.task.task import Task

FOR_EVER = 1e12


class Gate:
    """A fake `InputGate` that the test fills directly."""

    def __init__(self, *input_index: int) -> None:
        self.input_index = input_index
        self.period_ms = 0
        self.elements: deque[tuple[int, Element]] = deque()
        self.blocked: set[int] = set()
        self.closed = False

    def poll(self) -> tuple[int, Element] | None:
        for index, (channel, element) in enumerate(self.elements):
            if channel not in self.blocked:
                del self.elements[index]
                return channel, element
        return None

    def reorder(self, input_index: int, *, to_front: bool) -> None:
        def is_last(element: tuple[int, Element]) -> bool:
            return (self.input_index[element[0]] == input_index) != to_front

        self.elements = deque(sorted(self.elements, key=is_last))

    def took(self, records: int, seconds: float) -> None:
        """Ignore the measurement, because this gate does not limit its queue."""

    def queued_records(self) -> int:
        return sum(len(batch) for _, batch in self.elements if isinstance(batch, RecordBatch))

    def block(self, channel: int) -> None:
        self.blocked.add(channel)

    def unblock(self, channel: int) -> None:
        self.blocked.remove(channel)

    def on_available(self, wake: Callable[[], None]) -> None: ...
    def close(self) -> None:
        self.closed = True


class Partition:
    """A fake `ResultPartition` that records its output.

    The partition is full when the test sets `full`, or when `fills` returns true after a batch.
    """

    def __init__(self) -> None:
        self.out: list[Any] = []
        self.full = False
        self.fills: Callable[[], bool] = lambda: False
        self.closed: bool | None = None
        self.records_out = 0
        self.by_pace = True
        self.awaits_idle = False
        self.takes = ROWS_MAX

    def emit(self, batch: RecordBatch) -> None:
        self.records_out += len(batch)
        self.out.append(list(batch.rows()))
        self.full = self.full or self.fills()

    def broadcast(self, element: ControlElement) -> None:
        self.out.append(element)

    def check_connections(self) -> None:
        pass

    def available(self) -> bool:
        return not self.full

    def batch_rows(self) -> int:
        return self.takes

    def flush(self) -> None: ...
    def pass_on(self) -> None: ...
    def next_flush_ms(self) -> float | None:
        return None

    def on_available(self, wake: Callable[[], None]) -> None: ...
    def close(self, *, discard: bool) -> None:
        self.closed = discard


def make_task(
    spec: OperatorSpec | Sequence[OperatorSpec],
    gate: Gate | None,
    size: BatchSize | None = None,
    *,
    keys: Sequence[Any] = (),
    batch: bool = False,
    options: dict[str, str] | None = None,
    restore: TaskRestore | None = None,
    caution: SingleRecordBudget | None = None,
) -> tuple[Task, Partition]:
    """Create and open a task with one operator or a linear chain of operators.

    Args:
        keys: The key selectors for the inputs of the first operator.
    """
    specs = [spec] if isinstance(spec, OperatorSpec) else spec
    vertex = JobVertex(id="vertex", name="Map")
    blobs, kind = {}, Types.LONG() if len(specs) > 1 else None
    for index, operator_spec in enumerate(specs):
        keyed = () if index else tuple(keys)
        facts = facts_of(operator_spec, keyed, options or {})
        blob = OperatorBlob(spec=operator_spec, keys=keyed, output_type=kind, facts=facts)
        blobs[str(index)] = cloudpickle_io.dumps(blob, "the spec")
        name = str(index) if index else "vertex"
        vertex.operators.add(id=name, name="Map", blob=str(index), parent=index - 1)
    restored = None if restore is None else restore.checkpoint_id
    info = TaskInfo(
        "job", "name", "vertex", "Map", 0, 1, 128, 0, "attempt", restored_checkpoint_id=restored
    )
    guard, partition, clock = CancellationGuard(), Partition(), ManualClock()
    services = SlotServices(
        options or {}, batch, clock, {}, lambda *_: None, lambda *_: None, lambda *_: None
    )
    mailbox = TaskMailbox(SlotMailbox(IoLoop("io", print)), lambda action: action())

    def context(descriptor: Any, blob: OperatorBlob) -> TaskOperatorContext:
        metrics = OperatorMetricGroup()
        return TaskOperatorContext(
            services, info, descriptor.id, "Map", blob, mailbox, metrics, guard
        )

    chain = Chain(vertex, blobs.__getitem__, context, [(len(specs) - 1, "", partition)])
    # By default, the batch size grows regardless of elapsed time, so machine load has no effect.
    size = size or BatchSize(target_s=FOR_EVER)
    task = Task(info, chain, gate, [partition], guard, clock, size, restore, caution)
    task.open()
    return task, partition


def rows(*records: Any) -> RecordBatch:
    return RecordBatch.from_rows(list(records))


def flat(out: list[Any]) -> list[Any]:
    """Flatten batches into records, leaving control elements unchanged."""
    return [element for piece in out for element in (piece if isinstance(piece, list) else [piece])]
