"""A sink whose job is killed, stopped, and gets more or fewer subtasks: nothing is lost.

What is real: the sink and its writers, the engine's operators around them, and the coordinator that
commits, with its thread. What is played: a job's master, which publishes checkpoints, or gives them
up, and restarts everything.
"""

from __future__ import annotations

import queue
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from random import Random
from typing import Any, Final, NamedTuple

from msgspec import structs

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream.operator_specs import OperatorBlob, SinkSpec
from flowyarn.io.base import DeliveryGuarantee, Sink
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.testing.harness import OperatorHarness
from flowyarn.testing.sources import _shown
from flowyarn_engine.coordination.sink import SinkCoordinator
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.operators.sinks.operator import COMMITTABLES_STATE, WRITER_STATE
from flowyarn_engine.rpc.attempts import run_of
from flowyarn_engine.state.snapshot import items_of, items_piece

#: How long the coordinator may take to handle its messages (s).
SETTLE_S: Final = 30.0
KEY_GROUPS: Final = 128
_OPERATOR: Final = "0" * 32


def check_sink(
    sink: Sink,
    records: Sequence[Any],
    written: Callable[[], Iterable[Any]],
    seed: int = 0,
    *,
    guarantee: DeliveryGuarantee = DeliveryGuarantee.AT_LEAST_ONCE,
    expected: Iterable[Any] | None = None,
    key: Callable[[Any], Any] | None = None,
    input_type: TypeInformation | None = None,
    bounded: bool = True,
) -> None:
    """See that a sink keeps its promise, whatever happens to its job.

    Up to three subtasks write the records, in batches of some. Between any two batches a checkpoint
    may be taken, which may be given up again, and the job may be killed: it goes on from its last
    checkpoint. Or it is stopped, and another job goes on, with another number of subtasks. Try
    several seeds, each with a target of its own.

        @pytest.mark.parametrize("seed", range(8))
        def test_nothing_is_lost(seed, tmp_path):
            directory = str(tmp_path)
            sink = FileSink.for_row_format(directory, Encoder.simple_string_encoder()).build()
            check_sink(sink, range(100), lambda: numbers_in(directory), seed,
            guarantee=EXACTLY_ONCE)

    Args:
        sink: what writes; it is pickled, as for a cluster.
        records: what is written, in this order.
        written: reads what is in the target in the end.
        seed: decides what happens when; the same seed has the same happen again.
        guarantee: what the sink promises. With AT_LEAST_ONCE records may be there more than once.
        expected: what `written` is to give, in any order, if not the records. Compared by `repr`.
        key: of records of which the last one counts: those of a key go to one subtask.
        input_type: the declared type of the records, if the sink needs one.
        bounded: the stream ends by itself.

    Raises:
        AssertionError: something is missing in the target, or too much.
    """
    run = SinkRun(sink, records, Random(seed), key=key, input_type=input_type, bounded=bounded)
    try:
        run.run()
    finally:
        run.close()
    wanted = Counter(map(repr, records if expected is None else expected))
    found = Counter(map(repr, written()))
    if guarantee is not DeliveryGuarantee.EXACTLY_ONCE:
        wanted, found = Counter(set(wanted)), Counter(set(found))
    lost, more = wanted - found, found - wanted
    assert not lost and not more, f"seed {seed}: lost {_shown(lost)}, too much {_shown(more)}"


class _Checkpoint(NamedTuple):
    """A complete one.

    Attributes:
        position: the first record that is not in it.
        states: items of the writers' state.
    """

    number: int
    position: int
    coordinator: bytes | None
    committables: list[bytes]
    states: list[Any]


class _Coordination:
    """A coordinator's context: what is to run on its thread runs when the job waits for it."""

    operator_id = _OPERATOR
    operator_name = "Sink"
    batch = False
    keeps_checkpoints = True  # the job is stopped, and another one continues from its checkpoint

    def __init__(self, job_id: str, run: str, parallelism: int) -> None:
        self.job_id = job_id
        self.run = run
        self.parallelism = parallelism
        self.shared: dict[str, Any] = {}
        self.failures: list[BaseException] = []
        self._actions: queue.SimpleQueue[Any] = queue.SimpleQueue()

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """The coordinator of a sink tells its writers nothing."""
        raise AssertionError("an event to a writer")

    def fail_job(self, error: BaseException) -> None:
        """It could not commit."""
        self.failures.append(error)

    def call_later(self, delay_ms: int, action: object) -> None:
        """See `settle`."""
        self._actions.put(action)

    def settle(self, coordinator: SinkCoordinator) -> None:
        """Wait until the coordinator has done all that it was told to."""
        settled: list[bool] = []
        coordinator.when_settled(lambda: settled.append(True))
        while not settled:
            self._actions.get(timeout=SETTLE_S)()
            if self.failures:
                raise self.failures[0]


class SinkRun:
    """A job that writes records, and the jobs after it; everything is decided by `rng`.

    Attributes:
        jobs: how many jobs there were before this one.
    """

    def __init__(
        self,
        sink: Sink,
        records: Sequence[Any],
        rng: Random,
        *,
        key: Callable[[Any], Any] | None = None,
        input_type: TypeInformation | None = None,
        bounded: bool = True,
    ) -> None:
        self._sink: Sink = loads(dumps(sink, "the sink"))
        self._records = records
        self._rng = rng
        self._key = key
        self._input_type = input_type
        self._bounded = bounded
        self.jobs = 0
        self._attempts = 0
        self._parallelism = rng.choice((1, 2))
        self._last: _Checkpoint | None = None
        self._committed = True
        self._writers: list[OperatorHarness] = []
        self._all_writers: list[OperatorHarness] = []
        self._coordinator: SinkCoordinator | None = None  # None if the sink has nothing to commit
        #: Coordinators of sleeping leaders, which do not know yet that another leader has replaced
        #: them.
        self._asleep: list[tuple[SinkCoordinator, _Coordination]] = []

    def run(self) -> None:
        """Write all records."""
        self._start()
        while self._position < len(self._records):
            zombies = self._writers
            self._write(self._rng.randrange(30))
            if self._rng.random() < 0.5:
                self._wake()
            if self._last is not None and self._last.number > self._restored + 3:
                self._move()
            elif not self._checkpoint():
                self._fail()
                self._start()
                for zombie in zombies if self._sink.two_phase else ():
                    if not zombie.chain._nodes[0].closed:
                        zombie.process_elements(self._records[0])
        for writer in self._writers:
            writer.end_input()
        while self._last is None or self._last.position < len(self._records) or self._last.states:
            self._checkpoint()
        if self._coordinator is not None:
            self._coordinator.commit(self._last.committables)
            self._coordinator.end(finished=True)
            self._context.settle(self._coordinator)

    def close(self) -> None:
        """Close all writers, also those of jobs that were killed."""
        for writer in self._all_writers:
            writer.chain.close()
        if self._coordinator is not None:
            self._coordinator.close()

    def _start(self) -> None:
        """All begin anew, from the last complete checkpoint."""
        last, parallelism = self._last, self._parallelism
        self._attempts += 1
        self._restored = 0 if last is None else last.number
        self._position = 0 if last is None else last.position
        self._number = 0 if last is None else last.number
        run = run_of(f"{self.jobs:06}", "1-a", self._attempts)
        self._context = _Coordination(f"job{self.jobs}", run, parallelism)
        if self._sink.two_phase:
            blob = OperatorBlob(spec=SinkSpec(sink=self._sink), bounded=self._bounded)
            self._coordinator = SinkCoordinator(blob, self._context)
            self._coordinator.start(None if last is None else last.coordinator)
            self._coordinator.recover([] if last is None else last.committables, self._committed)
            self._context.settle(self._coordinator)
        states = [] if last is None else last.states
        share = -(-len(states) // parallelism)
        self._writers = [
            self._writer(index, states[index * share : (index + 1) * share])
            for index in range(parallelism)
        ]
        self._all_writers += self._writers

    def _writer(self, index: int, state: list[Any]) -> OperatorHarness:
        harness = OperatorHarness(
            SinkSpec(sink=self._sink),
            checkpointed=True,
            bounded=self._bounded,
            input_types=(self._input_type,),
            keys=(None,),
        )
        harness.task = structs.replace(
            harness.task,
            job_id=self._context.job_id,
            subtask_index=index,
            parallelism=self._parallelism,
            attempt_number=self._attempts - 1,
            attempt_id=self._context.run.ljust(32, str(index)),
            restored_checkpoint_id=None if self._last is None else self._last.number,
        )
        harness.checkpoint_id = 0 if self._last is None else self._last.number
        harness.chain = harness._build()
        return harness.open({_OPERATOR: [items_piece(WRITER_STATE, state)]} if state else None)

    def _write(self, count: int) -> None:
        """Write some records, one batch each, and let time pass."""
        for _ in range(min(count, len(self._records) - self._position)):
            record = self._records[self._position]
            index = self._rng.randrange(self._parallelism)
            if self._key is not None:
                group = key_group(self._key(record), KEY_GROUPS)
                index = subtask_for_key_group(group, KEY_GROUPS, self._parallelism)
            self._writers[index].process_elements(record)
            self._position += 1
        for writer in self._writers:
            writer.advance_time(self._rng.choice((0, 40, 2_000)))

    def _checkpoint(self) -> bool:
        """Take one; whether the job lives on."""
        rng = self._rng
        self._number += 1
        state = None if self._coordinator is None else self._coordinator.snapshot(self._number)
        pieces = [one for writer in self._writers for one in writer.snapshot().get(_OPERATOR, ())]
        items = {
            name: [item for one in pieces if one.state.name == name for item in items_of(one)]
            for name in (COMMITTABLES_STATE, WRITER_STATE)
        }
        # The checkpoint is given up; the next one has a higher id all the same.
        if rng.random() < 0.2:
            return rng.random() < 0.8
        self._last = _Checkpoint(
            self._number, self._position, state, items[COMMITTABLES_STATE], items[WRITER_STATE]
        )
        self._committed = False
        if rng.random() < 0.15:
            return False
        for writer in self._writers:
            writer.chain.notify_checkpoint(self._number, True)
        if self._coordinator is not None:
            self._coordinator.commit(self._last.committables)
            if rng.random() < 0.5:
                self._context.settle(self._coordinator)
                self._committed = True
        return rng.random() < 0.9

    def _fail(self) -> None:
        """All processes are killed; some writers live on for a while, where nobody reaches them.

        Or their leader falls asleep, and another one takes the job over.
        """
        if self._coordinator is not None:
            if self._last is not None and self._rng.random() < 0.5:
                self._coordinator.commit(self._last.committables)
                self._asleep.append((self._coordinator, self._context))
            else:
                self._coordinator.close()
        for writer in self._writers:
            if self._rng.random() < 0.5:
                writer.chain.close()

    def _wake(self) -> None:
        """Who has proved long ago that it leads ends the job, and cleans up."""
        for coordinator, context in self._asleep:
            coordinator.end(finished=False)
            context.settle(coordinator)
        self._asleep.clear()

    def _move(self) -> None:
        """Stop the job, and go on as another one, with another parallelism."""
        for writer in self._writers:
            writer.chain.close()
        if self._coordinator is not None:
            self._coordinator.end(finished=False)
            self._context.settle(self._coordinator)
        self.jobs, self._attempts, self._committed = self.jobs + 1, 0, True
        self._parallelism = self._rng.choice((1, 2, 3))
        self._start()
