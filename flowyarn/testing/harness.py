"""One operator, or a chain of them, on a clock that stands until it is moved."""

from __future__ import annotations

import hashlib
import io
import threading
from array import array
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, BinaryIO, ClassVar, Final, Self

from msgspec.structs import replace

from flowyarn.common.configuration import Configuration
from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.common.typeinfo import TypeInformation
from flowyarn.config import options
from flowyarn.datastream.arguments import selector_key
from flowyarn.datastream.operator_specs import (
    BroadcastProcessSpec,
    Conversion,
    CoProcessSpec,
    KeyedProcessSpec,
    OperatorBlob,
    OperatorSpec,
    ProcessSpec,
)
from flowyarn.datastream.stream import DataStream
from flowyarn.datastream.transformations import OperatorTransformation
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn.system import cloudpickle_io
from flowyarn.system.clock import Clock, ManualClock
from flowyarn.testing.output import CollectingOutput, Emitted, MutationDetector
from flowyarn_engine.functions.properties import facts_of
from flowyarn_engine.graph.job_graph_pb2 import JobVertex, OperatorDescriptor
from flowyarn_engine.operators.chain import Chain
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    Mailbox,
    TaskInfo,
)
from flowyarn_engine.state.snapshot import Piece, read_index, read_pieces, write_snapshot

#: How long a harness waits for work of an operator on another thread, before the test fails.
MAIL_SECONDS_MAX: Final = 10.0

#: A snapshot of a harness: operator id -> its state.
Snapshot = dict[str, list[Piece]]


def read_snapshot(file: BinaryIO) -> Snapshot:
    """The pieces of a state file by operator id."""
    found: Snapshot = {}
    for section in read_index(file):
        found.setdefault(section.operator_id, []).extend(read_pieces(file, section))
    return found


class _Mailbox:
    """Keeps what is posted until the harness runs it."""

    def __init__(self) -> None:
        self.mail: deque[Callable[[], None]] = deque()
        self._arrived = threading.Event()

    def post(self, action: Callable[[], None]) -> None:
        self.mail.append(action)
        self._arrived.set()

    def wait(self) -> None:
        """Wait until there is mail."""
        assert self.wait_for(MAIL_SECONDS_MAX), "nothing came by mail"

    def wait_for(self, seconds: float) -> bool:
        """Wait so long for mail; whether there is some."""
        came = self._arrived.wait(seconds)
        self._arrived.clear()
        return came


class _Context:
    """The OperatorContext of a harness."""

    def __init__(self, harness: OperatorHarness, operator_id: str, name: str, blob: OperatorBlob):
        self._harness = harness
        self.task = harness.task
        self.operator_id = operator_id
        self.operator_name = name
        self.blob = blob
        self.configuration: Mapping[str, str] = harness.configuration
        self.clock: Clock = harness.clock
        self.mailbox: Mailbox = harness.mailbox
        self.batch = harness.batch
        self.work_dir = ""
        self.metrics: Any = _metrics()

    def user_code(self) -> AbstractContextManager[None]:
        return nullcontext()

    def register_timer(self, when_ms: int) -> None:
        self._harness.timers.setdefault(self.operator_id, set()).add(when_ms)

    def send_event(self, payload: bytes) -> None:
        self._harness.events.append((self.operator_id, payload))

    def cached_file(self, name: str) -> str:
        return self._harness.cached_files[name]

    def dead_letter(self, operator: Any, checkpoint_id: int, error: Exception) -> bool:
        self._harness.dead_letter.append(error)
        return True

    def flush_dead_letters(self) -> None:
        """Do nothing: the harness collects the errors in memory."""

    def warn(self, text: str) -> None:
        self._harness.warnings.append(text)


def _metrics() -> Any:
    from flowyarn_engine.metrics.registry import OperatorMetricGroup

    return OperatorMetricGroup()


class OperatorHarness:
    """Runs operators with everything under the test's control.

    Args:
        specs: one operator spec, or several that form a chain.
        keys: how each input of the first operator is keyed (callable, KeySelector, FieldKey, None).
        output_type: the declared type of the last operator's records, or None.
        input_types: the types of the inputs, where the program says them.
        clock: processing time.
        batch: RuntimeExecutionMode.BATCH.
        bounded: of a sink: its stream ends by itself.
        checkpointed: the job takes checkpoints.
        room: says whether the output has room; always, if not given.
        side_outputs: tags whose records are kept.

    Attributes:
        clock: move it with `advance_time`.
        emitted: everything that the main output got, in order.
        warnings: what the user would be warned of.
        dead_letter: the errors of functions for which a record was put aside, where the option
            `task.dead-letter.max-records` lets it.
        default_configuration: options of all harnesses, unless they are given others:
            `{"state.backend.type": "rocksdb"}` runs tests on the other state backend.
    """

    default_configuration: ClassVar[dict[str, str]] = {}

    def __init__(
        self,
        *specs: OperatorSpec,
        keys: Sequence[Any] = (),
        output_type: TypeInformation | None = None,
        convert_output: bool | None = None,
        clock: ManualClock | None = None,
        batch: bool = False,
        bounded: bool = True,
        checkpointed: bool = False,
        room: Callable[[], bool] | None = None,
        side_outputs: Sequence[str] = (),
        configuration: Mapping[str, str] | None = None,
        cached_files: Mapping[str, str] | None = None,
        subtask_index: int = 0,
        parallelism: int = 1,
        max_parallelism: int = 128,
        input_types: Sequence[TypeInformation | None] = (),
    ) -> None:
        self.clock = clock or ManualClock()
        self.configuration = {**self.default_configuration, **(configuration or {})}
        self.cached_files = dict(cached_files or {})
        self.batch = batch
        self.bounded = bounded
        self.mailbox = _Mailbox()
        self.timers: dict[str, set[int]] = {}
        self.events: list[tuple[str, bytes]] = []
        self.warnings: list[str] = []
        self.dead_letter: list[Exception] = []
        self.task = TaskInfo(
            job_id="0" * 32,
            job_name="test",
            vertex_id="1" * 32,
            vertex_name=" -> ".join(_name(spec) for spec in specs),
            subtask_index=subtask_index,
            parallelism=parallelism,
            max_parallelism=max_parallelism,
            attempt_number=0,
            attempt_id="2" * 32,
            checkpointed=checkpointed,
        )
        self._promised = Configuration(self.configuration).get(options.OBJECT_REUSE)
        self._fed = MutationDetector()
        self.output = CollectingOutput(room)
        self._sides = {tag: CollectingOutput() for tag in side_outputs}
        self._recipe = (
            specs,
            tuple(map(selector_key, keys)),
            tuple(input_types),
            output_type,
            convert_output,
        )
        #: The one that was taken last; ids go on from here.
        self.checkpoint_id = 0
        self._watermark = NO_TIMESTAMP
        self._opened = False
        self.chain = self._build()

    def _build(self) -> Chain:
        specs, keys, input_types, output_type, convert = self._recipe
        blobs: dict[str, bytes] = {}
        descriptors = []
        last = len(specs) - 1
        converted = output_type is not None if convert is None else convert
        for index, spec in enumerate(specs):
            blob = OperatorBlob(
                spec=spec,
                keys=keys if index == 0 else (),
                input_types=input_types if index == 0 else (),
                output_type=output_type if index == last else None,
                conversions={"": Conversion.ALWAYS} if converted and index == last else {},
                side_output_types=dict.fromkeys(self._sides) if index == last else {},
                bounded=self.bounded,
                facts=facts_of(spec, keys, self.configuration),
            )
            data = cloudpickle_io.dumps(blob, f"the function of {_name(spec)}")
            digest = hashlib.sha256(data).hexdigest()
            blobs[digest] = data
            descriptors.append(
                OperatorDescriptor(
                    id=f"{index:032x}", name=_name(spec), blob=digest, parent=index - 1
                )
            )
        bindings = [(last, "", self.output)]
        bindings.extend((last, tag, output) for tag, output in self._sides.items())
        vertex = JobVertex(id="1" * 32, name=self.task.vertex_name, operators=descriptors)
        return Chain(
            vertex,
            blobs.__getitem__,
            lambda descriptor, blob: _Context(self, descriptor.id, descriptor.name, blob),
            bindings,
        )

    # -------------------------------------------------------------------------- common recipes

    @classmethod
    def of(cls, stream: DataStream, **options: Any) -> OperatorHarness:
        """The last step of a stream, made as in a program: windows, joins and patterns too.

        The steps before it do not run: the harness is fed what would come from them.
        """
        step = stream._transformation
        assert isinstance(step, OperatorTransformation), f"{step.name} is no operator"
        return cls(
            step.spec,
            keys=step.keys or (None,) * len(step.inputs),
            input_types=[one.output_type for one in step.inputs],
            output_type=step.output_type,
            convert_output=step.declared,
            **options,
        )

    @classmethod
    def process(cls, function: Any, **options: Any) -> OperatorHarness:
        """A ProcessFunction on a stream without key."""
        return cls(ProcessSpec(function=function), keys=(None,), **options)

    @classmethod
    def keyed_process(cls, function: Any, key: Any, **options: Any) -> OperatorHarness:
        """A KeyedProcessFunction."""
        return cls(KeyedProcessSpec(function=function), keys=(key,), **options)

    @classmethod
    def co_process(
        cls, function: Any, keys: tuple[Any, Any] | None = None, **options: Any
    ) -> OperatorHarness:
        """A CoProcessFunction, or with `keys` a KeyedCoProcessFunction."""
        spec = CoProcessSpec(function=function, keyed=keys is not None)
        return cls(spec, keys=keys or (None, None), **options)

    @classmethod
    def broadcast_process(
        cls, function: Any, descriptors: Sequence[Any], key: Any = None, **options: Any
    ) -> OperatorHarness:
        """A BroadcastProcessFunction, or with `key` a KeyedBroadcastProcessFunction."""
        spec = BroadcastProcessSpec(
            function=function, state_descriptors=tuple(descriptors), keyed=key is not None
        )
        return cls(spec, keys=(key, None), **options)

    def subtask(self, index: int, parallelism: int) -> OperatorHarness:
        """The same operators as one of several subtasks, at the same time; not open yet."""
        specs, keys, input_types, output_type, convert_output = self._recipe
        return OperatorHarness(
            *specs,
            keys=keys,
            output_type=output_type,
            convert_output=convert_output,
            clock=ManualClock(self.clock.now_ms()),
            batch=self.batch,
            bounded=self.bounded,
            side_outputs=list(self._sides),
            configuration=self.configuration,
            cached_files=self.cached_files,
            subtask_index=index,
            parallelism=parallelism,
            max_parallelism=self.task.max_parallelism,
            input_types=input_types,
        )

    # -------------------------------------------------------------------------------- its life

    def open(self, restored: Snapshot | None = None, watermark_ms: int | None = None) -> Self:
        """Open the functions, with the state of a snapshot if one is given, and its watermark."""
        if restored is not None:
            self.task = replace(
                self.task,
                restored_checkpoint_id=self.checkpoint_id,
                restored_watermark=watermark_ms,
            )
            for operator in self.chain.operators.values():
                operator.context.task = self.task
            self.chain.restore(restored)
        self.chain.open()
        self._opened = True
        if watermark_ms is not None:
            self.process_watermark(watermark_ms)
        return self

    def __enter__(self) -> Self:
        return self if self._opened else self.open()

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.chain.close()
        if error is None:
            self._fed.check("given to a function, against the promise of pipeline.object-reuse")
            self.output.check_unchanged()

    def process_elements(
        self, *records: Any, timestamps: Sequence[int | None] | None = None, input: int = 0
    ) -> None:
        """Process some records of one input as one batch."""
        stamps = None
        if timestamps is not None:
            stamps = array("q", [NO_TIMESTAMP if t is None else t for t in timestamps])
        self.process_batch(RecordBatch.from_rows(list(records), stamps), input)

    def process_element(self, record: Any, timestamp: int | None = None, input: int = 0) -> None:
        """Process one record."""
        self.process_elements(
            record, timestamps=None if timestamp is None else [timestamp], input=input
        )

    def process_batch(self, batch: RecordBatch, input: int = 0) -> None:
        """Process a batch; with `pipeline.object-reuse` record by record.

        So it is seen what each looks like when it is given and when it is emitted.
        """
        if self._promised and batch.has_rows and not batch.watermarks:
            self._fed.remember(batch.rows())
            for index in range(len(batch)):
                self._feed_piece(batch.slice(index, 1), input)
        else:
            self._feed_piece(batch, input)

    def _feed_piece(self, batch: RecordBatch, input: int) -> None:
        self._wait_for_room()
        if batch.watermarks:
            self._watermark = max(self._watermark, batch.watermarks[-1][1])
        self.chain.process_batch(batch, input)
        self.drain()

    def _wait_for_room(self) -> None:
        """Feed no full operator, as a task would not, if it has room by itself after a while."""
        self.drain()
        while self._waits_for_mail(full=True):
            self.mailbox.wait()
            self.run_mail()

    def process_watermark(self, timestamp_ms: int) -> None:
        """Event time reached `timestamp_ms` on all inputs."""
        self._wait_for_room()
        self._watermark = max(self._watermark, timestamp_ms)
        self.chain.process_watermark(timestamp_ms)
        self.drain()

    def status(self, idle: bool) -> None:
        """All inputs became idle, or one active again."""
        self.chain.process_status(idle)

    def advance_time(self, by_ms: int) -> None:
        """Let processing time pass, stopping at every timer that is due on the way."""
        end_ms = self.clock.now_ms() + by_ms
        while True:
            due = min(
                ((when, operator) for operator, all_ in self.timers.items() for when in all_),
                default=None,
            )
            if due is None or due[0] > end_ms:
                break
            when_ms, operator = due
            self.timers[operator].discard(when_ms)
            if when_ms > self.clock.now_ms():
                self.clock.advance(when_ms - self.clock.now_ms())
            self.drain()
            self.chain.advance_processing_time(operator, self.clock.now_ms())
            self.drain()
        self.clock.advance(end_ms - self.clock.now_ms())

    def run_mail(self) -> int:
        """Run what was posted to the mailbox; how many there were."""
        ran = 0
        while self.mailbox.mail:
            self.mailbox.mail.popleft()()
            ran += 1
        self.drain()
        return ran

    def drain(self) -> None:
        """Let suspended work go on until there is none, waiting for mail where it must."""
        while self.chain.suspended:
            if self.chain.available():
                self.chain.resume()
                if self.chain.suspended and not self.mailbox.mail and self._waits_for_mail():
                    self.mailbox.wait()
            if self.mailbox.mail:
                self.mailbox.mail.popleft()()

    def _waits_for_mail(self, full: bool = False) -> bool:
        """Whether an operator (if so asked: a full one) goes on when it gets mail."""
        return any(
            getattr(one, "waits_for_mail", False) and (one.full or not full)
            for one in self.chain.operators.values()
        )

    def end_input(self) -> None:
        """End all inputs: MAX_WATERMARK, end of input, finish."""
        self.process_watermark(MAX_WATERMARK)
        inputs = max(1, len(self._recipe[1]))
        for index in range(inputs):
            self.chain.end_input(index)
            self.drain()
        while not self.chain.finish():
            self.drain()

    def snapshot(self) -> Snapshot:
        """Take a checkpoint now, write it and read it again."""
        file = io.BytesIO()
        for _ in write_snapshot(file, self.start_snapshot()):
            pass
        return read_snapshot(file)

    def start_snapshot(self) -> dict[str, Iterator[Piece]]:
        """Take a checkpoint now; operator id -> its state, which is written as it is iterated."""
        self.checkpoint_id += 1
        request = CheckpointRequest(self.checkpoint_id, self.clock.now_ms())
        while not self.chain.prepare_barrier(request):
            self.drain()
        return self.chain.snapshot(request)

    def notify_complete(self) -> None:
        """The last checkpoint is complete."""
        self.chain.notify_checkpoint(self.checkpoint_id, True)

    def position(self) -> tuple[int, list[int]]:
        """How far event time and outputs have come: for `restore`."""
        return self._watermark, [len(one.emitted) for one in (self.output, *self._sides.values())]

    def restore(self, restored: Snapshot, position: tuple[int, list[int]] | None = None) -> None:
        """Drop the operators and go on with new ones from a snapshot, as after a failure.

        What was emitted stays, but for what came after `position`. The last watermark comes again,
        as it would from sources that go back to the checkpoint; processing-time timers are asked
        for again by the operators.
        """
        self.chain.close()
        self.timers.clear()
        self.mailbox.mail.clear()
        if position is not None:
            self._watermark, counts = position
            for output, count in zip((self.output, *self._sides.values()), counts, strict=True):
                output.take_back(count)
        self.chain = self._build()
        self.open(restored, None if self._watermark == NO_TIMESTAMP else self._watermark)

    # ------------------------------------------------------------------------------- what came

    @property
    def keys(self) -> tuple[Any, ...]:
        """How each input is keyed."""
        return self._recipe[1]

    @property
    def emitted(self) -> list[Emitted]:
        """Everything on the main output, in order."""
        return self.output.emitted

    @property
    def records(self) -> list[Any]:
        """The records of the main output."""
        return [one.value for one in self.output.emitted if one.kind == "record"]

    @property
    def watermarks(self) -> list[int]:
        """The watermarks of the main output."""
        return [one.value for one in self.output.emitted if one.kind == "watermark"]

    def side_output(self, tag: str) -> list[Any]:
        """The records of a side output."""
        return [one.value for one in self._sides[tag].emitted if one.kind == "record"]

    def side_emitted(self, tag: str) -> list[Emitted]:
        """Everything on a side output."""
        return self._sides[tag].emitted


def _name(spec: OperatorSpec) -> str:
    return type(spec).__name__.removesuffix("Spec")
