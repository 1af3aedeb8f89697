"""Fencing of a process that was paused for so long that it may have been replaced.

If a machine is suspended or its processes are stopped, the job continues elsewhere. When the old
tasks wake up, they resume in the middle of their work. An upsert could then permanently overwrite a
newer row with an older one. External systems cannot distinguish old tasks from new ones. After a
long pause, the process therefore asks the JobManager whether it is still needed before it writes
again.

Code that writes to an external system must call `before_writing`. The engine calls it before a task
enters user code, once per batch. Connectors also call it if they write on their own threads, or
delete data that other processes may have written in the meantime.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType


class PauseDetector:
    """Detects a long pause of this process, after which it may have been replaced.

    Args:
        limit_s: The pause duration in seconds after which the process may have been declared dead.
        request: Asks the JobManager whether the process is still needed. The code that receives the
            reply must call `resume` if the process is needed, and `end` otherwise.
        now_s: A clock in seconds that keeps running while the machine is suspended.
    """

    def __init__(
        self,
        limit_s: float,
        request: Callable[[], None],
        now_s: Callable[[], float] = lambda: time.clock_gettime(time.CLOCK_BOOTTIME),
    ) -> None:
        self._limit_s = limit_s
        self._request = request
        self._now_s = now_s
        self._seen_s = now_s()
        #: Reentrant, since a signal handler may need the lock on the thread that holds it.
        self._lock = threading.RLock()
        self._answered = threading.Event()
        self._is_over = False

    def check(self) -> None:
        """After a long pause, block until the JobManager confirms that this process is needed.

        Exit the process instead if `end` is called.
        """
        now_s = self._now_s()
        if now_s - self._seen_s > self._limit_s:
            with self._lock:
                self._wait()
        else:
            self._seen_s = now_s

    def _wait(self) -> None:
        while (requested_s := self._now_s()) - self._seen_s > self._limit_s:
            self._answered.clear()
            self._request()
            if not self._is_over:
                self._answered.wait()
            if self._is_over:  # exit without cleanup, because `close()` methods might write
                os._exit(1)
            # Accept the JobManager's confirmation only if the process was not paused again while
            # waiting for it. Otherwise the confirmation is stale, and the loop asks again.
            if self._now_s() - requested_s <= self._limit_s:
                self._seen_s = requested_s

    def resume(self) -> None:
        """Unblock `check` after the JobManager confirms that this process is still needed.

        Thread-safe.
        """
        self._answered.set()

    def end(self) -> None:
        """Mark this process as terminating. Thread-safe.

        If `check` detects a long pause or is already waiting, it exits the process to prevent stale
        writes.
        """
        self._is_over = True
        self._answered.set()


_detector: PauseDetector | None = None


def watch(limit_s: float, request: Callable[[], None], *, is_writer: bool = True) -> PauseDetector:
    """Install the process-wide `PauseDetector` that `before_writing` uses, and return it.

    The caller must report the JobManager's replies to the detector with `resume` or `end`.

    Args:
        limit_s: See `PauseDetector`.
        request: See `PauseDetector`.
        is_writer: Whether the calling (main) thread writes to external systems. If true, the pause
            check also runs on SIGCONT, even in the middle of a batch.
    """
    global _detector
    _detector = PauseDetector(limit_s, request)

    def continued(number: int, frame: FrameType | None) -> None:
        before_writing()

    if is_writer:
        signal.signal(signal.SIGCONT, continued)
    return _detector


def before_writing() -> None:
    """Prevent stale writes by a process that was paused and may have been replaced.

    Call this immediately before writing to an external system. After a long pause, the call blocks
    until the JobManager confirms that the process is still needed, or exits the process.
    """
    if _detector is not None:
        _detector.check()
