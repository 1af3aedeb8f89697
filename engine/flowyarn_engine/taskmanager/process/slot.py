"""A slot, which runs several subtasks of a job in one process.

The slot uses one thread per *pipeline*, which is usually a linear sequence of tasks. New pipelines
start where streams branch or merge, except for SQL branches that cannot block
(`graph/pipelines.py`). The first pipeline runs on the main thread, so a linear job needs no other
task thread.

Pipelines have separate threads because a function that waits for a web service or a database blocks
every task on its thread. Within a pipeline, a task has no work other than its predecessor's output.
A batch that stays on one thread is also still in the CPU cache when the next task reads it.

A task stays on one thread from `open` to `close`. A thread-bound object, such as a sqlite3
connection, can be created in `open` and used in `map`. Some operators use an additional thread, for
example for `SourceFunction.run`.

A batch job that runs in stages deploys its next subtasks to a slot when the previous ones have
finished. The process and its threads are reused, which saves importing the job's libraries again.
"""

from __future__ import annotations

import gc
import logging
import threading
import time
from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import Final

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.system.clock import Clock
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics import profiler
from flowyarn_engine.taskmanager.diagnostics.watchdog import Watchdog
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox, Waker
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop
from flowyarn_engine.taskmanager.task.wakeup_queue import WAIT_S_MAX, WakeupQueue

logger = logging.getLogger(__name__)

#: The number of net object allocations that triggers cyclic garbage collection. With Python's
#: default of 700, the collector would scan the records being processed several times. That overhead
#: was measured at 5 to 8% of a job's run time.
GC_THRESHOLD: Final = 20_000

#: A background thread takes over the slot's I/O loop if the main thread has not run it for this
#: many seconds. This value replaces the longer default when the slot has several task threads.
MULTITHREADED_AWAY_S: Final = 0.005

#: The number of seconds that `run` waits at shutdown for threads whose functions do not return. If
#: the slot has its own process, these threads end when the process exits.
JOIN_S: Final = 0.5


class Slot:
    """Runs the subtasks of one slot, with one thread per pipeline.

    Each such sequence (a pipeline) has its own `TaskLoop`.

    Args:
        factory: Creates the tasks.
        send: Sends a message to the TaskManager. Called from any thread.
        io: The slot's I/O loop, which the main thread runs.
        interrupt: Makes the main thread run `check_cancelled`. Called from any thread.
        clock: The time source.
        interrupted: The callback for a `KeyboardInterrupt`, set if the slot runs in the user's own
            process. See `TaskLoop`.
    """

    def __init__(
        self,
        factory: TaskFactory,
        send: Callable[[pb.FromSlot], None],
        io: IoLoop,
        interrupt: Callable[[], None],
        clock: Clock,
        *,
        interrupted: Callable[[KeyboardInterrupt], None] | None = None,
    ) -> None:
        self._factory = factory
        self._send = send
        self._clock = clock
        self._io = io
        self._mailbox = SlotMailbox(io)
        self._main = TaskLoop(
            factory, send, self._mailbox, interrupt, clock, interrupted=interrupted
        )
        self._loops = [self._main]
        #: Pipeline number -> the task loop that runs it.
        self._by_pipeline: dict[int, TaskLoop] = {}
        self._threads: list[tuple[threading.Thread, TaskLoop]] = []
        buffer_timeout = Configuration(dict(factory.job.configuration)).get(options.BUFFER_TIMEOUT)
        self._wakeups = WakeupQueue(min(buffer_timeout.to_millis() / 2000, WAIT_S_MAX))
        self._stopping = False

    # -------------------------------------------------------------------------- from any thread

    def deliver(self, message: pb.ToSlot) -> None:
        """Handle a message from the TaskManager. Cancellation reaches user code immediately."""
        if message.HasField("slot_addresses"):
            self._factory.channels.locate(message.slot_addresses)
            return
        if message.HasField("profile"):
            profiler.begin(message.profile, self._send)
            return
        if message.HasField("deploy_tasks"):
            self._deploy(message.deploy_tasks)
            return
        if message.HasField("shutdown"):
            self._stopping = True
        # Broadcast the message to all task loops. Each loop ignores messages for tasks that it does
        # not run.
        for loop in self._loops[:]:
            loop.deliver(message)

    def stop(self) -> None:
        """Cancel all tasks and make `run` return, without a request from the TaskManager."""
        self.deliver(
            pb.ToSlot(shutdown=pb.Shutdown(reason="the TaskManager is no longer available"))
        )

    def _deploy(self, message: pb.DeployTasks) -> None:
        if self._stopping:
            return
        pipelines: dict[int, pb.DeployTasks] = {}
        for deployment in message.tasks:
            part = pipelines.setdefault(deployment.vertex.pipeline, pb.DeployTasks())
            part.tasks.append(deployment)
        if self._factory.job.is_staged and self._by_pipeline:
            self._by_pipeline = dict(zip(pipelines, self._loops, strict=False))
            self._mailbox.post(_free_finished_tasks)
        for pipeline, part in pipelines.items():
            if pipeline not in self._by_pipeline:
                self._by_pipeline[pipeline] = (
                    self._add_pipeline_loop(part) if self._by_pipeline else self._main
                )
        for pipeline, part in pipelines.items():
            self._by_pipeline[pipeline].deliver(pb.ToSlot(deploy_tasks=part))
        if self._stopping:  # another thread may have called `stop` before these loops existed
            self.stop()

    def _add_pipeline_loop(self, pipeline: pb.DeployTasks) -> TaskLoop:
        """Create a task loop and ask the main thread to start a new thread for it."""
        waker = Waker(self._wakeups if pipeline.tasks[0].vertex.uses_wakeup_queue else None)
        loop = TaskLoop(self._factory, self._send, SlotMailbox(waker), None, self._clock)
        self._loops.append(loop)
        self._mailbox.post(partial(self._start, loop, waker))
        return loop

    # ------------------------------------------------------------------------------- its threads

    def check_cancelled(self) -> None:
        """Raise `TaskCancelled` if the main thread is in user code of a canceled task."""
        self._main.check_cancelled()

    def run(self) -> None:
        """Run tasks on the main thread until shutdown, then close the remaining tasks."""
        threshold = gc.get_threshold()
        gc.set_threshold(GC_THRESHOLD, *threshold[1:])
        watchdog = Watchdog(self._loops, self._send, self._factory.work_dir)
        watchdog.start()
        try:
            self._main.run()
        finally:
            watchdog.stop()
            self.stop()
            self._join()
            gc.set_threshold(*threshold)

    def _join(self) -> None:
        """Wait up to `JOIN_S` seconds for the other task threads to exit.

        The timeout does not apply to a thread whose task is finalizing its output.
        """
        deadline = time.monotonic() + JOIN_S
        for thread, loop in self._threads:
            while thread.is_alive() and (loop.completes or time.monotonic() < deadline):
                thread.join(JOIN_S / 10)

    def _start(self, loop: TaskLoop, waker: Waker) -> None:
        """Start the thread that runs a task loop.

        The new thread inherits the calling thread's context variables, such as the `decimal`
        context.
        """
        self._io.away_s = MULTITHREADED_AWAY_S
        thread = threading.Thread(
            target=copy_context().run,
            args=(self._run_pipeline_loop, loop, waker),
            name=f"flowyarn-pipeline-{len(self._threads) + 1}",
            daemon=True,
        )
        self._threads.append((thread, loop))
        thread.start()

    def _run_pipeline_loop(self, loop: TaskLoop, waker: Waker) -> None:
        current.leave_wakeup_queue = waker.leave_queue
        try:
            loop.run()
        except BaseException as error:  # an engine bug, which would otherwise go unnoticed
            logger.warning("A task thread of the slot failed", exc_info=error)
            self._send(pb.FromSlot(failed=pb.SlotFailed(reason=failure_of(error))))
            self.stop()  # the job restarts when the slot has ended
        finally:
            waker.leave_queue()


def _free_finished_tasks() -> None:
    """Collect the operators of earlier tasks, which have reference cycles and may hold a model."""
    gc.collect()
