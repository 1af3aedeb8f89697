"""Interruption of running user code when a task is canceled.

A task's operators enter its `CancellationGuard` around calls to user functions. A signal sent to
the slot's main thread raises TaskCancelled only while the guard is entered. The exception
interrupts `time.sleep` and `while True: pass`, and is not caught by `except Exception`. Some code
cannot be interrupted, such as a C call that holds the GIL or a bare `except:` in a loop. In that
case, the TaskManager kills the process after `task.cancellation.grace`.

The signal is SIGURG. It is ignored by default, so a late signal is harmless.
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
from flowyarn_engine.operators.functions.thread_interrupt import call_with_lock, raise_cancelled

SIGNAL: Final = signal.SIGURG

#: The minimum time in seconds before TaskCancelled is raised again in user code that swallowed it.
#: The delay lets the user's `finally` blocks finish.
RAISE_AGAIN_S: Final = 0.2


class CancellationGuard:
    """Tracks whether a task is canceled and whether it is running user code.

    The guard is a reusable, reentrant context manager that wraps calls to user code.

    Attributes:
        cancelled: Whether the task is canceled. Set once, from any thread.
        inside_s: The total wall-clock time spent in user code, in seconds.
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
        """Raise TaskCancelled if user code should be interrupted. Called by the signal handler."""
        if self._is_due():
            raise TaskCancelled

    def _is_due(self) -> bool:
        """Return whether to raise TaskCancelled in user code now."""
        if not self.cancelled or self._depth <= 0:
            return False
        now = time.monotonic()
        if now - self._raised_at <= RAISE_AGAIN_S:
            return False
        self._raised_at = now
        return True

    def disarm(self) -> None:
        """Stop raising TaskCancelled, because the task is about to close its operators."""
        self._depth = -1_000_000


class ThreadGuard(CancellationGuard):
    """The cancellation guard for a task that runs outside the main thread.

    Signal handlers run only on the main thread. Another thread therefore injects TaskCancelled into
    the task's thread as an asynchronous exception.

    The exception cannot hit engine code outside the guard. Entering and exiting the guard take a
    lock, and Python raises any pending asynchronous exception during these calls.
    """

    __slots__ = ("_lock",)

    def __init__(self) -> None:
        super().__init__()
        self._lock = threading.RLock()

    def __enter__(self) -> None:
        before_writing()  # may block, so call it before taking the lock
        call_with_lock(self._lock, self._enter)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        call_with_lock(self._lock, super().__exit__, kind, error, traceback)

    def interrupt(self, thread_id: int) -> None:
        """Raise TaskCancelled on the given thread if it is running user code of a canceled task."""
        with self._lock:
            if self._is_due():
                raise_cancelled(thread_id)


class MainThreadSignal:
    """The cancellation signal handler. Must be installed and restored on the main thread.

    Args:
        check: Called by the handler. May raise an exception.
    """

    def __init__(self, check: Callable[[], None]) -> None:
        self._check = check
        self._previous: Any = None
        self._thread: int | None = None

    def install(self) -> None:
        """Install the handler, so that `send` signals the current thread."""
        self._thread = threading.get_ident()
        self._previous = signal.signal(SIGNAL, self._handle)

    def restore(self) -> None:
        """Restore the previous signal handler."""
        self._thread = None
        signal.signal(SIGNAL, self._previous or signal.SIG_DFL)

    def send(self) -> None:
        """Interrupt the main thread if it is running user code of a canceled task. Thread-safe."""
        thread = self._thread
        if thread is not None:
            try:
                signal.pthread_kill(thread, SIGNAL)
            except ProcessLookupError:
                pass  # the thread has just ended

    def _handle(self, number: int, frame: FrameType | None) -> None:
        self._check()
