"""Tests that snapshot tasks with real operators at arbitrary points and restore them."""

from __future__ import annotations

import errno
import os
import random
import threading
from array import array
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from deadline import DEADLINE_S

from flowyarn.common import Types
from flowyarn.datastream import CheckpointedFunction, MapFunction
from flowyarn.datastream.operator_specs import (
    CoProcessSpec,
    FilterSpec,
    FlatMapSpec,
    KeyedProcessSpec,
    MapSpec,
    OperatorSpec,
    SourceSpec,
    WindowSpec,
)
from flowyarn.datastream.process_functions import KeyedCoProcessFunction, KeyedProcessFunction
from flowyarn.datastream.state import ListStateDescriptor, ValueStateDescriptor
from flowyarn.datastream.window_assigner import TumblingEventTimeWindows
from flowyarn.errors import StateError
from flowyarn.io.collection import CollectionSource
from flowyarn.io.source_reader import PositionedSplit
from flowyarn.records.batch import MAX_WATERMARK, RecordBatch
from flowyarn_engine.checkpoint.files import LocalFiles, files_of
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.checkpoint.metadata_pb2 import OperatorMetadata
from flowyarn_engine.checkpoint.state_assignment import place
from flowyarn_engine.checkpoint.task_state_pb2 import TaskRestore, TaskSnapshot
from flowyarn_engine.network.elements import (
    Barrier,
    Element,
    EndOfData,
    EndOfInput,
    Watermark,
)
from flowyarn_engine.operators.sources import events as source_events
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.snapshot import state_file
from flowyarn_engine.taskmanager.snapshot.state_reader import stored_files
from flowyarn_engine.taskmanager.snapshot.task_checkpoints import TaskCheckpoints
from flowyarn_engine.taskmanager.task.task import Outcome
from tests.unit.engine.taskmanager.tasks import FOR_EVER, Gate, flat, make_task

INLINE = 1 << 20
BARRIER = Barrier(1, 0)


class Played:
    """A task with checkpointing enabled, and the messages that it has sent."""

    def __init__(
        self,
        spec: OperatorSpec | Sequence[OperatorSpec],
        gate: Gate | None,
        *,
        directory: str = "",
        inline_bytes_max: int = INLINE,
        exactly_once: bool = True,
        incremental: bool = False,
        restore: TaskRestore | None = None,
        **options: Any,
    ) -> None:
        self.task, self.partition = make_task(spec, gate, restore=restore, **options)
        self.sent: list[pb.FromSlot] = []
        self.woken = threading.Event()
        settings = pb.Checkpointing(
            directory=directory,
            exactly_once=exactly_once,
            inline_bytes_max=inline_bytes_max,
            incremental=incremental,
        )
        stored = stored_files(0, restore.SerializeToString() if restore else b"", directory)
        clock = self.task._clock
        self.checkpoints = TaskCheckpoints(
            self.task, settings, clock, self.sent.append, self.woken.set, stored
        )
        self.task.barriers = self.checkpoints

    def run(self, rng: random.Random | None = None) -> Outcome:
        """Run until the task is idle or done. With `rng`, the output is full at random times."""
        if rng is not None:
            self.partition.fills = lambda: rng.random() < 0.5
        while True:
            self.partition.full = rng is not None and rng.random() < 0.5
            outcome = self.task.run_slice(FOR_EVER if rng is None else -1)
            if rng is None or rng.random() < 0.3:
                self.checkpoints.write()
            if outcome in (Outcome.IDLE, Outcome.DONE) and not self.partition.full:
                return outcome

    def acknowledged(self) -> pb.CheckpointAcknowledged:
        """Write until the last checkpoint is acknowledged."""
        while self.checkpoints.writes:
            if not self.checkpoints.write() and self.checkpoints.writes:
                assert self.woken.wait(DEADLINE_S)
                self.woken.clear()
        *_, last = [message for message in self.sent if not message.HasField("data_ended")]
        assert last.HasField("checkpoint_acknowledged"), last
        return last.checkpoint_acknowledged

    def declined(self, checkpoint_id: int = 1) -> pb.Failure:
        """Write until the checkpoint is declined, and return the reason."""
        while not self.sent:
            if not self.checkpoints.write() and not self.sent:
                assert self.woken.wait(DEADLINE_S)
                self.woken.clear()
        (message,) = self.sent
        assert message.checkpoint_declined.checkpoint_id == checkpoint_id
        return message.checkpoint_declined.reason


def restore_of(acknowledged: pb.CheckpointAcknowledged, directory: str = "") -> TaskRestore:
    """Return the `TaskRestore` that the same subtask would receive after a failure."""
    restore = TaskRestore(checkpoint_id=acknowledged.checkpoint_id, directory=directory)
    for operator_id, subtask in snapshot_of(acknowledged).items():
        metadata = OperatorMetadata(parallelism=1, max_parallelism=128, subtasks=[subtask])
        (placement,) = place(metadata, 1)
        restore.ended = placement.ended
        if placement.watermark is not None:
            restore.watermark = placement.watermark
        operator = restore.operators.add(operator_id=operator_id)
        for share in placement.shares:
            items = share.items or range(0)
            operator.shares.add(section=share.section, first_item=items.start, end_item=items.stop)
    return restore


def snapshot_of(acknowledged: pb.CheckpointAcknowledged) -> dict[str, Any]:
    return dict(TaskSnapshot.FromString(acknowledged.snapshot).operators)


def records(out: list[Any]) -> list[Any]:
    return [
        element for element in flat(out) if not isinstance(element, Watermark | Barrier | EndOfData)
    ]


def timed(*records_: tuple[Any, int]) -> RecordBatch:
    values = [value for value, _ in records_]
    return RecordBatch.from_rows(values, array("q", [time for _, time in records_]))


# ----------------------------------------------------------- same results with and without restore


class RunningTotal(KeyedProcessFunction):
    """Uses list state that is modified in place, and registers timers for each key."""

    def open(self, runtime_context: Any) -> None:
        self.seen = runtime_context.get_list_state(ListStateDescriptor("seen", Types.LONG()))
        self.total = runtime_context.get_state(ValueStateDescriptor("total", Types.LONG()))

    def process_element(self, value: Any, ctx: Any) -> Any:
        self.seen.add(value)
        self.total.update((self.total.value() or 0) + value)
        ctx.timer_service().register_event_time_timer(ctx.timestamp() + 7)
        yield value, self.total.value(), list(self.seen.get())

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield "timer", timestamp, ctx.get_current_key(), self.total.value()


class Sides(KeyedCoProcessFunction):
    """Sums each input and emits the sums from a timer, so the order of inputs does not matter."""

    def open(self, runtime_context: Any) -> None:
        self.sums = runtime_context.get_state(
            ValueStateDescriptor("sums", Types.PICKLED_BYTE_ARRAY())
        )

    def process_element1(self, value: Any, ctx: Any) -> None:
        self._add(0, value, ctx)

    def process_element2(self, value: Any, ctx: Any) -> None:
        self._add(1, value, ctx)

    def _add(self, side: int, value: int, ctx: Any) -> None:
        sums = self.sums.value() or [0, 0]
        sums[side] += value
        self.sums.update(sums)
        ctx.timer_service().register_event_time_timer(10_000)

    def on_timer(self, timestamp: int, ctx: Any) -> Any:
        yield ctx.get_current_key(), tuple(self.sums.value())


def by_three(value: int) -> int:
    return value % 3


KEYED: dict[str, Any] = {"keys": [by_three]}
CASES: dict[str, tuple[OperatorSpec | Sequence[OperatorSpec], dict[str, Any]]] = {
    "state and timers": (KeyedProcessSpec(function=RunningTotal()), KEYED),
    "state and timers on disk": (
        KeyedProcessSpec(function=RunningTotal()),
        {**KEYED, "options": {"state.backend.type": "rocksdb"}},
    ),
    "windows": (
        WindowSpec(assigner=TumblingEventTimeWindows(10, 0), aggregation=lambda a, b: a + b),
        KEYED,
    ),
    "much for a record": (
        (FlatMapSpec(function=lambda n: [n] * 1100), FilterSpec(function=lambda n: n % 2)),
        {},
    ),
}


def stream(rng: random.Random) -> list[Element]:
    """Return random records, some of them late, interleaved with watermarks."""
    elements: list[Element] = []
    for number in range(12):
        stamps = [number * 5 + rng.randrange(-12, 5) for _ in range(rng.randrange(1, 5))]
        elements.append(timed(*((rng.randrange(50), stamp) for stamp in stamps)))
        if rng.random() < 0.7:
            elements.append(Watermark(number * 5))
    return [*elements, Watermark(MAX_WATERMARK), EndOfData()]


@pytest.mark.parametrize("case", CASES)
def test_restore_from_any_point_matches_uninterrupted_run(case: str) -> None:
    spec, options = CASES[case]
    for seed in range(8):
        rng = random.Random(seed)
        elements = stream(rng)
        unbroken = Played(spec, gate := Gate(0), **options)
        gate.elements.extend((0, element) for element in elements)
        unbroken.run()
        expected = records(unbroken.partition.out)

        cut = rng.randrange(len(elements) - 1)
        first = Played(spec, gate := Gate(0), **options)
        gate.elements.extend(
            (0, element) for element in [*elements[:cut], BARRIER, *elements[cut:]]
        )
        first.run(rng)
        restore = restore_of(first.acknowledged())
        out = first.partition.out
        assert records(out) == expected, f"seed {seed}: the checkpoint must not change the output"

        second = Played(spec, gate := Gate(0), restore=restore, **options)
        gate.elements.extend((0, element) for element in elements[cut:])
        second.run(rng)
        combined = records(out[: out.index(BARRIER)]) + records(second.partition.out)
        if case == "windows":  # a firing window emits its keys in any order
            combined.sort()
            expected.sort()
        assert combined == expected, f"seed {seed}, snapshot at {cut}"
        for played in (unbroken, first, second):
            played.task.abandon()


def test_barrier_alignment_blocks_fast_input() -> None:
    spec, options = CoProcessSpec(function=Sides(), keyed=True), {"keys": [by_three, by_three]}
    for seed in range(15):
        rng = random.Random(seed)
        sides = [[timed((rng.randrange(50), 1)) for _ in range(10)] for _ in range(2)]
        cuts = [rng.randrange(10), rng.randrange(10)]
        end = [
            (side, element)
            for element in (Watermark(MAX_WATERMARK), EndOfData())
            for side in (0, 1)
        ]
        first = Played(spec, gate := Gate(0, 1), **options)
        gate.elements += [
            (0, element) for element in [*sides[0][: cuts[0]], BARRIER, *sides[0][cuts[0] :]]
        ]
        first.run(rng)
        assert gate.blocked == {0} and not first.sent
        gate.elements += [
            (1, element) for element in [*sides[1][: cuts[1]], BARRIER, *sides[1][cuts[1] :]]
        ]
        first.run(rng)
        assert not gate.blocked
        restore = restore_of(first.acknowledged())
        gate.elements += end
        first.run(rng)
        expected = sorted(records(first.partition.out))
        assert sum(a + b for _, (a, b) in expected) == sum(
            batch.rows()[0] for side in sides for batch in side
        )
        second = Played(spec, gate := Gate(0, 1), restore=restore, **options)
        gate.elements += [
            (side, element) for side in (0, 1) for element in sides[side][cuts[side] :]
        ]
        gate.elements += end
        second.run(rng)
        assert sorted(records(second.partition.out)) == expected, f"seed {seed}, snapshot at {cuts}"


def test_at_least_once_mode_does_not_block_inputs() -> None:
    played = Played(MapSpec(function=lambda n: n), gate := Gate(0, 0), exactly_once=False)
    gate.elements += [(0, BARRIER), (0, timed((1, 1))), (1, timed((2, 2))), (1, BARRIER)]
    played.run()
    assert flat(played.partition.out) == [1, 2, BARRIER]


def shared_by(acknowledged: pb.CheckpointAcknowledged) -> set[str]:
    """Return the shared files that a task's snapshot references."""
    (subtask,) = snapshot_of(acknowledged).values()
    return {file for section in subtask.sections for file in section.shared}


@pytest.mark.parametrize("place", ["", "memory:/"])
def test_incremental_checkpoints_store_rocksdb_files_once(tmp_path: Path, place: str) -> None:
    job = f"{place}{tmp_path}/job"
    files, shared = files_of(job), f"{job}/shared"
    for directory in (shared, *(f"{job}/chk-{number}" for number in range(1, 5))):
        files.make_directories(directory)

    def size(names: set[str]) -> int:
        return sum(len(files.read(f"{shared}/{name}")) for name in names)

    spec, options = CASES["state and timers on disk"]
    options = {**options, "directory": job, "incremental": True, "inline_bytes_max": 0}
    elements = stream(random.Random(7))
    unbroken = Played(spec, gate := Gate(0), **options)
    gate.elements.extend((0, element) for element in elements)
    unbroken.run()

    def run_to_checkpoint(played: Played, gate: Gate, cut: slice, barrier: Barrier) -> set[str]:
        gate.elements.extend((0, element) for element in [*elements[cut], barrier])
        played.run()
        return shared_by(played.acknowledged())

    first = Played(spec, gate := Gate(0), **options)
    first_files = run_to_checkpoint(first, gate, slice(0, 5), Barrier(1, 0))
    second_files = run_to_checkpoint(first, gate, slice(5, 8), Barrier(2, 0, base_id=1))
    assert first_files < second_files and {file[:2] for file in second_files - first_files} == {
        "2."
    }
    last = first.acknowledged()
    statistics = last.statistics
    assert 0 < statistics.reused_bytes == size(first_files)
    assert statistics.state_bytes > size(second_files)
    second = Played(spec, gate := Gate(0), restore=restore_of(last, f"{job}/chk-2"), **options)
    third_files = run_to_checkpoint(second, gate, slice(8, 10), Barrier(3, 0, base_id=2))
    assert second_files < third_files
    assert not run_to_checkpoint(second, gate, slice(0, 0), Barrier(4, 0, whole=True)), (
        "a savepoint's own"
    )
    assert set(files.names(shared)) == third_files
    gate.elements.extend((0, element) for element in elements[10:])
    second.run()
    written = records(first.partition.out) + records(second.partition.out)
    assert written == records(unbroken.partition.out)
    for played in (unbroken, first, second):
        played.task.abandon()


def test_checkpoint_is_declined_if_shared_files_cannot_be_stored(tmp_path: Path) -> None:
    spec, options = CASES["state and timers on disk"]
    played = Played(spec, gate := Gate(0), directory=str(tmp_path), incremental=True, **options)
    gate.elements += [(0, timed((1, 1))), (0, BARRIER)]
    played.run()
    assert played.declined().message == f"{tmp_path}/shared does not exist"
    gate.elements.append((0, timed((2, 2))))
    played.run()
    assert records(played.partition.out)[-1] == (2, 2, [2]), "the task must keep running"
    played.task.abandon()


def test_native_savepoint_is_declined_if_a_local_file_is_corrupt(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Local copies are hard links, so RocksDB's files must be on the same file system.
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    job = f"memory:/{tmp_path}"
    for name in ("shared", "intact", "corrupt"):
        files_of(job).make_directories(f"{job}/{name}")
    spec, options = CASES["state and timers on disk"]
    played = Played(spec, gate := Gate(0), directory=job, incremental=True, **options)
    (copies := tmp_path / "copies").mkdir()
    played.task.local_state = LocalState([str(copies)])
    gate.elements.append((0, timed((1, 1))))
    for barrier in (BARRIER, Barrier(2, 0, base_id=1, savepoint=f"{job}/intact", native=True)):
        gate.elements.append((0, barrier))
        played.run()
        played.acknowledged()

    [copy] = copies.glob("chk-2/*.sst.????????")
    status = copy.stat()
    copy.write_bytes(bytes(status.st_size))
    os.utime(copy, ns=(status.st_atime_ns, status.st_mtime_ns))
    played.sent.clear()
    gate.elements.append((0, Barrier(3, 0, base_id=2, savepoint=f"{job}/corrupt", native=True)))
    played.run()
    assert played.declined(3).message.startswith("the local RocksDB file")
    assert not played.task.local_state.find([copy.stem]), "a restart must download the file"
    played.task.abandon()


def source(*specs: OperatorSpec, count: int = 6) -> tuple[OperatorSpec, ...]:
    return SourceSpec(source=CollectionSource(range(count))), *specs


def give_split(played: Played) -> None:
    split = CollectionSource([]).serialize_splits([PositionedSplit("collection", position=0)])
    event = source_events.encode(source_events.ADD_SPLITS, split)
    played.task.chain.handle_event("vertex", event)


def test_busy_or_backpressured_source_takes_a_consistent_snapshot_when_triggered() -> None:
    specs = source(FlatMapSpec(function=lambda n: [n] * 1100), FilterSpec(function=lambda n: True))
    expected = [n for n in range(6) for _ in range(1100)]
    for seed in range(15):
        rng = random.Random(seed)
        first = Played(specs, None)
        give_split(first)
        first.partition.fills = lambda rng=rng: rng.random() < 0.5
        for _ in range(rng.randrange(20)):
            first.partition.full = rng.random() < 0.5
            first.task.run_slice(-1)
        first.checkpoints.trigger(BARRIER)
        first.run(rng)
        acknowledged = first.acknowledged()
        assert records(first.partition.out) == expected
        second = Played(specs, None, restore=restore_of(acknowledged))
        no_more = source_events.encode(source_events.NO_MORE_SPLITS)
        if not second.task.restored_ended:
            second.task.chain.handle_event("vertex", no_more)
        second.run(rng)
        out = first.partition.out
        combined = records(out[: out.index(BARRIER)]) + records(second.partition.out)
        assert combined == expected, f"seed {seed}"


def test_backpressure_does_not_delay_the_barrier_of_a_source_without_pending_records() -> None:
    played = Played(source(), None)
    played.partition.full = True
    played.checkpoints.trigger(BARRIER)
    assert played.task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert played.partition.out == [BARRIER]


def test_operator_blocked_until_a_checkpoint_still_receives_a_barrier_behind_records() -> None:
    played = Played(MapSpec(function=lambda n: n), gate := Gate(0))
    operator = played.task.chain.operators["vertex"]
    operator.full = operator.awaits_checkpoint = True
    gate.elements += [(0, timed((1, 1))), (0, BARRIER), (0, timed((2, 2)))]
    played.checkpoints.trigger(BARRIER)
    assert played.task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert flat(played.partition.out) == [1, BARRIER]
    played.checkpoints.trigger(Barrier(2, 0))
    played.task.run_slice(FOR_EVER)
    played.checkpoints.notify(2, False)
    gate.elements.append((0, timed((3, 3))))
    assert played.task.run_slice(FOR_EVER) is Outcome.BLOCKED
    assert flat(played.partition.out) == [1, BARRIER, 2]


# ------------------------------------------------------------------ aborted and failed checkpoints


def test_aborted_checkpoint_unblocks_channels_and_next_one_succeeds() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0, 0), **KEYED)
    gate.elements += [(0, timed((1, 1))), (0, BARRIER), (0, timed((1, 2)))]
    played.run()
    assert len(records(played.partition.out)) == 1
    played.checkpoints.notify(1, False)
    gate.elements += [(0, Barrier(2, 0)), (1, BARRIER), (1, Barrier(2, 0))]
    played.run()
    assert len(records(played.partition.out)) == 2
    assert played.acknowledged().checkpoint_id == 2
    assert len(played.sent) == 1


def test_aborting_a_checkpoint_cancels_a_snapshot_that_is_waiting_for_an_operator() -> None:
    played = Played(MapSpec(function=lambda n: n), gate := Gate(0))
    operator: Any = played.task.chain.operators["vertex"]
    operator.prepare_barrier = lambda _: setattr(operator, "suspended", True)
    operator.resume = lambda: None
    operator.notify_checkpoint = lambda *_: setattr(operator, "suspended", False)
    gate.elements += [(0, BARRIER), (0, timed((1, 1)))]
    played.run()
    assert not played.task.quiescent(), "timers must not fire while a snapshot is in progress"
    assert not played.partition.out
    played.checkpoints.notify(1, False)
    played.run()
    assert flat(played.partition.out) == [1] and not played.sent
    assert played.task.quiescent()


def test_checkpoint_notification_may_arrive_after_next_barrier() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED)
    gate.elements += [(0, timed((1, 1))), (0, Barrier(1, 0))]
    played.run()
    assert played.acknowledged().checkpoint_id == 1
    gate.elements.append((0, Barrier(2, 0)))
    while played.checkpoints.passed < 2:
        played.task.run_slice(-1)
    played.checkpoints.notify(1, True)
    assert played.acknowledged().checkpoint_id == 2


def test_restored_watermark_does_not_regress_with_lagging_sources() -> None:
    spec = WindowSpec(assigner=TumblingEventTimeWindows(10, 0), aggregation=lambda a, b: a + b)
    restore = TaskRestore(checkpoint_id=1, watermark=50)
    for inputs in ((0, 0), (0, 1)):
        played = Played(spec, gate := Gate(*inputs), restore=restore, keys=[by_three] * 2)
        for channel in (0, 1):
            gate.elements += [(channel, Watermark(20)), (channel, timed((5, 45), (6, 60)))]
        gate.elements += [(0, Watermark(90)), (1, Watermark(90))]
        played.run()
        assert played.partition.out[0] == Watermark(50) and records(played.partition.out) == [12]


def test_aborting_a_checkpoint_deletes_its_partially_written_state_file(tmp_path: Path) -> None:
    (tmp_path / "chk-1").mkdir()
    played = Played(
        KeyedProcessSpec(function=RunningTotal()),
        gate := Gate(0),
        keys=[lambda n: n],
        directory=str(tmp_path),
        inline_bytes_max=100,
    )
    gate.elements += [(0, timed(*((n, 1) for n in range(3000)))), (0, BARRIER)]
    played.run()
    while not (file := played.checkpoints._writer.outputs[0]._file):  # type: ignore[union-attr]
        assert played.checkpoints.write()
    played.checkpoints.notify(1, False)
    assert not played.checkpoints.writes
    while not file.ended:
        assert played.woken.wait(DEADLINE_S)
        played.woken.clear()
    assert list((tmp_path / "chk-1").iterdir()) == []
    assert not played.sent


class Keeps(KeyedProcessFunction):
    """Stores an unpicklable lock in the state of one key."""

    def open(self, runtime_context: Any) -> None:
        descriptor = ValueStateDescriptor("kept", Types.PICKLED_BYTE_ARRAY())
        self.state = runtime_context.get_state(descriptor)

    def process_element(self, value: Any, ctx: Any) -> Any:
        before = self.state.value()
        self.state.update([threading.Lock()] if value == 7 else [value])
        yield value, before is not None


@pytest.mark.parametrize("read_first", [False, True])
def test_unpicklable_keyed_state_declines_checkpoint_and_task_continues(read_first: bool) -> None:
    played = Played(KeyedProcessSpec(function=Keeps()), gate := Gate(0), keys=[lambda n: n // 7])
    gate.elements += [(0, timed((7, 1), (1, 1))), (0, BARRIER)]
    while not played.checkpoints.writes:
        played.task.run_slice(-1)
    if read_first:  # reading the value forces it to be serialized first
        gate.elements.append((0, timed((8, 1))))
        played.task.run_slice(FOR_EVER)
    reason = played.declined()
    assert reason.message.startswith(
        "state 'kept' of key 1 cannot be written: <unlocked _thread.lock"
    )
    assert played.task.chain.failed_operator is None
    played.checkpoints.notify(1, False)
    gate.elements += [(0, timed((8, 1))), (0, Barrier(2, 0))]
    played.run()
    assert records(played.partition.out)[-1] == (8, True)
    assert played.acknowledged().checkpoint_id == 2


def test_unpicklable_operator_state_declines_checkpoint() -> None:
    class Listed(MapFunction, CheckpointedFunction):
        def map(self, value: Any) -> Any:
            return value

        def initialize_state(self, context: Any) -> None:
            descriptor = ListStateDescriptor("own", Types.PICKLED_BYTE_ARRAY())
            store = context.get_operator_state_store()
            store.get_list_state(descriptor).add(threading.Lock())

        def snapshot_state(self, context: Any) -> None: ...

    played = Played(MapSpec(function=Listed()), gate := Gate(0))
    gate.elements += [(0, BARRIER), (0, timed((1, 1)))]
    played.run()
    assert played.declined().message.startswith("state 'own' cannot be written: <unlocked")
    assert flat(played.partition.out) == [BARRIER, 1], "the barrier must still be forwarded"


def test_error_in_snapshot_state_fails_task() -> None:
    class Broken(MapFunction, CheckpointedFunction):
        def map(self, value: Any) -> Any:
            return value

        def initialize_state(self, context: Any) -> None: ...
        def snapshot_state(self, context: Any) -> None:
            raise ValueError("no state")

    played = Played(MapSpec(function=Broken()), gate := Gate(0))
    gate.elements.append((0, BARRIER))
    with pytest.raises(ValueError, match="no state"):
        played.run()


# ------------------------------------------------------------------------------------------- files


def test_large_state_round_trips_through_file(tmp_path: Path) -> None:
    (tmp_path / "chk-1").mkdir()
    options: Any = {"keys": [lambda n: n], "directory": str(tmp_path), "inline_bytes_max": 100}
    first = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **options)
    gate.elements += [(0, timed(*((n, 1) for n in range(3000)))), (0, BARRIER)]
    first.run()
    acknowledged = first.acknowledged()
    (file,) = (tmp_path / "chk-1").iterdir()
    assert file.name == "attempt.state"
    assert abs(acknowledged.statistics.state_bytes - file.stat().st_size) < 2000
    restore = restore_of(acknowledged, str(tmp_path / "chk-1"))
    assert len(acknowledged.snapshot) < 1000
    second = Played(
        KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), restore=restore, **options
    )
    gate.elements.append((0, timed((2999, 2))))
    second.run()
    assert records(second.partition.out) == [(2999, 5998, [2999, 2999])]


def test_corrupt_state_file_is_named_in_error(tmp_path: Path) -> None:
    (tmp_path / "chk-1").mkdir()
    options: Any = {"directory": str(tmp_path), "inline_bytes_max": 0}
    first = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED, **options)
    gate.elements += [(0, timed((1, 1))), (0, BARRIER)]
    first.run()
    restore = restore_of(first.acknowledged(), str(tmp_path / "chk-1"))
    (file,) = (tmp_path / "chk-1").iterdir()
    os.truncate(file, 20)
    with pytest.raises(StateError) as raised:
        Played(KeyedProcessSpec(function=RunningTotal()), Gate(0), restore=restore, **KEYED)
    assert raised.value.detail == f"the file is {file}"
    assert "another checkpoint" in str(raised.value.hint)


@pytest.mark.parametrize("place", ["", "memory:/"])
def test_missing_state_file_fails_the_restore_with_a_non_recoverable_error(
    tmp_path: Path, place: str
) -> None:
    job = f"{place}{tmp_path}/job"
    files = files_of(job)
    options: Any = {"directory": job, "inline_bytes_max": 0}
    on_disk = {**CASES["state and timers on disk"][1], **options, "incremental": True}
    for checkpoint_id, case in enumerate(({**KEYED, **options}, on_disk), 1):
        checkpoint = f"{job}/chk-{checkpoint_id}"
        for directory in (checkpoint, f"{job}/shared"):
            files.make_directories(directory)
        spec = KeyedProcessSpec(function=RunningTotal())
        first = Played(spec, gate := Gate(0), **case)
        gate.elements += [(0, timed((1, 1))), (0, Barrier(checkpoint_id, 0))]
        first.run()
        restore = restore_of(first.acknowledged(), checkpoint)
        first.task.abandon()
        state_directory = f"{job}/shared" if files.names(f"{job}/shared") else checkpoint
        lost = f"{state_directory}/{files.names(state_directory)[0]}"
        files.remove(lost)
        with pytest.raises(StateError) as raised:
            Played(spec, Gate(0), restore=restore, **case)
        assert raised.value.message == f"the checkpoint {checkpoint} cannot be read"
        assert raised.value.detail == f"a state file is missing: {lost}"
        assert raised.value.suppresses_restarts


def test_missing_checkpoint_directory_is_named_in_error(tmp_path: Path) -> None:
    options: Any = {"directory": str(tmp_path), "inline_bytes_max": 0}
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED, **options)
    gate.elements += [(0, timed((1, 1))), (0, BARRIER)]
    played.run()
    reason = played.declined()
    assert reason.message == f"{tmp_path}/chk-1 does not exist"
    assert played.task.run_slice(FOR_EVER) is Outcome.IDLE


def test_full_disk_declines_checkpoint_and_leaves_no_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Full(LocalFiles):
        def open_new(self, path: str) -> Any:
            file: Any = super().open_new(path)
            room = iter([5, 5])

            def write(part: bytes) -> int:
                if not (length := next(room, 0)):
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                return length

            file.write = write
            return file

    monkeypatch.setattr(state_file, "files_of", lambda _: Full())
    (tmp_path / "chk-1").mkdir()
    options: Any = {"directory": str(tmp_path), "inline_bytes_max": 0}
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED, **options)
    gate.elements += [(0, timed((1, 1))), (0, BARRIER)]
    played.run()
    assert played.declined().message == (
        f"disk full in {tmp_path}/chk-1: "
        f"writing {tmp_path}/chk-1/attempt.state failed: No space left on device"
    )
    assert list((tmp_path / "chk-1").iterdir()) == []


def test_checkpoint_of_large_state_is_declined_if_no_checkpoint_directory_is_set() -> None:
    played = Played(
        KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), inline_bytes_max=10, **KEYED
    )
    gate.elements += [(0, timed((1, 1))), (0, BARRIER)]
    played.run()
    assert "execution.checkpointing.dir" in played.declined().hint


def test_slow_storage_does_not_block_records_or_grow_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "chk-1").mkdir()
    goes_on = threading.Event()

    class Slow(LocalFiles):
        def open_new(self, path: str) -> Any:
            assert goes_on.wait(DEADLINE_S)
            return super().open_new(path)

    monkeypatch.setattr(state_file, "files_of", lambda _: Slow())
    monkeypatch.setattr(state_file, "WAITING_BYTES_MAX", 10_000)
    played = Played(
        KeyedProcessSpec(function=RunningTotal()),
        gate := Gate(0),
        keys=[lambda n: n],
        directory=str(tmp_path),
        inline_bytes_max=100,
    )
    gate.elements += [(0, timed(*((n, 1) for n in range(10_000)))), (0, BARRIER)]
    played.run()
    while played.checkpoints.write():
        pass
    assert played.checkpoints._writer.outputs[0].state_bytes < 50_000  # type: ignore[union-attr]
    gate.elements.append((0, timed((5, 2))))
    played.run()
    assert records(played.partition.out)[-1] == (5, 10, [5, 5]) and not played.sent
    goes_on.set()
    restore = restore_of(played.acknowledged(), str(tmp_path / "chk-1"))
    second = Played(
        KeyedProcessSpec(function=RunningTotal()),
        gate := Gate(0),
        keys=[lambda n: n],
        restore=restore,
    )
    gate.elements.append((0, timed((5, 2))))
    second.run()
    assert records(second.partition.out) == [(5, 10, [5, 5])], "expected the state at the barrier"


# ----------------------------------------------------------------------------- stop with savepoint

STOP, DRAIN = Barrier(1, 0, stop=True), Barrier(1, 0, drain=True)


def test_task_emits_no_records_after_a_stop_with_savepoint_barrier() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED)
    gate.elements += [(0, timed((1, 1))), (0, STOP), (0, timed((1, 2)))]
    assert played.run() is Outcome.IDLE
    assert played.partition.out[-1] == STOP and len(records(played.partition.out)) == 1
    assert not played.task.quiescent(), "timers must not fire"
    assert played.acknowledged().checkpoint_id == 1
    played.checkpoints.notify(1, True)
    assert played.run() is Outcome.IDLE
    played.task.close_soon()
    assert played.run() is Outcome.DONE
    assert len(records(played.partition.out[:-1])) == 1


def test_task_resumes_processing_if_stop_with_savepoint_is_aborted() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED)
    gate.elements += [(0, timed((1, 1))), (0, STOP), (0, timed((1, 2)))]
    played.run()
    played.checkpoints.notify(1, False)
    played.run()
    assert len(records(played.partition.out)) == 2 and played.task.quiescent()


def test_task_restored_from_a_drained_savepoint_continues_with_its_previous_state() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), **KEYED)
    gate.elements += [(0, timed((1, 1))), (0, Watermark(MAX_WATERMARK)), (0, EndOfData())]
    gate.elements.append((0, DRAIN))
    played.run()
    assert records(played.partition.out)[1] == ("timer", 8, 1, 1)
    restore = restore_of(played.acknowledged())
    assert not restore.ended and not restore.HasField("watermark")
    second = Played(
        KeyedProcessSpec(function=RunningTotal()), gate := Gate(0), restore=restore, **KEYED
    )
    gate.elements.append((0, timed((1, 2))))
    second.run()
    assert records(second.partition.out) == [(1, 2, [1, 1])]


# ------------------------------------------------------------------------------------- end of data


def test_task_handles_barriers_after_end_of_data_until_closed() -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0, 0), **KEYED)
    for channel in (0, 1):
        gate.elements += [(channel, Watermark(MAX_WATERMARK)), (channel, EndOfData())]
    assert played.run() is Outcome.IDLE
    assert flat(played.partition.out) == [Watermark(MAX_WATERMARK), EndOfData()]
    (message,) = played.sent
    assert message.data_ended.attempt_id == "attempt"
    assert played.partition.closed is None
    gate.elements += [(0, BARRIER), (1, BARRIER)]
    assert played.run() is Outcome.IDLE
    (metadata,) = snapshot_of(played.acknowledged()).values()
    assert metadata.ended and not metadata.sections
    played.task.close_soon()
    assert played.run() is Outcome.DONE
    assert flat(played.partition.out)[2:] == [BARRIER, EndOfInput()]
    assert played.partition.closed is False and gate.closed


class Silent(MapFunction):
    def open(self, runtime_context: Any) -> None:
        raise AssertionError("it runs")

    def close(self) -> None:
        raise AssertionError("it runs")

    def map(self, value: Any) -> Any:
        raise AssertionError("it runs")


def test_restored_finished_task_runs_no_user_code() -> None:
    restore = TaskRestore(checkpoint_id=1, ended=True)
    played = Played(MapSpec(function=Silent()), gate := Gate(0), restore=restore)
    gate.elements += [(0, Watermark(MAX_WATERMARK)), (0, EndOfData()), (0, Barrier(2, 0))]
    assert played.run() is Outcome.IDLE
    assert played.partition.out == [Watermark(MAX_WATERMARK), EndOfData(), Barrier(2, 0)]
    assert played.sent[0].HasField("data_ended")
    assert snapshot_of(played.acknowledged())["vertex"].ended
    played.checkpoints.notify(2, True)
    played.task.close_soon()
    assert played.run() is Outcome.DONE


def test_restored_finished_task_closes_immediately_without_checkpointing() -> None:
    restore = TaskRestore(checkpoint_id=1, ended=True)
    task, partition = make_task(MapSpec(function=Silent()), Gate(0), restore=restore)
    assert task.run_slice(FOR_EVER) is Outcome.DONE
    assert partition.out == [Watermark(MAX_WATERMARK), EndOfInput()]


# -------------------------------------------------------------------------------------- statistics


def test_checkpoint_statistics_include_the_duration_of_each_phase(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    played = Played(KeyedProcessSpec(function=RunningTotal()), gate := Gate(0, 0), **KEYED)
    clock: Any = played.task._clock
    sent_ms = clock.now_ms()
    gate.elements += [(0, timed((1, 1)))]
    played.run()
    clock.advance(20)
    gate.elements.append((0, barrier := Barrier(1, sent_ms)))
    played.run()
    clock.advance(300)
    snapshot: Callable[..., Any] = played.task.chain.snapshot

    def slow(*arguments: Any) -> Any:
        clock.advance(4)
        return snapshot(*arguments)

    monkeypatch.setattr(played.task.chain, "snapshot", slow)
    gate.elements.append((1, barrier))
    played.task.run_slice(FOR_EVER)
    clock.advance(5000)
    statistics = played.acknowledged().statistics
    assert statistics.start_delay_ms == 20
    assert statistics.alignment_ms == 300
    assert statistics.sync_ms == 4
    assert statistics.async_ms == 5000
    assert statistics.state_bytes > 100
