"""A process that stood still for long may have been replaced: it asks before it writes anything.

A machine sleeps, or somebody stops its processes. The job goes on elsewhere; then the machine wakes
up, and its tasks would go on in the midst of what they did: an upsert would put an old row over a
newer one, for good. Nobody outside can tell one from the other, so the process has to.

Whoever writes where others look calls `before_writing`. The engine does so around all user code,
once a batch; connectors that write on threads of their own, or remove what others may have written
since, call it too.
"""

from __future__ import annotations

import os
import signal
import threading
import time
from collections.abc import Callable
from types import FrameType


class PauseDetector:
    """Notices that this process stood still.

    Args:
        limit_s: after a gap longer than this, others may have taken the process for dead.
        ask: asks whether they have: `go_on` is called if not, `end` otherwise.
        now_s: a clock that goes on while the machine sleeps.
    """

    def __init__(
        self,
        limit_s: float,
        ask: Callable[[], None],
        now_s: Callable[[], float] = lambda: time.clock_gettime(time.CLOCK_BOOTTIME),
    ) -> None:
        self._limit_s = limit_s
        self._ask = ask
        self._now_s = now_s
        self._seen_s = now_s()
        #: Reentrant, since a signal handler may need the lock on the thread that holds it.
        self._lock = threading.RLock()
        self._answered = threading.Event()
        self._is_over = False

    def check(self) -> None:
        """Return at once; after a gap, when this process is known to be needed still."""
        now_s = self._now_s()
        if now_s - self._seen_s > self._limit_s:
            with self._lock:
                self._wait()
        else:
            self._seen_s = now_s

    def _wait(self) -> None:
        while (asked_s := self._now_s()) - self._seen_s > self._limit_s:
            self._answered.clear()
            self._ask()
            if not self._is_over:
                self._answered.wait()
            if self._is_over:  # at once, without closing functions, which may write
                os._exit(1)
            # If the process stood still again while it waited, the answer is too old.
            if self._now_s() - asked_s <= self._limit_s:
                self._seen_s = asked_s

    def go_on(self) -> None:
        """The answer; from any thread."""
        self._answered.set()

    def end(self) -> None:
        """This process is to end: if it stood still, before it writes anything. From any thread."""
        self._is_over = True
        self._answered.set()


_standstill: PauseDetector | None = None


def watch(limit_s: float, ask: Callable[[], None], *, is_writer: bool = True) -> PauseDetector:
    """Have `before_writing` ask from now on; gives who is to hear the answer.

    Args:
        limit_s, ask: see `PauseDetector`.
        is_writer: this thread, the main one, writes. So it is also checked in the midst of a batch,
            when the process goes on after a stop.
    """
    global _standstill
    _standstill = PauseDetector(limit_s, ask)

    def continued(number: int, frame: FrameType | None) -> None:
        before_writing()

    if is_writer:
        signal.signal(signal.SIGCONT, continued)
    return _standstill


def before_writing() -> None:
    """To be called right before something is written where others look; see the module's text."""
    if _standstill is not None:
        _standstill.check()
