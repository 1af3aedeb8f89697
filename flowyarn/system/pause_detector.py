"""Detection of long process pauses, to prevent writes by a process that has been replaced.

If a machine is suspended or its processes are stopped, the job continues elsewhere. When the old
tasks wake up, they resume in the middle of their work. An upsert could then permanently overwrite a
newer row with an older one. External systems cannot distinguish old tasks from new ones, so the
process itself must confirm that it is still needed.

Code that writes to an external system must call `before_writing`. The engine calls it around all
user code, once per batch. Connectors also call it if they write on their own threads, or delete
data that other processes may have written in the meantime.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType


class PauseDetector:
    """Detects that this process was paused.

    Args:
        limit_s: The pause duration in seconds after which the process may have been declared dead.
        request: Requests confirmation that the process is still needed. The response must call
            `resume` if it is, and `end` otherwise.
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
        """After a long pause, block until this process is confirmed to be still needed."""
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
            if self._is_over:  # skip closing functions, which might write
                os._exit(1)
            # If the process was paused again while waiting, the response is stale.
            if self._now_s() - requested_s <= self._limit_s:
                self._seen_s = requested_s

    def resume(self) -> None:
        """Confirm that the process is still needed. Thread-safe."""
        self._answered.set()

    def end(self) -> None:
        """Mark the process as terminating, so that after a pause it exits before writing.

        Thread-safe.
        """
        self._is_over = True
        self._answered.set()


_detector: PauseDetector | None = None


def watch(limit_s: float, request: Callable[[], None], *, is_writer: bool = True) -> PauseDetector:
    """Enable the checks in `before_writing`, and return the detector to notify of responses.

    Args:
        limit_s: See `PauseDetector`.
        request: See `PauseDetector`.
        is_writer: Whether the calling thread, which is the main thread, writes. If true, the check
            also runs on SIGCONT, even in the middle of a batch.
    """
    global _detector
    _detector = PauseDetector(limit_s, request)

    def continued(number: int, frame: FrameType | None) -> None:
        before_writing()

    if is_writer:
        signal.signal(signal.SIGCONT, continued)
    return _detector


def before_writing() -> None:
    """Check for a pause. Call this immediately before writing to an external system."""
    if _detector is not None:
        _detector.check()
