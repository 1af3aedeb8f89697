"""A source whose job fails, is stopped, and gets more or fewer subtasks: each record comes once.

What is real: the source, and the engine's operators and coordinator around it. What is played: the
cluster. Events between the readers and the enumerator take their time, and the parts of a
checkpoint are cut one after the other: the enumerator first, and what it says from then on is kept
from a reader until that has been cut too.
"""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Final, NamedTuple

from flowyarn.datastream.operator_specs import OperatorBlob, SourceSpec
from flowyarn.io.base import Boundedness, Source
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.testing.harness import OperatorHarness
from flowyarn_engine.coordination.source import SourceCoordinator
from flowyarn_engine.operators.operator import PollStatus
from flowyarn_engine.operators.sources.operator import SPLITS_STATE
from flowyarn_engine.state.snapshot import items_of, items_piece

#: During this many steps the job may fail; after them it runs to its end.
TROUBLED_STEPS: Final = 400
#: The number of steps after the last record of an unbounded source, to see whether a record comes
#: twice.
MORE_STEPS: Final = 100
PARALLELISM_MAX: Final = 3
#: How long a source may give no record before the test says that it has lost the rest (s).
RETRY_TIMEOUT_S: Final = 30.0
#: How long one wait for a reader's own thread takes (s).
_WAIT_S: Final = 0.002


def check_source(source: Source, expected: Iterable[Any], seed: int = 0) -> None:
    """See that a source gives each record once, whatever happens to its job.

    Up to three subtasks read it, in batches of some records. Between any two batches a checkpoint
    may be taken, and the job may be killed or stopped: it goes on from its last checkpoint, or from
    the beginning where it has none, with another number of subtasks. One to five hundred records
    are enough; try several seeds.

        @pytest.mark.parametrize("seed", range(8))
        def test_each_record_once(seed):
            check_source(NumberSequenceSource(1, 200), range(1, 201), seed)

    Args:
        source: what is read; it is pickled, as for a cluster.
        expected: its records, in any order. They are compared by their `repr`.
        seed: decides what happens when; the same seed has the same happen again.

    Raises:
        AssertionError: records are lost, or too many, or no more come.
    """
    wanted = Counter(map(repr, expected))
    run = SourceRun(source, Random(seed))
    try:
        run.steps(TROUBLED_STEPS)
        run.finish(wanted.total())
        found = Counter(map(repr, run.records))
    finally:
        run.close()
    lost, more = wanted - found, found - wanted
    assert not lost and not more, f"seed {seed}: lost {_shown(lost)}, too much {_shown(more)}"


def _shown(records: Counter[str]) -> str:
    """How many there are, and some of them."""
    some = ", ".join(list(records.elements())[:5])
    return f"{records.total()}{f' ({some} ...)' if some else ''}"


class _Checkpoint(NamedTuple):
    """A complete one: the enumerator's state, the readers' splits, and all records before it."""

    enumerator: bytes
    splits: list[Any]
    records: list[Any]


class _Coordinator(SourceCoordinator):
    """What the enumerator would do on other threads is done when the run says so."""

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
    """A job of nothing but a source. It is its coordinator's context, too."""

    job_id = operator_id = run = "0" * 32
    operator_name = "Source"
    batch = keeps_checkpoints = False

    def __init__(self, source: Source, rng: Random) -> None:
        self.rng = rng
        self.shared: dict[str, Any] = {}
        self._source: Source = loads(dumps(source, "the source"))
        self._spec = SourceSpec(source=self._source)
        self._readers: list[OperatorHarness] = []
        self._coordinator: _Coordinator | None = None
        self._checkpoint_id = 0
        self._last: _Checkpoint | None = None
        self._begin(rng.randint(1, PARALLELISM_MAX))

    def _begin(self, parallelism: int) -> None:
        """All begin, from the last complete checkpoint if there is one."""
        last = self._last
        self.parallelism = parallelism
        self.calls: list[tuple[Callable[[], Any], Callable[..., None], bool]] = []
        self.ended = [False] * parallelism
        self._before = [] if last is None else last.records
        #: For each reader, events that are on their way to it: (last checkpoint before the event,
        #: event).
        self._down: list[deque[tuple[int, bytes | None]]] = [deque() for _ in range(parallelism)]
        self._up: list[deque[bytes]] = [deque() for _ in range(parallelism)]
        self._held: list[list[tuple[int, bytes | None]]] = [[] for _ in range(parallelism)]
        self._cut = [self._checkpoint_id] * parallelism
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
                own = last.splits[index::parallelism]
                restored = {self.operator_id: [items_piece(SPLITS_STATE, own)]}
            reader.open(restored)
            self._coordinator.subtask_ready(index, 0)

    def close(self) -> None:
        """End all that runs."""
        readers, self._readers = self._readers, []
        for reader in readers:
            reader.chain.close()
        if self._coordinator is not None:
            self._coordinator.close()

    @property
    def records(self) -> list[Any]:
        """What came, but for what a failure took back."""
        return self._before + [record for reader in self._readers for record in reader.records]

    # ------------------------------------------------------------------ the coordinator's context

    def send_event(self, subtask_index: int, payload: bytes) -> None:
        """Send a reader something, which takes its time."""
        self._down[subtask_index].append((self._checkpoint_id, payload))

    def fail_job(self, error: BaseException) -> None:
        """The enumerator cannot go on."""
        raise error

    def call_later(self, delay_ms: int, action: object) -> None:
        """Only watermark alignment asks for that."""
        raise AssertionError("a source alone aligns no watermarks")

    # ------------------------------------------------------------------------- what happens to it

    def steps(
        self,
        count: int,
        on_step: Callable[[int], None] = lambda number: None,
        *,
        fails: bool = True,
    ) -> None:
        """Let things happen, with checkpoints and failures in between.

        Args:
            count: how many things.
            on_step: is called before each, with its number.
            fails: the job may be killed.
        """
        for number in range(count):
            on_step(number)
            self._step()
            if self.rng.random() < 0.02 and all(cut == self._checkpoint_id for cut in self._cut):
                self._checkpoint()
            if fails and self.rng.random() < 0.02:
                self.close()
                self._begin(self.rng.randint(1, PARALLELISM_MAX))

    def finish(self, count: int) -> None:
        """Read to the end, or until there are so many records, if the source has none.

        Raises:
            AssertionError: nothing more comes.
        """
        endless = self._source.boundedness is Boundedness.CONTINUOUS_UNBOUNDED
        until_s = time.monotonic() + RETRY_TIMEOUT_S
        while not all(self.ended) and not (endless and len(self.records) >= count):
            if self._step():
                until_s = time.monotonic() + RETRY_TIMEOUT_S
            assert time.monotonic() < until_s, (
                f"the source gives nothing more: {len(self.records)} of {count} records came"
            )
        for _ in range(MORE_STEPS if endless else 0):
            self._step()

    def _step(self) -> bool:
        """Something happens to one subtask; whether anything came of it."""
        index = self.rng.randrange(self.parallelism)
        reader = self._readers[index]
        what = self.rng.randrange(4)
        status = PollStatus.NOTHING
        if what == 0 and self._up[index]:
            assert self._coordinator is not None
            self._coordinator.handle_event(index, self._up[index].popleft())
        elif what == 1:
            self._hear(index)
        elif what == 2:
            self._call()
        elif not self.ended[index]:
            status = reader.chain.poll(self.rng.randrange(1, 5))
            self.ended[index] = status == PollStatus.END
            if status == PollStatus.NOTHING and not (any(self._up) or any(self._down)):
                reader.mailbox.wait_for(_WAIT_S)  # the reader may work on a thread of its own
            reader.run_mail()
        self._up[index].extend(payload for _, payload in reader.events)
        reader.events.clear()
        return status != PollStatus.NOTHING

    def _call(self) -> None:
        calls, self.calls = self.calls, []
        for work, handler, again in calls:
            result, error = None, None
            try:
                result = work()
            except Exception as raised:
                # The error is passed to the handler of the asynchronous call.
                error = raised
            handler(result, error)
            if again:
                self.calls.append((work, handler, again))

    def _hear(self, index: int) -> None:
        """Take an event, or the barrier, which may come later than what was said after the cut."""
        if index in self._untriggered and self.rng.random() < 0.3:
            self._untriggered.discard(index)
            self._down[index].append((self._checkpoint_id, None))
        if not self._down[index]:
            return
        after, payload = self._down[index].popleft()
        reader = self._readers[index]
        if payload is None:
            pieces = reader.snapshot()[self.operator_id]
            splits = [one for piece in pieces for one in items_of(piece)]
            self._parts[index] = splits, list(reader.records)
            self._cut[index] = after
            self._down[index].extendleft(reversed(self._held[index]))
            self._held[index] = []
            if len(self._parts) == self.parallelism:
                self._complete()
        elif after > self._cut[index]:
            self._held[index].append((after, payload))
        else:
            reader.chain.handle_event(self.operator_id, payload)

    def _checkpoint(self) -> None:
        """Begin one: the enumerator is cut first."""
        assert self._coordinator is not None
        self._checkpoint_id += 1
        self._state, self._parts = self._coordinator.snapshot(self._checkpoint_id), {}
        self._untriggered = set(range(self.parallelism))

    def _complete(self) -> None:
        """All have been cut: the job will not go back to an earlier checkpoint."""
        parts = self._parts.values()
        splits = [one for own, _ in parts for one in own]
        records = self._before + [record for _, own in parts for record in own]
        self._last = _Checkpoint(self._state, splits, records)
        assert self._coordinator is not None
        self._coordinator.notify_checkpoint(self._checkpoint_id, True)
        for reader in self._readers:
            reader.chain.notify_checkpoint(self._checkpoint_id, True)
