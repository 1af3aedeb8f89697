"""The operator of a SourceFunction: `run(ctx)` on a thread of its own, handed over in batches.

The function pushes; the task pulls. Between them is a `Handoff`: what the function emits is
appended there, the task takes all of it at once. The handoff is bounded, so a fast source waits.

The checkpoint lock. A function that keeps a position changes it and emits under
`ctx.get_checkpoint_lock()`. A barrier takes the same lock: whoever holds it has emitted and noted
the position, or neither. The task's thread does not wait for the lock, because others need that
thread: it tries to take it, and tries again when the function has let go of it. After letting go
the function waits for a cut that wants the lock, and for room. It never waits inside the lock: no
barrier could pass then.

That a function has ended is state: it does not run again after a restore. One that keeps its
position in state (`CheckpointedFunction`) goes on from there; any other begins anew.
"""

from __future__ import annotations

import threading
from array import array
from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

from flowyarn.common.time import NO_TIMESTAMP
from flowyarn.datastream.functions import SourceFunction
from flowyarn.datastream.operator_specs import LegacySourceSpec
from flowyarn.errors import TaskCancelled
from flowyarn.records.batch import RecordBatch
from flowyarn.records.values import own
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.operators.functions.function_operator import FunctionOperator
from flowyarn_engine.operators.functions.thread_interrupt import raise_cancelled
from flowyarn_engine.operators.operator import (
    CheckpointRequest,
    OperatorContext,
    Output,
    PollStatus,
    SourceOperator,
)
from flowyarn_engine.operators.registry import implements
from flowyarn_engine.state.snapshot import Piece, items_of, items_piece

#: At most this many records wait between the function's thread and the task: more add latency.
HANDOFF_ROWS_MAX: Final = 2_048

#: How long `close` waits for `run` to return after `cancel`, and again after interrupting it (s).
CLOSE_TIMEOUT_S: Final = 0.2

#: A watermark or status that lies in the handoff between records: (kind, time).
_Mark = tuple[str, int]

#: The name of the union state that says for each subtask whether its function had ended.
_ENDED: Final = "_ended"


class _CheckpointLock:
    """A re-entrant lock that calls `on_release` whenever its owner has let go of it for good."""

    def __init__(self, on_release: Callable[[], None]) -> None:
        self._lock = threading.RLock()
        self._depth = 0
        self._on_release = on_release

    def __enter__(self) -> _CheckpointLock:
        self._lock.acquire()
        self._depth += 1
        return self

    def __exit__(self, *_: object) -> None:
        self._depth -= 1
        released = self._depth == 0
        self._lock.release()
        if released:
            self._on_release()

    def try_take(self) -> bool:
        """Take the lock if nobody else has it."""
        return self._lock.acquire(blocking=False)

    def give_back(self) -> None:
        """Let go of the lock after `try_take`."""
        self._lock.release()


class Handoff(SourceFunction.SourceContext):
    """What `run` is given, and what the task takes from. Made on the task's thread.

    Args:
        wake: called when there is something to take, or the lock that `hold` did not get.
        own: makes a record last that the function gives.
    """

    def __init__(self, wake: Callable[[], None], own: Callable[[Any], Any] = own) -> None:
        self._wake = wake
        self._own = own
        self._mutex = threading.Lock()
        self._room = threading.Condition(self._mutex)
        self._task_thread = threading.get_ident()
        self._run_thread: int | None = None
        self.lock = _CheckpointLock(self._wait_for_task)
        self._wanted = False  # the task's thread wants the checkpoint lock, or has it
        self._taken = False  # the task's thread has the lock; only that thread reads this
        #: At most this many records wait: as many as the task takes at once, and as many again.
        self.rows_max = HANDOFF_ROWS_MAX
        self._rows: list[Any] = []
        self._times: array[int] | None = None
        # Watermarks and statuses, each with the number of records before it.
        self._marks: list[tuple[int, _Mark]] = []
        self._idle = False
        self._closed = False
        self.done = False
        self.error: BaseException | None = None

    # ------------------------------------------------------------------ the function's thread

    def collect(self, element: Any) -> None:
        """Emit a record without a timestamp."""
        with self.lock:
            self._add(element, NO_TIMESTAMP)

    def collect_with_timestamp(self, element: Any, timestamp: int) -> None:
        """Emit a record with its event time, in ms."""
        with self.lock:
            self._add(element, int(timestamp))

    def collect_all(self, elements: list[Any]) -> None:
        """Emit many records without timestamps, for functions that have them by the batch."""
        with self.lock, self._mutex:
            self._active()
            if self._times is not None:
                self._times.extend([NO_TIMESTAMP] * len(elements))
            self._rows.extend(map(self._own, elements))
            self._wake()

    def emit_watermark(self, mark: Any) -> None:
        """Say that no older record will come."""
        timestamp = getattr(mark, "timestamp", mark)
        value = timestamp() if callable(timestamp) else timestamp
        self._mark(("watermark", int(value)))

    def mark_as_temporarily_idle(self) -> None:
        """Say that nobody should wait for this source, until its next record."""
        with self.lock, self._mutex:
            if not self._idle:
                self._idle = True
                self._marks.append((len(self._rows), ("idle", 1)))
                self._wake()

    def get_checkpoint_lock(self) -> _CheckpointLock:
        return self.lock

    def _add(self, element: Any, timestamp: int) -> None:
        # A copy, since the function may reuse the object for its next record.
        element = self._own(element)
        with self._mutex:
            self._active()
            rows = self._rows
            if timestamp != NO_TIMESTAMP or self._times is not None:
                if self._times is None:
                    self._times = array("q", [NO_TIMESTAMP] * len(rows))
                self._times.append(timestamp)
            rows.append(element)
            if len(rows) == 1:
                self._wake()

    def _mark(self, mark: _Mark) -> None:
        with self.lock, self._mutex:
            self._active()
            self._marks.append((len(self._rows), mark))
            self._wake()

    def _active(self) -> None:
        if self._idle:
            self._idle = False
            self._marks.append((len(self._rows), ("idle", 0)))

    def _wait_for_task(self) -> None:
        """The lock was let go of: wait here while the task takes a cut, or is behind."""
        thread = threading.get_ident()
        if thread == self._task_thread:
            return
        with self._mutex:
            if self._wanted:
                self._wake()
            while (self._wanted or len(self._rows) >= self.rows_max) and not self._closed:
                self._room.wait()
            if self._closed and thread == self._run_thread:
                raise TaskCancelled

    def run(self, function: Callable[[SourceFunction.SourceContext], None]) -> None:
        """Run the function to its end, on this thread."""
        self._run_thread = threading.get_ident()
        try:
            function(self)
        except TaskCancelled as cancelled:
            if not self._closed:
                self.error = cancelled
        except BaseException as error:
            self.error = error
        finally:
            self.done = True
            self._wake()

    # ----------------------------------------------------------------------- the task's thread

    def take(self) -> tuple[list[Any], array[int] | None, list[tuple[int, _Mark]]]:
        """Everything emitted since the last call: rows, timestamps, and what lies between rows."""
        with self._mutex:
            taken = self._rows, self._times, self._marks
            self._rows, self._times, self._marks = [], None, []
            self._room.notify_all()
        return taken

    def hold(self) -> bool:
        """Take the checkpoint lock, if the function does not have it.

        Returns:
            Whether the function holds still now. If not, it will where it next lets go of the lock,
            and `wake` is called then.
        """
        with self._mutex:
            self._wanted = True
        self._taken = self._taken or self.lock.try_take()
        return self._taken

    def let_go(self) -> None:
        """Let the function go on, if it was to hold still."""
        if self._taken:
            self._taken = False
            self.lock.give_back()
        with self._mutex:
            self._wanted = False
            self._room.notify_all()

    def close(self) -> None:
        """Let a waiting function go; it is interrupted when it next emits."""
        with self._mutex:
            self._closed = True
            self._room.notify_all()


@implements(LegacySourceSpec)
class LegacySourceOperator(FunctionOperator[LegacySourceSpec], SourceOperator[LegacySourceSpec]):
    """Runs one SourceFunction."""

    def setup(self, context: OperatorContext, output: Output) -> None:
        """No thread yet: `open` starts it."""
        super().setup(context, output)
        self._handoff = Handoff(self._wake, self.own)
        self._thread: threading.Thread | None = None
        self._stopped = False
        self._woken = False
        #: The checkpoint for which the function's thread must hold still; None while there is none.
        self._cutting: int | None = None
        #: Of restored subtasks: (parallelism, index) -> whether the function had ended.
        self._ended: dict[tuple[int, int], bool] = {}

    def open(self) -> None:
        """Open the function and start its thread, unless it had ended."""
        super().open()
        if self._had_ended():
            self._handoff.done = True
            return
        function = self.spec.function
        run = function.run if isinstance(function, SourceFunction) else function
        self._thread = threading.Thread(
            target=self._run,
            args=(run,),
            name=f"source-{self.context.operator_name}",
            daemon=True,
        )
        self._thread.start()

    def _run(self, function: Callable[[SourceFunction.SourceContext], None]) -> None:
        current.task = self.context.task
        self._handoff.run(function)

    def poll(self, max_rows: int) -> str:
        handoff = self._handoff
        handoff.rows_max = min(2 * max_rows, HANDOFF_ROWS_MAX)
        # Read before the records are taken: else the last ones, added in between, would be missed.
        done = handoff.done
        if self._stopped and not done:
            done = handoff.hold()
        self._emit_all()
        if done:
            if handoff.error is not None:
                raise handoff.error
            return PollStatus.END
        return PollStatus.NOTHING

    def prepare_barrier(self, checkpoint: CheckpointRequest) -> None:
        """Stop the function at a consistent point and emit what it has emitted until then."""
        self._cutting = checkpoint.checkpoint_id
        self.resume()

    def resume(self) -> None:
        """Try again to stop the function."""
        self.suspended = not self._handoff.hold()
        # Records emitted before the function's thread stops belong before the barrier.
        self._emit_all()

    @property
    def waits_for_mail(self) -> bool:
        """Whether it waits until the function lets go of the lock."""
        return self.suspended

    def snapshot(self, checkpoint: CheckpointRequest) -> Iterator[Piece]:
        """Ask the function for its state, if it keeps some, and let it go on."""
        try:
            return super().snapshot(checkpoint)
        finally:
            self._let_go()

    def notify_checkpoint(self, checkpoint_id: int, completed: bool) -> None:
        """A checkpoint is over, perhaps before its cut."""
        if checkpoint_id == self._cutting:
            self._let_go()
        super().notify_checkpoint(checkpoint_id, completed)

    def _let_go(self) -> None:
        self._cutting = None
        self.suspended = False
        if not self._stopped:
            self._handoff.let_go()

    def state_pieces(self) -> Iterator[Piece]:
        """Take the function's state, and whether it has ended."""
        task, handoff = self.context.task, self._handoff
        ended = handoff.done and handoff.error is None
        item = ((task.parallelism, task.subtask_index), ended)
        return chain([items_piece(_ENDED, [item], "union")], super().state_pieces())

    def restore_piece(self, piece: Piece) -> None:
        """Take back state; also that of other subtasks, if it says whether they had ended."""
        if piece.state.name == _ENDED:
            self._ended.update(items_of(piece))
        else:
            super().restore_piece(piece)

    def _had_ended(self) -> bool:
        """Whether this subtask's function had; with another parallelism, whether all had."""
        task, ended = self.context.task, self._ended
        return ended.get(
            (task.parallelism, task.subtask_index), bool(ended) and all(ended.values())
        )

    def stop(self) -> None:
        """Stop the function at a consistent point, for good; what it has emitted is taken."""
        self._stopped = True

    def close(self) -> None:
        """Cancel the function, wait a little, interrupt it, and close it."""
        thread, self._thread = self._thread, None
        self._handoff.let_go()
        try:
            if thread is not None:
                self._cancel()
        finally:
            self._handoff.close()
            if thread is not None:
                thread.join(CLOSE_TIMEOUT_S)
                if thread.is_alive():
                    raise_cancelled(thread.ident or 0)
                    thread.join(CLOSE_TIMEOUT_S)
            super().close()

    def _cancel(self) -> None:
        cancel = getattr(self.spec.function, "cancel", None)
        if cancel is not None:
            with self.context.user_code():
                cancel()

    def _emit_all(self) -> None:
        rows, times, marks = self._handoff.take()
        start = 0
        for offset, (kind, value) in marks:
            self._emit(rows, times, start, offset)
            start = offset
            if kind == "watermark":
                self.output.emit_watermark(value)
            else:
                self.output.emit_status(bool(value))
        self._emit(rows, times, start, len(rows))

    def _emit(self, rows: list[Any], times: array[int] | None, start: int, end: int) -> None:
        if start == end:
            return
        part = rows if end - start == len(rows) else rows[start:end]
        self.output.emit(
            RecordBatch(
                part,
                None,
                None if times is None else times[start:end],
                type_info=self.context.blob.output_type,
                private=True,
            )
        )

    def _wake(self) -> None:
        if not self._woken:
            self._woken = True
            self.context.mailbox.post(self._on_wake)

    def _on_wake(self) -> None:
        self._woken = False
