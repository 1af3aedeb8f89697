"""How other threads get something done on a thread that runs tasks.

Actions are run between two batches, in the order in which they were posted. Posting costs an append
while the thread is busy, and one byte in a pipe while the main one sleeps.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable

from flowyarn_engine.network.io_loop import IoLoop


class Waker:
    """Where a thread waits that does not run the I/O loop."""

    def __init__(self) -> None:
        self._rung = threading.Event()
        #: Wakes the thread to look for work; may be called from any thread.
        self.wake: Callable[[], None] = self._rung.set

    def run(self, timeout_s: float | None) -> None:
        """Sleep until `wake` or the timeout; not if there was a `wake` since the last time."""
        if timeout_s != 0.0:
            self._rung.wait(timeout_s)
        self._rung.clear()


class SlotMailbox:
    """The mailbox of one loop. `drain` and `wait` belong to its thread, the rest to anyone.

    Args:
        io: where the thread waits: the slot's I/O loop, if it is the main one.
    """

    def __init__(self, io: IoLoop | Waker) -> None:
        self._io = io
        self._actions: deque[Callable[[], None]] = deque()
        #: Wakes the thread because a channel has data or credit; may be called from any thread.
        self.wake: Callable[[], None] = io.wake

    def post(self, action: Callable[[], None]) -> None:
        """Run `action` on the loop's thread, soon. From any thread, and from signal handlers."""
        self._actions.append(action)
        self._io.wake()

    def drain(self) -> None:
        """Run what was posted before this call.

        An action that raises ends the draining; the rest stays for the next call.
        """
        actions = self._actions
        for _ in range(len(actions)):
            actions.popleft()()

    def wait(self, timeout_s: float | None) -> None:
        """Take what the network has (main thread); if nothing came sleep until `wake` or timeout.

        Does not sleep if there was a `wake` since the last `wait`.
        """
        self._io.run(timeout_s)
