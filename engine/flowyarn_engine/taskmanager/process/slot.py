"""A slot: the subtasks of a job that share a process, with a thread for each pipeline.

A function that waits, for a web service or a database, holds up whatever shares its thread. Tasks
share one only if they stand in a line, each the only consumer of the one before it: such a task has
nothing to do but what the others give it, and a batch that stays on a thread is still in the
processor's cache when the next one takes it. Where streams part or meet, other pipelines begin
(`JobVertex.pipeline`). The first one has the main thread: a job that is one line has no other.

A task's functions are called on one thread, from `open` to `close`: what belongs to a thread, as a
connection of sqlite3 does, can be made in `open` and used in `map`.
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

from flowyarn.system.clock import Clock
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics import profiler
from flowyarn_engine.taskmanager.diagnostics.watchdog import Watchdog
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox, Waker
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory
from flowyarn_engine.taskmanager.task.task_loop import TaskLoop

logger = logging.getLogger(__name__)

#: Python searches for garbage cycles when this many objects were made and not freed. With its
#: default of 700 each sub-batch would be searched a few times, for 5 to 8 % of a job's time
#: (measured).
GC_THRESHOLD: Final = 20_000

#: In a slot with several threads, the main one may stay away from the I/O loop for this long (s)
#: before another thread stands in.
AWAY_BESIDE_S: Final = 0.005

#: How long `run` waits at its end for threads whose functions do not return (s). A process of the
#: slot's own takes them with it.
JOIN_S: Final = 0.5


class Slot:
    """See the module's text.

    Args:
        factory: makes tasks.
        send: takes what the slot says to its TaskManager; from any thread.
        io: the slot's I/O loop, which the main thread runs.
        interrupt: makes the main thread run `check_cancelled`; from any thread.
        clock: the time.
        interrupted: the slot runs in the user's own process; see `TaskLoop`.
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
        #: Number of a pipeline -> the loop that runs its tasks; the first pipeline runs on the main
        #: thread.
        self._by_pipeline: dict[int, TaskLoop] = {}
        self._threads: list[tuple[threading.Thread, TaskLoop]] = []
        self._stopping = False

    # -------------------------------------------------------------------------- from any thread

    def deliver(self, message: pb.ToSlot) -> None:
        """Take a message from the TaskManager. Cancellation reaches user code at once."""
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
        # Every loop gets every message, and ignores those for tasks of other loops.
        for loop in self._loops[:]:
            loop.deliver(message)

    def stop(self) -> None:
        """Cancel everything and leave `run`: the TaskManager is gone."""
        self.deliver(pb.ToSlot(shutdown=pb.Shutdown(reason="the TaskManager is gone")))

    def _deploy(self, message: pb.DeployTasks) -> None:
        if self._stopping:
            return
        pipelines: dict[int, pb.DeployTasks] = {}
        for deployment in message.tasks:
            part = pipelines.setdefault(deployment.vertex.pipeline, pb.DeployTasks())
            part.tasks.append(deployment)
        for pipeline in pipelines:
            if pipeline not in self._by_pipeline:
                self._by_pipeline[pipeline] = self._beside() if self._by_pipeline else self._main
        for pipeline, part in pipelines.items():
            self._by_pipeline[pipeline].deliver(pb.ToSlot(deploy_tasks=part))
        if self._stopping:  # another thread may have called `stop` before these loops existed
            self.stop()

    def _beside(self) -> TaskLoop:
        """A loop for another thread, which the main one will start."""
        mailbox = SlotMailbox(Waker())
        loop = TaskLoop(self._factory, self._send, mailbox, None, self._clock)
        self._loops.append(loop)
        self._mailbox.post(partial(self._start, loop))
        return loop

    # ------------------------------------------------------------------------------- its threads

    def check_cancelled(self) -> None:
        """Raise TaskCancelled where user code of a cancelled task runs (main thread)."""
        self._main.check_cancelled()

    def run(self) -> None:
        """Run tasks until told to shut down; then close what still runs (main thread)."""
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
        """Wait for the other threads, but not for functions that do not return."""
        deadline = time.monotonic() + JOIN_S
        for thread, loop in self._threads:
            while thread.is_alive() and (loop.completes or time.monotonic() < deadline):
                thread.join(JOIN_S / 10)

    def _start(self, loop: TaskLoop) -> None:
        """Start a loop's thread. What the program has set on this one, as the decimal context,
        holds there too."""
        self._io.away_s = AWAY_BESIDE_S
        thread = threading.Thread(
            target=copy_context().run,
            args=(self._run_beside, loop),
            name=f"flowyarn-pipeline-{len(self._threads) + 1}",
            daemon=True,
        )
        self._threads.append((thread, loop))
        thread.start()

    def _run_beside(self, loop: TaskLoop) -> None:
        try:
            loop.run()
        except BaseException as error:  # a bug of ours: without this report nobody would hear of it
            logger.warning("a thread of the slot failed", exc_info=error)
            self._send(pb.FromSlot(failed=pb.SlotFailed(reason=failure_of(error))))
            self.stop()  # the job restarts when the slot has ended
