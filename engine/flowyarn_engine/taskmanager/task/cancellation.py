"""Ending user code that does not end by itself.

A task's operators enter its `CancellationGuard` around calls of user functions. While it is
entered, and only then, a signal sent to the slot's main thread raises TaskCancelled there: out of
`time.sleep`, out of `while True: pass`, through `except Exception`. What it cannot end (a C call
that keeps the GIL, a bare `except:` in a loop) is ended by the TaskManager, which kills the process
after `task.cancellation.grace`.

The signal is SIGURG: its default action is to be ignored, so one that comes late does no harm.
"""

from __future__ import annotations

import signal
import threading
import time
from collections.abc import Callable
from types import FrameType, TracebackType
from typing import Any, Final

from flowyarn.errors import TaskCancelled
from flowyarn.system.pause_detector import before_writing
from flowyarn_engine.operators.functions.thread_interrupt import raise_cancelled

SIGNAL: Final = signal.SIGURG

#: A TaskCancelled that user code swallowed is raised again after this long (s), which lets a
#: `finally` of the user's finish undisturbed.
RAISE_AGAIN_S: Final = 0.2


class CancellationGuard:
    """Says for one task whether it is cancelled, and whether user code runs.

    It is itself the context manager that is entered around user code; it may be entered again and
    again, and nested.

    Attributes:
        cancelled: set once, from any thread.
        inside_s: the wall-clock time that user code has run so far.
    """

    __slots__ = ("_depth", "_entered_s", "_raised_at", "cancelled", "inside_s")

    def __init__(self) -> None:
        self.cancelled = False
        self.inside_s = self._entered_s = 0.0
        self._depth = 0
        self._raised_at = 0.0

    def __enter__(self) -> None:
        before_writing()
        self._enter()

    def _enter(self) -> None:
        if not self._depth:
            self._entered_s = time.perf_counter()
        self._depth += 1
        if self.cancelled and self._depth > 0:
            self._depth -= 1
            raise TaskCancelled

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._depth -= 1
        if not self._depth:
            self.inside_s += time.perf_counter() - self._entered_s

    def check(self) -> None:
        """Raise TaskCancelled in the handler of the signal, where that is right."""
        if self._is_due():
            raise TaskCancelled

    def _is_due(self) -> bool:
        """Whether user code is to get TaskCancelled now."""
        if not self.cancelled or self._depth <= 0:
            return False
        now = time.monotonic()
        if now - self._raised_at <= RAISE_AGAIN_S:
            return False
        self._raised_at = now
        return True

    def disarm(self) -> None:
        """Let no more TaskCancelled through: the task is about to close its operators."""
        self._depth = -1_000_000


class ThreadGuard(CancellationGuard):
    """The guard of a task on another thread than the main one, which no signal reaches.

    TaskCancelled is raised there from outside. Entering and leaving take a lock, so that it is
    raised before user code is left: the calls that they make are where Python looks for it.
    """

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.Lock()

    def __enter__(self) -> None:
        before_writing()  # this may wait, so it runs before the lock is taken
        with self._lock:
            self._enter()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        with self._lock:
            super().__exit__(kind, error, traceback)

    def interrupt(self, thread_id: int) -> None:
        """Raise TaskCancelled in user code of a cancelled task, which runs on that thread."""
        with self._lock:
            if self._is_due():
                raise_cancelled(thread_id)


class MainThreadSignal:
    """The signal's handler on this thread, which must be the main one; restores what was there.

    Args:
        check: called by the handler; may raise.
    """

    def __init__(self, check: Callable[[], None]) -> None:
        self._check = check
        self._previous: Any = None
        self._thread: int | None = None

    def install(self) -> None:
        """From now on `send` reaches this thread."""
        self._thread = threading.get_ident()
        self._previous = signal.signal(SIGNAL, self._handle)

    def restore(self) -> None:
        """Put back the handler that was there before."""
        self._thread = None
        signal.signal(SIGNAL, self._previous or signal.SIG_DFL)

    def send(self) -> None:
        """Interrupt the main thread, if it is in user code of a cancelled task. Any thread."""
        thread = self._thread
        if thread is not None:
            try:
                signal.pthread_kill(thread, SIGNAL)
            except ProcessLookupError:
                pass  # the thread has just ended

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self._check()
