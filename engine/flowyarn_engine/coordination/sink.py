"""The coordinator of a sink of two phases: the one place where results are committed.

What it is told to commit is in a complete checkpoint or savepoint; without checkpoints, all
subtasks have processed all their input. It commits in order, on a thread of its own: a committer
may wait for a server. What is not committed yet is in the coordinator's state; whoever restores
that commits it.
"""

from __future__ import annotations

import logging
import pickle
import queue
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from flowyarn.datastream.operator_specs import SinkSpec
from flowyarn.io.base import Committer, Sink
from flowyarn.system.pause_detector import before_writing
from flowyarn_engine.coordination.contract import OperatorCoordinator
from flowyarn_engine.operators.sinks.operator import LAST, OF_STATE, sink_id
from flowyarn_engine.rpc.attempts import is_later
from flowyarn_engine.state import pickling

logger = logging.getLogger(__name__)

#: Limits of the pause before a committer gets the results again that it asked to retry (s). The
#: pause doubles each time.
RETRY_PAUSE_S: Final = 0.1
RETRY_PAUSE_S_MAX: Final = 10.0


class SinkCoordinator(OperatorCoordinator):
    """Commits for all subtasks of a sink."""

    def start(self, restored: bytes | None) -> None:
        """Take over what was not committed yet."""
        assert isinstance(self.blob.spec, SinkSpec)
        self._sink: Sink = self.blob.spec.sink
        #: Committables that are not committed yet, in order; only the coordinator's thread touches
        #: them.
        self._open: list[bytes] = pickle.loads(restored) if restored else []
        #: Committables that the sink wants to commit later, together with others.
        self._held_back: list[bytes] = []
        self._complete_id = 0
        #: The writers' committables in the last complete checkpoint.
        self._known: Sequence[bytes] = ()
        #: Committables that somebody may restore after the job's end, since savepoints hold them. A
        #: restored checkpoint counts as one, since it may be a savepoint.
        self._lasting: list[bytes] = []
        #: Whether earlier attempts of the job may have left something to clean up.
        self._has_past = False
        #: Without checkpoints: subtask -> the committables it has sent; and the subtasks that have
        #: sent all.
        self._sent: dict[int, list[bytes]] = {}
        self._through: set[int] = set()
        self._thread = _CommitterThread(self._sink, self.context.operator_name, self._failed)

    def recover(self, committables: Sequence[bytes], committed: bool) -> None:
        """Commit what was not committed, and remove what nobody knows."""
        self._known = [*self._open, *committables]
        self._lasting = list(self._known)
        self._has_past = True
        self._open = []
        # A checkpoint may be marked as committed although the sink has held some results back.
        # Sinks that can hold back are therefore asked to commit again; they recognise what they
        # have committed.
        if not committed or type(self._sink).defer_commit is not Sink.defer_commit:
            self._commit(self._known)
        self._clean_up()

    def commit(self, committables: Sequence[bytes], savepoint: bool = False) -> None:
        before, self._known = self._known, committables
        if savepoint:
            self._lasting += committables
        if self._sink.holds_back:
            # Until a task hears that the last checkpoint is complete, its next one repeats the
            # committables of that.
            repeated = frozenset(before)
            committables = self._without_held_back(
                [one for one in _results(committables) if one not in repeated]
            )
        self._commit(committables)

    def _without_held_back(self, committables: Sequence[bytes]) -> list[bytes]:
        """What is to be committed now, of these and of what was held back before."""
        results = [*self._held_back, *committables]
        later = self._sink.defer_commit(_unpickled(results), self._complete_id)
        self._held_back = [one for one, waits in zip(results, later, strict=True) if waits]
        return [one for one, waits in zip(results, later, strict=True) if not waits]

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """Note which one is complete: what is to be committed comes next."""
        if completed:
            self._complete_id = checkpoint_id

    def snapshot(self, checkpoint_id: int) -> bytes | None:
        """What is not committed yet."""
        left = self._open + self._held_back
        return pickle.dumps(left) if left else None

    def subtask_ready(self, subtask_index: int, attempt_number: int) -> None:
        self._has_past = self._has_past or attempt_number > 0

    def handle_event(self, subtask_index: int, payload: bytes) -> None:
        """Without checkpoints: a subtask sends what it has prepared."""
        self._sent.setdefault(subtask_index, []).extend(pickle.loads(payload[1:]))
        if payload[:1] == LAST:
            self._through.add(subtask_index)
            if not self.blob.job_bounded:
                # In an unbounded job other subtasks may never end, so this must not wait for them.
                self._commit_sent()

    def _commit_sent(self) -> None:
        if len(self._through) == self.context.parallelism:
            self._commit_all_sent()

    def _commit_all_sent(self) -> None:
        sent, self._sent = self._sent, {}
        self._commit([one for _, part in sorted(sent.items()) for one in part])

    def end(self, finished: bool) -> None:
        """Commit what waited for the end of the job, and leave nothing behind."""
        if finished:  # a subtask that had ended before the savepoint has nothing to send
            self._commit_all_sent()
        if self._held_back and not finished:
            self._thread.do(self._thread.hurry)
        self._commit(self._held_back)
        self._held_back = []
        # Writers with state were stopped in the middle. The results that they had open must become
        # visible, too.
        if self._sink.shows_at_end and not (finished or self.context.keeps_checkpoints):
            self._known = [*_results(self._known), *self._lasting]
        if self._has_past or not finished or any(one.startswith(OF_STATE) for one in self._known):
            self._clean_up()
        self._thread.do(self._thread.close_committer)

    def when_settled(self, then: Callable[[], None]) -> None:
        """When the thread has done what it was given."""
        self._thread.do(partial(self.context.call_later, 0, then))

    def close(self) -> None:
        self._thread.stop()

    def _commit(self, data: Sequence[bytes]) -> None:
        committables = _results(data)
        if committables:
            self._open += committables
            committed = partial(self._committed, len(committables))
            self._thread.do(_Commit(committables, partial(self.context.call_later, 0, committed)))

    def _committed(self, count: int) -> None:
        del self._open[:count]

    def _clean_up(self) -> None:
        name = sink_id(self.context.job_id, self.context.operator_id)
        run = self.context.run
        self._thread.do(partial(self._thread.clean_up, name, self._known, run))

    def _failed(self, error: BaseException) -> None:
        self.context.call_later(0, partial(self.context.fail_job, error))


class _Commit(NamedTuple):
    """Results of a checkpoint that are to be committed, and what is called when they are."""

    committables: Sequence[bytes]
    then: Callable[[], None]


_Action = _Commit | Callable[[], None]


class _CommitterThread:
    """Does what it is given, one after the other, until something fails.

    A commit may take longer than the next checkpoint (a lake table on HDFS takes seconds). So the
    results of all checkpoints that wait are committed together.

    Methods that say nothing else are called on the thread itself.
    """

    def __init__(self, sink: Sink, name: str, failed: Callable[[BaseException], None]) -> None:
        self._sink = sink
        self._name = name
        self._failed = failed
        self._committer: Committer | None = None
        self._work: queue.SimpleQueue[_Action] = queue.SimpleQueue()
        self._stopped = threading.Event()
        threading.Thread(target=self._run, name=f"committer-{name}", daemon=True).start()

    def do(self, action: _Action) -> None:
        """Do something after all that was given before; from any thread."""
        self._work.put(action)

    def stop(self) -> None:
        """Do nothing more; from any thread."""
        self._stopped.set()
        self.do(self.close_committer)

    def _run(self) -> None:
        try:
            following: _Action | None = None
            while not self._stopped.is_set():
                action, following = following or self._work.get(), None
                before_writing()
                if not isinstance(action, _Commit):
                    action()
                    continue
                commits = [action]
                # No other thread takes work from the queue, so it cannot become empty in between.
                while following is None and not self._work.empty():
                    following = self._work.get()
                    if isinstance(following, _Commit):
                        commits.append(following)
                        following = None
                self.commit(_joined(commits))
                for one in commits if not self._stopped.is_set() else ():
                    one.then()
        # A committer is user code. A panic in a library of Rust is no Exception, and the job would
        # wait for ever if this thread ended without a word.
        except BaseException as error:
            self._failed(error)
        # Closing may fail after an error, or when nobody has waited for the committer.
        with suppress(Exception):
            self.close_committer()

    def commit(self, data: Sequence[bytes]) -> None:
        """Commit, as often as it takes."""
        committer = self._made()
        committables: Sequence[Any] = _unpickled(data)
        pause_s = RETRY_PAUSE_S
        while committables := committer.commit(committables):
            logger.warning(
                "results are not committed yet count=%d operator=%s", len(committables), self._name
            )
            if self._stopped.wait(pause_s):
                return
            pause_s = min(2 * pause_s, RETRY_PAUSE_S_MAX)

    def _made(self) -> Committer:
        if self._committer is None:
            self._committer = self._sink.create_committer()
            assert self._committer is not None, f"{type(self._sink).__name__} has no committer"
        return self._committer

    def hurry(self) -> None:
        """Let the committer know that somebody waits."""
        self._made().hurry()

    def clean_up(self, name: str, known: Sequence[bytes], run: str) -> None:
        """Let the sink remove what nobody knows, of this run and those before it."""
        items = _unpickled([one.removeprefix(OF_STATE) for one in known])
        self._sink.clean_up(name, items, partial(is_later, run=run))

    def close_committer(self) -> None:
        """Close it, once."""
        committer, self._committer = self._committer, None
        if committer is not None:
            committer.close()


def _joined(commits: Sequence[_Commit]) -> list[bytes]:
    """What several checkpoints have, each result once: tasks repeat them for a while."""
    joined: list[bytes] = []
    before: set[bytes] = set()
    for one in commits:
        joined += [data for data in one.committables if data not in before]
        before.update(one.committables)
    return joined


def _results(data: Sequence[bytes]) -> list[bytes]:
    """Those that are to be committed: no items of writers' state."""
    return [one for one in data if not one.startswith(OF_STATE)]


def _unpickled(data: Sequence[bytes]) -> list[Any]:
    return [item for one in data for item in pickling.loads_all(one)]
