"""The loop that runs a group of subtasks cooperatively on one thread.

The group is a pipeline (see `graph/pipelines.py`). `slot.py` assigns tasks to loops.

Each iteration (a "turn") drains the mailbox, runs every task for one time slice, and fires timers.
An idle task is skipped until it is woken. When all tasks are idle, the loop flushes buffered output
and sleeps. Control messages arrive through `deliver` from any thread, and outgoing messages use the
`send` callback.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from math import inf
from typing import Final

from msgspec import Struct, field

from flowyarn.errors import TaskCancelled
from flowyarn.system.clock import Clock
from flowyarn_engine.network.elements import Barrier
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.operators.operator import TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.state.corruption import is_corruption
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.shuffle.writer import ShuffleWriter
from flowyarn_engine.taskmanager.snapshot.state_reader import stored_files
from flowyarn_engine.taskmanager.snapshot.task_checkpoints import TaskCheckpoints
from flowyarn_engine.taskmanager.snapshot.write_budget import WriteBudget
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard, ThreadGuard
from flowyarn_engine.taskmanager.task.context import SlotServices, TaskMailbox
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox
from flowyarn_engine.taskmanager.task.single_record_budget import PAUSE_S
from flowyarn_engine.taskmanager.task.task import Outcome, Task
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory, task_info
from flowyarn_engine.taskmanager.task.task_metrics import TaskMetricsReporter
from flowyarn_engine.taskmanager.task.timers import TimerQueue

logger = logging.getLogger(__name__)

#: The maximum length of a task's time slice, in milliseconds. A shorter `task.time-slice` takes
#: precedence. Slices are short so that a task's output is still in the CPU cache when the next task
#: reads it.
TURN_MS_MAX: Final = 2.0

#: A task whose time slice lasted longer than this (ms) has a blocking function, which will probably
#: block the thread again. Before running that task again, the loop flushes all buffered output
#: whose timeout would expire while the thread is blocked.
WAITS_MS: Final = 20.0

#: The maximum time (ms) that a task waits for downstream tasks to consume its output. Applies only
#: while the task processes records one at a time for low latency.
DOWNSTREAM_WAIT_MS_MAX: Final = 2.0

#: The pause (ms) between two calls of state maintenance while more work is ready. A call takes
#: about a tenth of this time.
MAINTENANCE_PAUSE_MS: Final = 50.0

#: The module prefixes of source and sink operators. Their failed function calls are not recorded
#: for `flow debug`, because replaying them would repeat reads and writes.
_SOURCE_AND_SINK_MODULES: Final = (
    "flowyarn_engine.operators.sources.",
    "flowyarn_engine.operators.sinks.",
)

#: The length of a job ID prefix that is enough to identify the job.
SHOWN_ID_DIGITS: Final = 8


class _Entry(Struct):
    """The loop's bookkeeping for one task."""

    info: TaskInfo
    attempt: pb.ExecutionAttempt
    guard: CancellationGuard
    metrics: TaskMetricsReporter
    state: pb.ExecutionState = pb.CREATED
    task: Task | None = None
    checkpoints: TaskCheckpoints | None = None
    #: Deferred calls into the task (operator events, mailbox actions and timers). They wait while
    #: the operators are busy or not open yet.
    waiting: list[Callable[[], None]] = field(default_factory=list)
    #: Operator events that a coordinator sent after taking its snapshot for a checkpoint. They are
    #: deferred until the task has taken its own snapshot for that checkpoint.
    held_back: list[pb.OperatorEvent] = field(default_factory=list)
    #: The duration of the last slice.
    slice_ms: float = 0.0
    #: The outcome of the last slice. An idle task may flush its output even if other tasks are
    #: busy.
    outcome: Outcome = Outcome.MORE
    #: The monotonic deadline until which the task yields to downstream tasks, so that they can
    #: process its output first. Used only while the task processes records one at a time.
    after_ms: float = 0.0
    #: Whether the task may have received work since its last slice began. Set by any thread.
    is_woken: bool = False
    #: The monotonic time from which the task may have output to flush.
    flush_ms: float = inf


class TaskLoop:
    """A cooperative scheduler for the tasks of one thread.

    Args:
        factory: Creates the tasks.
        send: Sends a message to the TaskManager. Called on the loop's thread.
        mailbox: The loop's mailbox, which producers wake when they have data for a task.
        interrupt: A thread-safe callback that causes the main thread to run `check_cancelled`. None
            if the loop does not run on the main thread.
        clock: The time source.
        interrupted: A callback that receives the KeyboardInterrupt when the user presses Ctrl+C. It
            is called before the tasks are reported as ended. Pass it only if the loop runs on the
            main thread of the user's program.
    """

    def __init__(
        self,
        factory: TaskFactory,
        send: Callable[[pb.FromSlot], None],
        mailbox: SlotMailbox,
        interrupt: Callable[[], None] | None,
        clock: Clock,
        *,
        interrupted: Callable[[KeyboardInterrupt], None] | None = None,
    ) -> None:
        self._factory = factory
        self._send = send
        self._mailbox = mailbox
        self._interrupt = interrupt or self._interrupt_thread
        self._new_guard = CancellationGuard if interrupt is not None else ThreadGuard
        self.thread_id = 0
        #: The number of loop iterations so far. If it stops increasing, the watchdog knows that a
        #: call is blocking the thread.
        self.turns = 0
        #: Whether a canceled or failed task is finalizing results that would otherwise be lost,
        #: such as a sink's last commit. While this is true, the slot's shutdown waits for the
        #: thread beyond its usual deadline.
        self.completes = False
        self._clock = clock
        self._interrupted = interrupted
        self._entries: dict[str, _Entry] = {}
        self._running: list[_Entry] = []
        self._guards: dict[str, CancellationGuard] = {}
        #: Timers are on the wall clock, and deadlines are on the monotonic clock.
        self._timers, self._deadlines = TimerQueue(), TimerQueue()
        self._turn_ms = min(TURN_MS_MAX, factory.time_slice_ms)
        self._takes_checkpoints = False
        self._writing_time = WriteBudget()
        self._stopping = False
        #: The end of the last sleep, and the longest `poll_interval_ms` of the tasks.
        self._woke_ms, self._poll_interval_ms = -inf, 0.0
        self._metrics_due_ms = clock.monotonic_ms() + factory.metrics_interval_ms
        self._maintenance_due_ms = self._metrics_due_ms
        self.services = SlotServices(
            factory.configuration,
            factory.batch,
            clock,
            factory.cached_files,
            self._send_event,
            self._timers.register,
            self._deadlines.register,
            factory.work_dir,
            factory.job_dir,
            self._send,
            factory.managed_memory_bytes,
        )

    # -------------------------------------------------------------------------- from any thread

    def deliver(self, message: pb.ToSlot) -> None:
        """Accept a message from the TaskManager. Cancellation interrupts user code at once."""
        kind = message.WhichOneof("message")
        if kind == "deploy_tasks":
            for deployment in message.deploy_tasks.tasks:
                self._guards[deployment.attempt.id] = self._new_guard()
        elif kind == "cancel_tasks":
            for attempt_id in message.cancel_tasks.attempt_ids:
                guard = self._guards.get(attempt_id)
                if guard is not None:
                    guard.cancelled = True
            self._interrupt()
        elif kind == "shutdown":
            for guard in list(self._guards.values()):
                guard.cancelled = True
            self._stopping = True
            self._interrupt()
        self._mailbox.post(partial(self._handle, kind, message))

    def attempt_ids(self) -> list[str]:
        """Return the IDs of the loop's tasks."""
        return list(self._entries)

    def check_cancelled(self) -> None:
        """Raise TaskCancelled if the main thread is running user code of a canceled task."""
        for guard in list(self._guards.values()):
            guard.check()

    def _interrupt_thread(self) -> None:
        """Raise TaskCancelled in the loop's thread if it is in user code of a canceled task."""
        for guard in list(self._guards.values()):
            assert isinstance(guard, ThreadGuard), "the main thread is interrupted by a signal"
            guard.interrupt(self.thread_id)

    # -------------------------------------------------------------------------------- the loop

    def run(self) -> None:
        """Run tasks until a shutdown message arrives, then cancel the remaining tasks."""
        self.thread_id = threading.get_ident()
        try:
            while not self._stopping:
                self._turn()
        except KeyboardInterrupt as interrupt:
            if self._interrupted is not None:
                self._interrupted(interrupt)
            raise
        finally:
            for entry in list(self._entries.values()):
                self._cancel(entry)

    def _turn(self) -> None:
        self.turns += 1
        self._mailbox.drain()
        progress = False
        # A slice also updates the idle time that a task reports.
        reports_metrics = self._clock.monotonic_ms() >= self._metrics_due_ms
        for entry in self._running[:]:
            if entry.is_woken or entry.outcome is not Outcome.IDLE or reports_metrics:
                progress |= self._run_task(entry)
        if self._timers.next_ms() is not None or self._deadlines.next_ms() is not None:
            progress |= self._fire_timers()
        if reports_metrics:
            self._report_metrics()
        if self._clock.monotonic_ms() >= self._maintenance_due_ms:
            self._maintain_state()
        progress |= self._flush_all(not progress)
        if self._takes_checkpoints:
            progress |= self._write_state(progress)
        current.task = None  # network activity belongs to no task
        if progress:
            self._mailbox.wait(0.0)
        else:
            self._sleep()

    def _wake(self, entry: _Entry) -> None:
        """Make the loop run a task's next slice. May be called from any thread."""
        entry.is_woken = True
        self._mailbox.wake()

    def _run_task(self, entry: _Entry) -> bool:
        """Run one slice of a task, and return whether more work is ready."""
        entry.is_woken, entry.flush_ms = False, -inf
        task = entry.task
        if task is None or entry.state in (pb.FAILED, pb.CANCELED):  # see `_flush_others`
            return False
        if entry.guard.cancelled:
            self._cancel(entry)
            return True
        current.task = entry.info
        try:
            # Check the task again before each deferred call, because the previous call may have
            # filled an output.
            while entry.waiting and task.quiescent():
                entry.waiting.pop(0)()
            started_ms = self._clock.monotonic_ms()
            if (
                task.single_record_mode
                and started_ms < entry.after_ms
                and self._downstream_busy(entry)
            ):
                entry.is_woken = True
                return True
            expected_slice_ms = inf if task.single_record_mode else entry.slice_ms
            if expected_slice_ms > WAITS_MS:
                self._flush_others(entry, started_ms + expected_slice_ms)
                task.flush_due(started_ms + expected_slice_ms)
            # While calls are deferred, use minimal slices. With a backlog and a slow function, a
            # full slice always ends amid a batch, so timers would never fire.
            outcome = task.run_slice(started_ms + (0 if entry.waiting else self._turn_ms))
            now_ms = self._clock.monotonic_ms()
            entry.slice_ms = now_ms - started_ms
            # If a user function blocks, the next time slice may take as long as this one. Flush now
            # the output whose buffer timeout would expire during that slice, so that downstream
            # tasks receive it in this loop iteration.
            if task.single_record_mode:
                entry.after_ms = now_ms + DOWNSTREAM_WAIT_MS_MAX
                task.flush_due(inf)
            else:
                task.flush_due(now_ms + entry.slice_ms)
            if entry.held_back:
                self._release_events(entry)
        except BaseException as error:
            self._on_error(entry, error)
            return True
        entry.outcome = outcome
        if outcome is Outcome.DONE:
            self._end(entry, pb.FINISHED)
            return True
        if entry.waiting and task.quiescent():
            entry.is_woken = True
            return True
        # Input that arrived during the time slice has already woken the task.
        return outcome is Outcome.MORE

    def _flush_others(self, entry: _Entry, until_ms: float) -> None:
        """Flush the other tasks' output that is due by `until_ms`.

        A failed flush loses records. It must fail their task, which may be in another region.
        """
        for other in [other for other in self._running if other is not entry]:
            assert other.task is not None, "a running entry has a task"
            current.task = other.info
            try:
                other.task.flush_due(until_ms)
            except BaseException as error:
                self._on_error(other, error)
        current.task = entry.info

    def _flush_all(self, is_thread_idle: bool) -> bool:
        """Emit the buffered output of waiting tasks, and return whether more work may be ready."""
        progress, started_ms = False, self._clock.monotonic_ms()
        for entry in [entry for entry in self._running if entry.flush_ms <= started_ms]:
            if self._flush(entry, is_thread_idle and not (progress and entry.is_woken)):
                progress = True
                if self._clock.monotonic_ms() > started_ms + self._turn_ms:
                    break  # input for the remaining tasks may have arrived meanwhile
        return progress

    def _flush(self, entry: _Entry, is_thread_idle: bool) -> bool:
        """Emit the buffered output of a waiting task, and return whether more work may be ready."""
        task = entry.task
        assert task is not None, "a running entry has a task"
        current.task = entry.info
        try:
            if entry.outcome is Outcome.IDLE:
                has_flushed = task.pass_on(is_thread_idle)
                entry.flush_ms = task.next_pass_on_ms()
                if has_flushed and not task.quiescent():
                    entry.is_woken = True
                return has_flushed
            if is_thread_idle:
                task.pass_on_partitions()
        except BaseException as error:
            self._on_error(entry, error)
        return False

    def _downstream_busy(self, entry: _Entry) -> bool:
        """Return whether any task that runs after this one in the loop has more work ready.

        Such a task may still be processing this task's output.
        """
        downstream = self._running[self._running.index(entry) + 1 :]
        return any([other.outcome is Outcome.MORE for other in downstream])

    def _write_state(self, busy: bool) -> bool:
        """Write the tasks' checkpoint snapshots, and return whether more work is ready."""
        writing = [
            entry for entry in self._running if entry.checkpoints and entry.checkpoints.writes
        ]
        if not writing:
            self._writing_time.pause()
            return False
        until_ms = self._writing_time.begin(self._clock.monotonic_ms(), busy)
        while writing and (now_ms := self._clock.monotonic_ms()) < until_ms:
            writing = [entry for entry in writing if self._write_piece(entry)]
        self._writing_time.end(now_ms)
        return bool(writing)

    def _write_piece(self, entry: _Entry) -> bool:
        current.task, entry.is_woken = entry.info, True
        assert entry.checkpoints is not None, "checked by the caller"
        try:
            return entry.checkpoints.write()
        except BaseException as error:
            self._on_error(entry, error)
            return False

    def _maintain_state(self) -> None:
        """Let the operators do background work on their state, whether or not records arrive."""
        has_more = False
        for entry in self._running[:]:
            assert entry.task is not None, "a running entry has a task"
            current.task = entry.info
            try:
                has_more |= entry.task.chain.maintain_state()
            except BaseException as error:
                self._on_error(entry, error)
        soon_ms = self._clock.monotonic_ms() + MAINTENANCE_PAUSE_MS
        self._maintenance_due_ms = soon_ms if has_more else self._metrics_due_ms

    def _fire_timers(self) -> bool:
        fired = False
        # Fire a timer only after its millisecond has fully passed, because records may still arrive
        # within that millisecond. Advance each operator to the current time, not just to the
        # timer's time. Otherwise only one timer would fire per loop iteration, and a busy task
        # would fall further and further behind.
        passed_ms, monotonic_ms = self._clock.now_ms() - 1, self._clock.monotonic_ms()
        for timer in self._timers.due(passed_ms):
            if (entry := self._entries.get(timer.attempt_id)) and entry.task is not None:
                advance = entry.task.chain.advance_processing_time
                self._dispatch_when_quiescent(entry, partial(advance, timer.operator_id, passed_ms))
                fired = True
        for timer in self._deadlines.due(monotonic_ms):
            if (entry := self._entries.get(timer.attempt_id)) and entry.task is not None:
                notify = partial(entry.task.on_deadline, timer.operator_id, monotonic_ms)
                self._dispatch_when_quiescent(entry, notify)
                fired = True
        return fired

    def _sleep(self) -> None:
        """Wait for mail, data, or the next timer, flush or metrics report."""
        now_ms = self._clock.monotonic_ms()
        sleep_s = self._sleep_s(now_ms)
        # Input is ignored for a while, so that the input of many producers accumulates. A
        # backpressured task needs its credit at once.
        deaf_s = min(sleep_s, (self._woke_ms + self._poll_interval_ms - now_ms) / 1000)
        if deaf_s > 0 and all([entry.outcome is Outcome.IDLE for entry in self._running]):
            current.leave_wakeup_queue()
            time.sleep(deaf_s)
            sleep_s -= deaf_s
        self._mailbox.wait(sleep_s)
        self._woke_ms = self._clock.monotonic_ms()
        slept_s = (self._woke_ms - now_ms) / 1000
        for entry in self._running if slept_s >= PAUSE_S else ():
            if entry.outcome is Outcome.IDLE and entry.task is not None:
                entry.task.on_idle(slept_s)

    def _sleep_s(self, now_ms: float) -> float:
        """Return the seconds until the next timer, flush or metrics report is due."""
        until_ms = min(self._metrics_due_ms, self._maintenance_due_ms) - now_ms
        for entry in self._running:
            assert entry.task is not None, "a running entry has a task"
            if entry.flush_ms < inf and (due_ms := entry.task.next_flush_ms()) is not None:
                until_ms = min(until_ms, due_ms - now_ms)
        if (deadline_ms := self._deadlines.next_ms()) is not None:
            until_ms = min(until_ms, deadline_ms - now_ms)
        if (timer_ms := self._timers.next_ms()) is not None:
            until_ms = min(until_ms, timer_ms + 1 - self._clock.now_ms())
        return max(0.0, until_ms / 1000)

    # ------------------------------------------------------------------------------ task lifecycle

    def _handle(self, kind: str | None, message: pb.ToSlot) -> None:
        """Handle a control message on the loop's thread."""
        for running in self._running:
            running.is_woken = True
        if kind == "deploy_tasks":
            self._deploy(message.deploy_tasks)
        elif kind == "cancel_tasks":
            for attempt_id in message.cancel_tasks.attempt_ids:
                entry = self._entries.get(attempt_id)
                if entry is not None:
                    self._cancel(entry)
        elif kind == "operator_event":
            self._on_operator_event(message.operator_event)
        elif kind == "trigger_checkpoint":
            trigger = message.trigger_checkpoint
            barrier_message = trigger.barrier
            barrier = Barrier(
                barrier_message.checkpoint_id,
                barrier_message.timestamp_ms,
                barrier_message.stop,
                barrier_message.drain,
                barrier_message.whole,
                barrier_message.base_id,
                barrier_message.savepoint,
                barrier_message.native,
            )
            for _, checkpoints in self._checkpoints_of(trigger.attempt_ids):
                checkpoints.trigger(barrier)
        elif kind == "notify_checkpoint":
            notice = message.notify_checkpoint
            for entry, checkpoints in self._checkpoints_of(notice.attempt_ids):
                notify = partial(checkpoints.notify, notice.checkpoint_id, notice.completed)
                self._call_in_task(entry, notify)
                self._release_events(entry)
        elif kind == "end_sources":
            for entry, _ in self._checkpoints_of(message.end_sources.attempt_ids):
                assert entry.task is not None, "an entry with checkpoints has a task"
                self._call_in_task(entry, entry.task.end_source)
        elif kind == "close_tasks":
            for entry, _ in self._checkpoints_of(message.close_tasks.attempt_ids):
                assert entry.task is not None, "an entry with checkpoints has a task"
                entry.task.close_soon()

    def _checkpoints_of(
        self, attempt_ids: Iterable[str]
    ) -> Iterator[tuple[_Entry, TaskCheckpoints]]:
        """Yield the entry and checkpoint handler of each listed task that runs in this loop."""
        for attempt_id in attempt_ids:
            entry = self._entries.get(attempt_id)
            if entry is not None and entry.checkpoints is not None:
                yield entry, entry.checkpoints

    def _deploy(self, message: pb.DeployTasks) -> None:
        """Create and open the deployed tasks.

        All tasks are created before any is opened, so that their channels can connect while
        operators open.
        """
        entries = []
        for deployment in message.tasks:
            info = task_info(self._factory.job, deployment)
            metrics = TaskMetricsReporter(info)
            guard = self._guards[deployment.attempt.id]
            entry = _Entry(info, deployment.attempt, guard, metrics)
            self._entries[info.attempt_id] = entry
            self._report(entry, pb.INITIALIZING)
            run_mail, wake = partial(self._run_mail, info.attempt_id), partial(self._wake, entry)
            current.task = info
            try:
                entry.task = self._factory.create(
                    deployment,
                    info,
                    self.services,
                    TaskMailbox(self._mailbox, run_mail),
                    metrics,
                    guard,
                    wake,
                )
            except BaseException as error:
                self._on_error(entry, error)
                continue
            if deployment.HasField("checkpointing"):
                self._takes_checkpoints = True
                entry.checkpoints = entry.task.barriers = TaskCheckpoints(
                    entry.task,
                    deployment.checkpointing,
                    self._clock,
                    self._send,
                    wake,
                    stored_files(
                        info.subtask_index, deployment.restore, deployment.checkpointing.directory
                    ),
                )
            entries.append(entry)
        for entry in entries:
            self._open(entry)

    def _open(self, entry: _Entry) -> None:
        if entry.state == pb.CANCELED or entry.task is None:
            return
        current.task = entry.info
        try:
            entry.task.open()
        except BaseException as error:
            self._on_error(entry, error)
            return
        self._running.append(entry)
        self._poll_interval_ms = max(self._poll_interval_ms, entry.task.poll_interval_ms)
        self._report(entry, pb.RUNNING)

    def _on_error(self, entry: _Entry, error: BaseException) -> None:
        """Fail or cancel a task that raised an exception."""
        if isinstance(error, KeyboardInterrupt) and self._interrupted:
            raise error
        operator = entry.task.chain.failed_operator if entry.task is not None else None
        name = entry.info.name_with_subtasks
        failure = failure_of(error, task=name, operator=operator)
        if isinstance(error, TaskCancelled) and entry.guard.cancelled:
            self._cancel(entry, failure)
            return
        logger.warning("%s failed", name, exc_info=error)
        if entry.task is not None and is_corruption(error):
            entry.task.local_state.disable_stamps()
        if self._capture_failed_call(entry, error) and not failure.hint:
            job = entry.info.job_id[:SHOWN_ID_DIGITS]
            failure.hint = f"run `flow debug {job}` to replay the failed call in pdb"
        self._report(entry, pb.FAILED, failure)
        self._release(entry)

    def _capture_failed_call(self, entry: _Entry, error: BaseException) -> bool:
        """Record the user function call that raised `error`, so that `flow debug` can replay it.

        Returns:
            Whether a call was recorded and reported to the TaskManager.
        """
        step = None if entry.task is None else entry.task.chain.failed_id_and_operator
        if step is None or not (self._factory.keeps_failed_calls and isinstance(error, Exception)):
            return False
        if type(step[1]).__module__.startswith(_SOURCE_AND_SINK_MODULES):
            return False
        from flowyarn_engine.taskmanager.failures.capture import failed_call

        try:
            call = failed_call(error, entry.info, *step, self._clock.now_ms())
        except Exception:  # inspecting user objects can raise anything
            logger.warning("Cannot capture the failed call", exc_info=True)
            return False
        if call is None:
            return False
        self._send(pb.FromSlot(failed_call=pb.FailedCall(text=call)))
        return True

    def _cancel(self, entry: _Entry, failure: pb.Failure | None = None) -> None:
        entry.guard.cancelled = True
        self._release(entry)
        self._report(entry, pb.CANCELED, failure)

    def _end(self, entry: _Entry, state: pb.ExecutionState) -> None:
        self._report(entry, state)
        self._discard(entry)

    def _release(self, entry: _Entry) -> None:
        self._discard(entry)
        current.task = entry.info
        if entry.task is not None:
            if entry.task.chain.completes:
                self.completes = True
                ending = pb.TaskState(attempt=entry.attempt, state=pb.CANCELING)
                self._send(pb.FromSlot(task_state=ending))
            error = entry.task.abandon()
            self.completes = False
            if error is not None:
                logger.info(
                    "%s: close() raised an exception", entry.info.name_with_subtasks, exc_info=error
                )

    def _discard(self, entry: _Entry) -> None:
        attempt_id = entry.info.attempt_id
        if entry.checkpoints is not None:
            entry.checkpoints.close()
        self._entries.pop(attempt_id, None)
        self._guards.pop(attempt_id, None)
        self._timers.discard(attempt_id)
        self._deadlines.discard(attempt_id)
        if entry in self._running:
            self._running.remove(entry)

    # ------------------------------------------------------------------------- calls into a task

    def _dispatch(self, entry: _Entry, action: Callable[[], None]) -> None:
        """Run `action` on a task's operator chain now, or defer it if the task is not ready.

        The action is deferred until the task is open. It is also deferred while the task is paused
        after the job's final checkpoint, because the task must not emit then.

        The action is not deferred for a suspended chain (one with unfinished work), which may be
        waiting for exactly this mailbox action or event. The chain buffers the resulting output if
        necessary.
        """
        if entry.task is None or entry.state != pb.RUNNING or entry.task.is_paused:
            entry.waiting.append(action)
        else:
            self._call_in_task(entry, action)

    def _dispatch_when_quiescent(self, entry: _Entry, action: Callable[[], None]) -> None:
        """Call into the chain as soon as it has output capacity and no unfinished work."""
        if entry.state == pb.RUNNING and entry.task is not None and entry.task.quiescent():
            self._call_in_task(entry, action)
        else:
            entry.waiting.append(action)

    def _call_in_task(self, entry: _Entry, action: Callable[[], None]) -> None:
        """Call `action`, and treat any exception as a failure of the task."""
        current.task = entry.info
        entry.is_woken, entry.flush_ms = True, -inf
        try:
            action()
        except BaseException as error:
            if entry.task is not None:
                entry.task.chain.blame_owner(action)
            self._on_error(entry, error)

    def _run_mail(self, attempt_id: str, action: Callable[[], None]) -> None:
        entry = self._entries.get(attempt_id)
        if entry is not None:
            self._dispatch(entry, action)

    def _on_operator_event(self, event: pb.OperatorEvent) -> None:
        for entry in list(self._entries.values()):
            info = entry.info
            if (
                entry.task is not None
                and info.subtask_index == event.subtask_index
                and info.attempt_number == event.attempt_number
                and event.operator_id in entry.task.operator_ids
            ):
                entry.held_back.append(event)
                self._release_events(entry)

    def _release_events(self, entry: _Entry) -> None:
        """Deliver queued coordinator events, except those that must wait for a task snapshot.

        An event must wait if the coordinator sent it after its own snapshot for a checkpoint, and
        the task has not yet taken its snapshot for that checkpoint. The coordinator's snapshot does
        not record the event as sent, so the task's snapshot must not record it as received.
        """
        task, passed = entry.task, entry.checkpoints.passed if entry.checkpoints else 0
        events, entry.held_back = entry.held_back, []
        for event in events:
            assert task is not None, "events are queued only for entries with a task"
            if event.after_checkpoint > passed:
                entry.held_back.append(event)
            elif not task.restored_ended:
                handle = partial(task.chain.handle_event, event.operator_id, event.payload)
                self._dispatch(entry, handle)

    # --------------------------------------------------------------------------------- reporting

    def _send_event(self, operator_id: str, task: TaskInfo, payload: bytes) -> None:
        event = pb.OperatorEvent(
            job_id=task.job_id,
            operator_id=operator_id,
            subtask_index=task.subtask_index,
            attempt_number=task.attempt_number,
            payload=payload,
        )
        self._send(pb.FromSlot(operator_event=event))

    def _report(
        self, entry: _Entry, state: pb.ExecutionState, failure: pb.Failure | None = None
    ) -> None:
        entry.state = state
        if state in (pb.FINISHED, pb.FAILED, pb.CANCELED) and entry.task is not None:
            last = entry.metrics.collect(entry.task, self._clock.now_ms())
            self._send(pb.FromSlot(metrics=pb.SlotMetrics(tasks=[last])))
        io = entry.metrics.io(entry.task)
        update = pb.TaskState(attempt=entry.attempt, state=state, failure=failure, metrics=io)
        if state == pb.FINISHED and entry.task is not None:
            outputs = entry.task.partitions
            update.results.extend(out.result for out in outputs if isinstance(out, ShuffleWriter))
        self._send(pb.FromSlot(task_state=update))

    def _report_metrics(self) -> None:
        self._metrics_due_ms = self._clock.monotonic_ms() + self._factory.metrics_interval_ms
        if self._running:
            at_ms = self._clock.now_ms()
            tasks = [entry.metrics.collect(entry.task, at_ms) for entry in self._running]
            self._send(pb.FromSlot(metrics=pb.SlotMetrics(tasks=tasks)))
