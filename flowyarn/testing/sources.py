"""Exactly-once testing of sources under failures, restarts and rescaling.

The source and the engine's operators and coordinator are real, and the cluster is simulated. Events
between the readers and the enumerator are delayed. A checkpoint snapshots the enumerator first and
then each reader. Events that the enumerator sends after its snapshot are held back from a reader
until that reader has taken its own snapshot.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from random import Random
from typing import Any, Final, NamedTuple

from flowyarn.datastream.operator_specs import OperatorBlob, SourceSpec
from flowyarn.io.base import Boundedness, Source
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.coordination.source import SourceCoordinator
from flowyarn_engine.operators.operator import PollStatus
from flowyarn_engine.operators.sources.operator import SPLITS_STATE, SourceReaderOperator
from flowyarn_engine.state.snapshot import items_of, items_piece

#: The number of simulation steps during which the job may fail. It then runs to completion.
FAILURE_STEPS: Final = 400
#: The number of extra simulation steps after the last record of an unbounded source, to detect
#: duplicates.
MORE_STEPS: Final = 100
PARALLELISM_MAX: Final = 3
#: The time without progress after which the source counts as stalled, in seconds.
RETRY_TIMEOUT_S: Final = 30.0
#: The number of batches that a source may always emit without having reported pending records.
#: Records can arrive between the report and the poll.
UNREPORTED_BATCHES_MAX: Final = 10
#: The duration of one wait for a reader's background thread, in seconds.
_WAIT_S: Final = 0.002


def check_source(source: Source, expected: Iterable[Any], seed: int = 0) -> None:
    """Check that a source emits each record exactly once across failures and rescaling.

    Up to three subtasks read the source in small batches. Between any two batches, a checkpoint may
    be taken and the job may be killed. The job then restarts with a random parallelism from its
    last checkpoint, or from the beginning if it has none. A few hundred records are enough. Run the
    check with several seeds, for example with `pytest.mark.parametrize`.

    The readers must also report unread records in `SourceReader.pending_splits`. Otherwise, an idle
    timeout would let the watermark pass those records in a slow job.

    Args:
        source: The source to check. It is pickled, as it would be for a cluster.
        expected: The expected records, in any order. They are compared by their `repr`.
        seed: The random seed. The same seed reproduces the same sequence of events.

    Raises:
        AssertionError: If records are lost, duplicated or unexpected, if the source stalls, or if
            most batches were not reported as pending.

    Example:
        >>> from flowyarn.datastream.connectors import NumberSequenceSource
        >>> from flowyarn.testing.sources import check_source
        >>> for seed in range(2):
        ...     check_source(NumberSequenceSource(1, 200), range(1, 201), seed)
    """
    expected_counts = Counter(map(repr, expected))
    run = SourceRun(source, Random(seed))
    try:
        run.steps(FAILURE_STEPS)
        run.finish(expected_counts.total())
        actual_counts = Counter(map(repr, run.records))
    finally:
        run.close()
    lost, extra = expected_counts - actual_counts, actual_counts - expected_counts
    assert not lost and not extra, (
        f"seed {seed}: lost {_summarize(lost)}, extra {_summarize(extra)}"
    )
    assert run.unreported_batches <= max(run.reported_batches, UNREPORTED_BATCHES_MAX), (
        f"seed {seed}: {run.unreported_batches} batches were emitted while pending_splits() "
        "returned no split, so an idle timeout would make unread records late"
    )


def _summarize(records: Counter[str]) -> str:
    """Format the number of records and up to five examples."""
    examples = ", ".join(list(records.elements())[:5])
    return f"{records.total()}{f' ({examples} ...)' if examples else ''}"


class _Checkpoint(NamedTuple):
    """A completed checkpoint: enumerator state, reader splits and all records emitted so far."""

    enumerator: bytes
    splits: list[Any]
    records: list[Any]


class _Coordinator(SourceCoordinator):
    """A coordinator that queues the enumerator's asynchronous calls for `SourceRun` to execute."""

    def call_async(
        self,
        work: Callable[[], Any],
        handler: Callable[[Any, BaseException | None], None],
        *,
        delay_ms: int = 0,
        period_ms: int | None = None,
    ) -> None:
        assert isinstance(self.context, SourceRun)
        self.context.calls.append((work, handler, period_ms is not None))


class SourceRun:
    """A simulated job that consists of one source. It is also the coordinator's context."""

    job_id = operator_id = run = "0" * 32
    operator_name = "Source"
    batch = is_staged = keeps_checkpoints = False

    def __init__(self, source: Source, rng: Random) -> None:
        self.rng = rng
        self.configuration: Mapping[str, str] = {}
        self.shared: dict[str, Any] = {}
        self._source: Source = loads(dumps(source, "the source"))
        self._spec = SourceSpec(source=self._source)
        self._readers: list[OperatorHarness] = []
        self._coordinator: _Coordinator | None = None
        #: The numbers of batches that were emitted with and without a pending split.
        self.reported_batches = self.unreported_batches = 0
        self._checkpoint_id = 0
        self._last: _Checkpoint | None = None
        self._begin(rng.randint(1, PARALLELISM_MAX))

    def _begin(self, parallelism: int) -> None:
        """Start the coordinator and the readers from the last completed checkpoint, if any."""
        last = self._last
        self.parallelism = parallelism
        self.calls: list[tuple[Callable[[], Any], Callable[..., None], bool]] = []
        self.ended = [False] * parallelism
        self._before = [] if last is None else last.records
        #: The events in flight to each reader, as (ID of the preceding checkpoint, event). An event
        #: of None represents the checkpoint barrier.
        self._down: list[deque[tuple[int, bytes | None]]] = [deque() for _ in range(parallelism)]
        self._up: list[deque[bytes]] = [deque() for _ in range(parallelism)]
        self._deferred_events: list[list[tuple[int, bytes | None]]] = [
            [] for _ in range(parallelism)
        ]
        self._snapshot_ids = [self._checkpoint_id] * parallelism
        self._untriggered: set[int] = set()
        self._parts: dict[int, tuple[list[Any], list[Any]]] = {}
        self._state = b""
        self._coordinator = _Coordinator(OperatorBlob(spec=self._spec), self)
        self._coordinator.start(None if last is None else last.enumerator)
        for index in range(parallelism):
            reader = OperatorHarness(
                self._spec,
                output_type=self._source.get_produced_type(),
                convert_output=False,
                subtask_index=index,
                parallelism=parallelism,
            )
            self._readers.append(reader)
            restored = None
            if last is not None:
                splits = last.splits[index::parallelism]
                restored = {self.operator_id: [items_piece(SPLITS_STATE, splits)]}
            reader.open(restored)
            self._coordinator.subtask_ready(index, 0)

    def close(self) -> None:
        """Close the readers and the coordinator."""
        readers, self._readers = self._readers, []
        for reader in readers:
            reader.chain.close()
        if self._coordinator is not None:
            self._coordinator.close()

    @property
    def records(self) -> list[Any]:
        """The emitted records, excluding those rolled back by a failure."""
        return self._before + [record for reader in self._readers for record in reader.records]

    # ------------------------------------------------------------------------- Coordinator context

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """Queue an event for delayed delivery to a reader."""
        self._down[subtask_index].append((self._checkpoint_id, payload))

    def fail_job(self, error: BaseException) -> None:
        """Raise a fatal error of the enumerator."""
        raise error

    def call_later(self, delay_ms: int, action: object) -> None:
        """Reject the call, because only watermark alignment needs timers."""
        raise AssertionError("watermark alignment is not supported in a source check")

    # ---------------------------------------------------------------------------------- Simulation

    def steps(
        self,
        count: int,
        on_step: Callable[[int], None] = lambda number: None,
        *,
        fails: bool = True,
    ) -> None:
        """Run simulation steps, with random checkpoints and failures in between.

        Args:
            count: The number of simulation steps.
            on_step: A callback that receives the index of each iteration before it runs.
            fails: Whether the job may be killed.
        """
        for number in range(count):
            on_step(number)
            self._step()
            if self.rng.random() < 0.02 and all(
                checkpoint_id == self._checkpoint_id for checkpoint_id in self._snapshot_ids
            ):
                self._checkpoint()
            if fails and self.rng.random() < 0.02:
                self.close()
                self._begin(self.rng.randint(1, PARALLELISM_MAX))

    def finish(self, count: int) -> None:
        """Read a bounded source to its end, or an unbounded source until `count` records arrive.

        Raises:
            AssertionError: If the source stalls.
        """
        is_unbounded = self._source.boundedness is Boundedness.CONTINUOUS_UNBOUNDED
        deadline_s = time.monotonic() + RETRY_TIMEOUT_S
        while not all(self.ended) and not (is_unbounded and len(self.records) >= count):
            if self._step():
                deadline_s = time.monotonic() + RETRY_TIMEOUT_S
            assert time.monotonic() < deadline_s, (
                f"the source stalled after emitting {len(self.records)} of {count} records"
            )
        for _ in range(MORE_STEPS if is_unbounded else 0):
            self._step()

    def _step(self) -> bool:
        """Perform a random action on a random subtask and return whether a poll made progress."""
        index = self.rng.randrange(self.parallelism)
        reader = self._readers[index]
        action = self.rng.randrange(4)
        status = PollStatus.NOTHING
        if action == 0 and self._up[index]:
            assert self._coordinator is not None
            self._coordinator.handle_event(index, self._up[index].popleft())
        elif action == 1:
            self._deliver_to_reader(index)
        elif action == 2:
            self._call()
        elif not self.ended[index]:
            status = self._poll(reader)
            self.ended[index] = status == PollStatus.END
            if status == PollStatus.NOTHING and not (any(self._up) or any(self._down)):
                reader.mailbox.wait_for(_WAIT_S)  # the reader may use a background thread
            reader.run_mail()
        self._up[index].extend(payload for _, payload in reader.events)
        reader.events.clear()
        return status != PollStatus.NOTHING

    def _poll(self, reader: OperatorHarness) -> str:
        """Poll a reader, and count whether it had reported the emitted records as pending."""
        operator = reader.chain.source
        assert isinstance(operator, SourceReaderOperator)
        pending, emitted_before = operator.pending_splits(), len(reader.emitted)
        status = reader.chain.poll(self.rng.randrange(1, 5))
        if len(reader.emitted) > emitted_before:
            if pending:
                self.reported_batches += 1
            else:
                self.unreported_batches += 1
        return status

    def _call(self) -> None:
        calls, self.calls = self.calls, []
        for work, handler, is_periodic in calls:
            result, error = None, None
            try:
                result = work()
            except Exception as raised:
                error = raised
            handler(result, error)
            if is_periodic:
                self.calls.append((work, handler, is_periodic))

    def _deliver_to_reader(self, index: int) -> None:
        """Deliver the next enumerator event or checkpoint barrier to a reader.

        An event that was sent after the enumerator's snapshot is deferred until the barrier
        arrives.
        """
        if index in self._untriggered and self.rng.random() < 0.3:
            self._untriggered.discard(index)
            self._down[index].append((self._checkpoint_id, None))
        if not self._down[index]:
            return
        after, payload = self._down[index].popleft()
        reader = self._readers[index]
        if payload is None:
            pieces = reader.snapshot()[self.operator_id]
            splits = [split for piece in pieces for split in items_of(piece)]
            self._parts[index] = splits, list(reader.records)
            self._snapshot_ids[index] = after
            self._down[index].extendleft(reversed(self._deferred_events[index]))
            self._deferred_events[index] = []
            if len(self._parts) == self.parallelism:
                self._complete()
        elif after > self._snapshot_ids[index]:
            self._deferred_events[index].append((after, payload))
        else:
            reader.chain.handle_event(self.operator_id, payload)

    def _checkpoint(self) -> None:
        """Start a checkpoint by snapshotting the enumerator."""
        assert self._coordinator is not None
        self._checkpoint_id += 1
        self._state, self._parts = self._coordinator.snapshot(self._checkpoint_id), {}
        self._untriggered = set(range(self.parallelism))

    def _complete(self) -> None:
        """Complete the checkpoint after all readers have taken their snapshots."""
        parts = self._parts.values()
        splits = [split for items, _ in parts for split in items]
        records = self._before + [record for _, items in parts for record in items]
        self._last = _Checkpoint(self._state, splits, records)
        assert self._coordinator is not None
        self._coordinator.notify_checkpoint(self._checkpoint_id, True)
        for reader in self._readers:
            reader.chain.notify_checkpoint(self._checkpoint_id, True)
