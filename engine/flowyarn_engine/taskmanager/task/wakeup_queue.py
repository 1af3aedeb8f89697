"""The queue in which the SQL query threads of a slot wait for each other after a sleep.

All sources emit at the same tick (see `operators/pacing.py`), so the threads of many pipelines wake
up together. Each Arrow call and each system call releases the GIL. Concurrent threads would
therefore spend much of their time on passing the GIL. The queue has one *permit*, which a thread
holds from its wakeup until it sleeps again or writes records to a sink.

The queue only saves CPU time and protects no data. If the holder of the permit is busy or blocked,
the other threads stop waiting and run without the permit.
"""

from __future__ import annotations

import threading
import time
from typing import Final

#: A thread that has held the permit for this many seconds counts as busy or blocked.
HOLD_S_MAX: Final = 0.005
#: The longest wait for the permit, in seconds. A slot also limits it to half the buffer timeout.
WAIT_S_MAX: Final = 0.05


class WakeupQueue:
    """Lets one thread at a time run from its wakeup to its next sleep. Thread-safe.

    Args:
        wait_s_max: The longest time for which a thread waits for the permit.
        hold_s_max: The time after which the holder of the permit counts as busy or blocked.
    """

    def __init__(self, wait_s_max: float, hold_s_max: float = HOLD_S_MAX) -> None:
        self._wait_s_max, self._hold_s_max = wait_s_max, hold_s_max
        self._permit = threading.Lock()
        #: The monotonic time from which the current holder counts as busy or blocked.
        self._overdue_s = 0.0

    @property
    def is_overdue(self) -> bool:
        """Whether the holder of the permit counts as busy or blocked."""
        return time.monotonic() > self._overdue_s

    def enter(self) -> bool:
        """Wait for the permit, and return whether the caller got it and must call `leave`."""
        deadline_s, timeout_s = time.monotonic() + self._wait_s_max, 0.0
        while not self._permit.acquire(timeout=timeout_s):
            # The permit may have passed to another thread, which has a later limit.
            timeout_s = min(deadline_s, self._overdue_s) - time.monotonic()
            if timeout_s <= 0:
                return False
        self._overdue_s = time.monotonic() + self._hold_s_max
        return True

    def leave(self) -> None:
        """Pass the permit to the next thread."""
        self._permit.release()
