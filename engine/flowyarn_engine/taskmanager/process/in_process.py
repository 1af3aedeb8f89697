"""Slots in the program's own process: their loop runs on its main thread.

`breakpoint()` in a user's function works there, and a job starts at once. Nothing of the process is
changed for good: the handler of one signal is put back, directory and search path stay as they are.
"""

from __future__ import annotations

import asyncio
import os
import queue
import tempfile
import threading
from collections.abc import Callable, Mapping
from pathlib import Path

from flowyarn.system.clock import SystemClock
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.process import allocator, slot_environment
from flowyarn_engine.taskmanager.process.slot import Slot
from flowyarn_engine.taskmanager.process.slot_launcher import OnEnd, OnMessage, SlotHandle
from flowyarn_engine.taskmanager.task.cancellation import MainThreadSignal
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory


class _InProcessSlot:
    """A slot that waits for, or runs on, the main thread. See SlotHandle."""

    pid = os.getpid()

    def __init__(self, slot: Slot, data_plane: DataPlane, on_end: OnEnd) -> None:
        self.slot = slot
        self.data_plane = data_plane
        self.on_end = on_end

    def send(self, message: pb.ToSlot) -> None:
        """See SlotHandle."""
        self.slot.deliver(message)

    def kill(self) -> None:
        """Nothing: the process is the user's."""


class InProcessLauncher:
    """See SlotLauncher; `run` and `end` belong to the program's threads.

    Args:
        blobs: of the one job that will run.
        interrupted: see `TaskLoop`.
    """

    in_process = True

    def __init__(
        self, blobs: Mapping[str, bytes], interrupted: Callable[[KeyboardInterrupt], None]
    ) -> None:
        self._blobs = blobs
        self._interrupted = interrupted
        self._waiting: queue.SimpleQueue[_InProcessSlot | None] = queue.SimpleQueue()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._signal = MainThreadSignal(self._check)
        self._current: Slot | None = None
        self._has_run = False
        self._directory: tempfile.TemporaryDirectory[str] | None = None

    def attach(self, loop: asyncio.AbstractEventLoop) -> None:
        """Which loop `launch` is called on."""
        self._loop = loop

    async def launch(self, start: pb.StartSlot, on_message: OnMessage, on_end: OnEnd) -> SlotHandle:
        """See SlotLauncher."""
        start.in_process = True
        loop = asyncio.get_running_loop()

        def send(message: pb.FromSlot) -> None:
            try:
                loop.call_soon_threadsafe(on_message, message)
            except RuntimeError:
                pass  # the cluster was closed meanwhile

        def on_data_error(error: Exception) -> None:
            send(pb.FromSlot(failed=pb.SlotFailed(reason=failure_of(error))))

        clock = SystemClock()
        data_plane = DataPlane(start, on_data_error, clock)
        load_blob = self._blobs.__getitem__
        files = {}
        if start.job.cached_files:
            await self.close()  # a restarted job may have a directory from its last attempt
            self._directory = tempfile.TemporaryDirectory(prefix="flowyarn-")
            files = slot_environment.cached_files(
                list(start.job.cached_files), load_blob, Path(self._directory.name)
            )
        factory = TaskFactory(start.job, load_blob, data_plane, files, clock)
        interrupted = self._interrupted
        slot = Slot(factory, send, data_plane.io, self._signal.send, clock, interrupted=interrupted)
        handle = _InProcessSlot(slot, data_plane, on_end)
        self._waiting.put(handle)
        if self._has_run:
            self._end_waiting()
        ready = pb.SlotReady(address=data_plane.address, pid=os.getpid())
        send(pb.FromSlot(ready=ready))
        return handle

    def run(self) -> None:
        """Run slots on this thread, the main one, as they come, until `end`."""
        self._signal.install()
        allocator.tune()
        try:
            while (handle := self._waiting.get()) is not None:
                self._current = handle.slot
                try:
                    handle.slot.run()
                finally:
                    self._current = None
                    handle.data_plane.close()
                    self._tell_end(handle)
        finally:
            self._signal.restore()
            self._has_run = True
            self._end_waiting()

    def end(self) -> None:
        """Let `run` return: no slot will come any more. From any thread."""
        current = self._current
        if current is not None:
            current.stop()
        elif threading.current_thread() is threading.main_thread():
            # The main thread was interrupted before it called `run`, and will not call it any more.
            self._has_run = True
            self._end_waiting()
        self._waiting.put(None)

    def remove_at_end(self, directory: Path) -> None:
        """See SlotLauncher: a slot here has no directories of its own."""

    async def close(self) -> None:
        """See SlotLauncher."""
        if self._directory is not None:
            self._directory.cleanup()
            self._directory = None

    def _end_waiting(self) -> None:
        """End the slots that nobody will run any more."""
        try:
            while True:
                left = self._waiting.get_nowait()
                if left is not None:
                    left.data_plane.close()
                    self._tell_end(left)
        except queue.Empty:
            pass

    def _check(self) -> None:
        if self._current is not None:
            self._current.check_cancelled()

    def _tell_end(self, handle: _InProcessSlot) -> None:
        assert self._loop is not None, "a slot runs, so its loop is known"
        try:
            self._loop.call_soon_threadsafe(handle.on_end, "its loop has ended")
        except RuntimeError:
            pass  # the cluster was closed meanwhile
