"""A randomized check that a sink loses no records across failures, stops and rescaling.

The sink, its writers, the engine's sink operators and the commit coordinator with its thread are
real. The JobMaster, which completes or aborts checkpoints and restarts the job, is simulated.
"""

from __future__ import annotations

import queue
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import Any, Final, NamedTuple

from msgspec import structs

from flowyarn.common.typeinfo import TypeInformation
from flowyarn.datastream.operator_specs import OperatorBlob, SinkSpec
from flowyarn.io.base import DeliveryGuarantee, Sink
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.testing.harness import OperatorHarness
from flowyarn.testing.sources import _summarize
from flowyarn_engine.coordination.sink import SinkCoordinator
from flowyarn_engine.keys.groups import key_group, subtask_for_key_group
from flowyarn_engine.operators.sinks.operator import COMMITTABLES_STATE, WRITER_STATE
from flowyarn_engine.rpc.attempts import run_prefix
from flowyarn_engine.state.snapshot import items_of, items_piece

#: The time in seconds that the coordinator may take to handle its messages.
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
    """Check that a sink meets its delivery guarantee under failures and rescaling.

    Up to three subtasks write the records in groups of random size. Between groups, a checkpoint
    may complete or be aborted, and the job may be killed and recover from its last checkpoint. The
    job may also be stopped and resumed as a new job with a random parallelism. Run the check with
    several seeds, and use a separate target for each seed.

    Args:
        sink: The sink under test. It is pickled, as it would be for a cluster.
        records: The records to write, in order.
        written: A function that reads the contents of the target after the run.
        seed: The random seed. The same seed reproduces the same sequence of events.
        guarantee: The delivery guarantee of the sink. `AT_LEAST_ONCE` allows duplicates.
        expected: The values that `written` must return, in any order. Defaults to `records`. Values
            are compared by `repr`.
        key: A key selector for upsert sinks, in which the last record of a key wins. Records with
            the same key are sent to the same subtask.
        input_type: The declared type of the records, if the sink needs one.
        bounded: Whether the input stream is bounded.

    Raises:
        AssertionError: If the target is missing records or contains unexpected records.

    Example:
        >>> import tempfile
        >>> from pathlib import Path
        >>> from flowyarn.common import Encoder
        >>> from flowyarn.datastream.connectors.base import DeliveryGuarantee
        >>> from flowyarn.datastream.connectors.file_system import FileSink
        >>> from flowyarn.testing import check_sink
        >>> with tempfile.TemporaryDirectory() as directory:
        ...     encoder = Encoder.simple_string_encoder()
        ...     sink = FileSink.for_row_format(directory, encoder).build()
        ...     def written():
        ...         files = Path(directory).rglob("part-*")
        ...         return [int(n) for f in files for n in f.read_text().split()]
        ...     check_sink(
        ...         sink, range(100), written, guarantee=DeliveryGuarantee.EXACTLY_ONCE
        ...     )
    """
    run = SinkRun(sink, records, Random(seed), key=key, input_type=input_type, bounded=bounded)
    try:
        run.run()
    finally:
        run.close()
    expected_counts = Counter(map(repr, records if expected is None else expected))
    actual_counts = Counter(map(repr, written()))
    if guarantee is not DeliveryGuarantee.EXACTLY_ONCE:
        expected_counts, actual_counts = Counter(set(expected_counts)), Counter(set(actual_counts))
    lost, extra = expected_counts - actual_counts, actual_counts - expected_counts
    assert not lost and not extra, (
        f"seed {seed}: lost {_summarize(lost)}, unexpected {_summarize(extra)}"
    )


class _Checkpoint(NamedTuple):
    """A completed checkpoint.

    Attributes:
        position: The index of the first record that the checkpoint does not cover.
        states: The state items of all writers.
    """

    number: int
    position: int
    coordinator: bytes | None
    committables: list[bytes]
    states: list[Any]


class _Coordination:
    """A coordinator context that queues scheduled actions and runs them in `settle`."""

    operator_id = _OPERATOR
    operator_name = "Sink"
    batch = False
    is_staged = False
    configuration: Mapping[str, str] = {}
    keeps_checkpoints = True  # a later job resumes from the last checkpoint

    def __init__(self, job_id: str, run: str, parallelism: int) -> None:
        self.job_id = job_id
        self.run = run
        self.parallelism = parallelism
        self.shared: dict[str, Any] = {}
        self.failures: list[BaseException] = []
        self._actions: queue.SimpleQueue[Any] = queue.SimpleQueue()

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """Fail, because a sink coordinator never sends events to its writers."""
        raise AssertionError("unexpected event from the coordinator to a writer")

    def fail_job(self, error: BaseException) -> None:
        """Record a commit failure, which `settle` raises."""
        self.failures.append(error)

    def call_later(self, delay_ms: int, action: object) -> None:
        """Queue the action for `settle`, ignoring the delay."""
        self._actions.put(action)

    def settle(self, coordinator: SinkCoordinator) -> None:
        """Run queued actions until the coordinator has processed all pending requests."""
        settled: list[bool] = []
        coordinator.when_settled(lambda: settled.append(True))
        while not settled:
            self._actions.get(timeout=SETTLE_S)()
            if self.failures:
                raise self.failures[0]


class SinkRun:
    """A simulated job that writes records, and its successor jobs, all driven by `rng`.

    Attributes:
        jobs: The number of jobs that preceded the current job.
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
        #: Coordinators of paused leaders, which have not yet noticed that another leader replaced
        #: them.
        self._paused_leaders: list[tuple[SinkCoordinator, _Coordination]] = []

    def run(self) -> None:
        """Write all records."""
        self._start()
        while self._position < len(self._records):
            zombies = self._writers
            self._write(self._rng.randrange(30))
            if self._rng.random() < 0.5:
                self._resume_paused_leaders()
            if self._last is not None and self._last.number > self._restored + 3:
                self._restart_as_new_job()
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
        """Start a new attempt of the coordinator and all writers from the last completed
        checkpoint.
        """
        last, parallelism = self._last, self._parallelism
        self._attempts += 1
        self._restored = 0 if last is None else last.number
        self._position = 0 if last is None else last.position
        self._number = 0 if last is None else last.number
        run = run_prefix(f"{self.jobs:06}", "1-a", self._attempts)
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
        """Write up to `count` records, one per batch, and then advance processing time."""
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
        """Attempt a checkpoint, and return False if the job should fail afterward."""
        rng = self._rng
        self._number += 1
        state = None if self._coordinator is None else self._coordinator.snapshot(self._number)
        pieces = [
            piece for writer in self._writers for piece in writer.snapshot().get(_OPERATOR, ())
        ]
        items = {
            name: [item for piece in pieces if piece.state.name == name for item in items_of(piece)]
            for name in (COMMITTABLES_STATE, WRITER_STATE)
        }
        # The checkpoint is aborted. The next checkpoint still gets a higher ID.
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
        """Simulate a crash in which some unreachable writers keep running as zombies.

        The coordinator is either closed or paused, as if another leader had taken over the job.
        """
        if self._coordinator is not None:
            if self._last is not None and self._rng.random() < 0.5:
                self._coordinator.commit(self._last.committables)
                self._paused_leaders.append((self._coordinator, self._context))
            else:
                self._coordinator.close()
        for writer in self._writers:
            if self._rng.random() < 0.5:
                writer.chain.close()

    def _resume_paused_leaders(self) -> None:
        """Let the coordinator of each replaced leader end the job and clean up.

        These coordinators still assume leadership, although a newer coordinator has taken over.
        """
        for coordinator, context in self._paused_leaders:
            coordinator.end(finished=False)
            context.settle(coordinator)
        self._paused_leaders.clear()

    def _restart_as_new_job(self) -> None:
        """Stop the job, and resume it as a new job with a random parallelism."""
        for writer in self._writers:
            writer.chain.close()
        if self._coordinator is not None:
            self._coordinator.end(finished=False)
            self._context.settle(self._coordinator)
        self.jobs, self._attempts, self._committed = self.jobs + 1, 0, True
        self._parallelism = self._rng.choice((1, 2, 3))
        self._start()
