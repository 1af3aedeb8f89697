"""The mailbox through which other threads schedule actions on a task thread.

Actions run between batches, in the order in which they were posted. Posting to a busy thread costs
only an append to a queue. Posting to the sleeping main thread also writes one byte to a pipe to
wake it.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from contextlib import suppress

from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.taskmanager.task.wakeup_queue import WakeupQueue


class Waker:
    """An event that a task thread sleeps on until another thread wakes it.

    The slot's main thread does not need one, because it sleeps in the network I/O loop.

    Args:
        queue: The queue that the thread enters after each sleep, or None to run at once.
    """

    def __init__(self, queue: WakeupQueue | None = None) -> None:
        self._queue, self._has_permit = queue, False
        #: Locked until the thread is woken. A wakeup through `threading.Event` would cost more.
        self._signal = threading.Lock()
        self._signal.acquire()

    def wake(self) -> None:
        """Wake the thread to look for work. May be called from any thread."""
        if self._signal.locked():
            with suppress(RuntimeError):  # another thread has already released the lock
                self._signal.release()

    def run(self, timeout_s: float | None) -> None:
        """Sleep until `wake` or the timeout, and then wait for the queue's permit.

        Return at once if woken since the last call.
        """
        if timeout_s != 0.0 and self._signal.locked():
            self.leave_queue()
            self._signal.acquire(timeout=-1 if timeout_s is None else timeout_s)
            self._has_permit = self._queue is not None and self._queue.enter()
        elif self._has_permit and self._queue is not None and self._queue.is_overdue:
            self.leave_queue()
        self._signal.acquire(blocking=False)

    def leave_queue(self) -> None:
        """Pass on the queue's permit, if held. The thread must call this before it exits."""
        if self._has_permit and self._queue is not None:
            self._has_permit = False
            self._queue.leave()


class SlotMailbox:
    """The mailbox of one task loop.

    Only the loop's thread may call `drain` and `wait`. The other methods are thread-safe.

    Args:
        io: The object that the thread waits on. For the main thread, this is the slot's I/O loop.
    """

    def __init__(self, io: IoLoop | Waker) -> None:
        self._io = io
        self._actions: deque[Callable[[], None]] = deque()
        #: Wakes the thread to look for work, such as new data or credit on a channel. May be called
        #: from any thread.
        self.wake: Callable[[], None] = io.wake

    def post(self, action: Callable[[], None]) -> None:
        """Schedule `action` on the loop's thread. Safe from any thread and signal handlers."""
        self._actions.append(action)
        self._io.wake()

    def drain(self) -> None:
        """Run the actions that were posted before this call.

        If an action raises, the remaining actions stay queued for the next call.
        """
        actions = self._actions
        for _ in range(len(actions)):
            actions.popleft()()

    def wait(self, timeout_s: float | None) -> None:
        """Process network I/O (main thread only), or sleep until `wake` or the timeout.

        Does not sleep if network data has arrived or `wake` was called since the last `wait`.
        """
        self._io.run(timeout_s)
