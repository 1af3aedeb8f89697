"""Cancellation of user code on a non-main thread, where Python signal handlers do not run."""

from __future__ import annotations

import ctypes
import sys
import threading
import time
from collections.abc import Callable
from typing import Final, TypeVar

from flowyarn.errors import TaskCancelled

T = TypeVar("T")

#: The longest wait for a new thread to begin running, in seconds.
_START_S_MAX: Final = 5.0


class _ResetPendingFlag(BaseException):
    """Raised in the calling thread only to reset the interpreter's pending-exception flag."""


def call_with_lock(lock: threading.RLock, function: Callable[..., T], *arguments: object) -> T:
    """Call a function under a lock that is released wherever a cancellation interrupts the call.

    `with lock` is not sufficient on Python 3.14. That version can raise `TaskCancelled` directly
    after `__enter__`, before the statement's exception handler is active.

    Args:
        lock: An `RLock`, because only its owner can release it. The caller must not hold it.
    """
    try:
        lock.acquire()
        return function(*arguments)
    finally:
        try:
            lock.release()
        except RuntimeError:
            pass  # the exception preceded the acquisition


def raise_cancelled(thread_id: int) -> None:
    """Raise `TaskCancelled` in a thread at its next Python call or loop iteration.

    A thread that is blocked in C code receives the exception when that code returns. On Python
    3.11, a thread that stalls in `Thread.start` is not interrupted.
    """
    raise_in = ctypes.pythonapi.PyThreadState_SetAsyncExc
    if sys.version_info < (3, 12):
        # In Python 3.11, a new thread has its parent's ID until it runs. It would die of the
        # exception, and the parent would wait forever in `Thread.start`.
        deadline_s = time.monotonic() + _START_S_MAX
        while _is_starting_a_thread(thread_id):
            if time.monotonic() >= deadline_s:
                return
            time.sleep(0.001)
    raise_in(ctypes.c_ulong(thread_id), ctypes.py_object(TaskCancelled))
    if sys.version_info < (3, 12):
        # Python 3.11 has one pending-exception flag for all threads. While the flag is set, a
        # thread under a debugger or coverage tracer spins at its next Python call. Delivering any
        # asynchronous exception resets the flag, and the target sets it again when it wakes up.
        try:
            raise_in(ctypes.c_ulong(threading.get_ident()), ctypes.py_object(_ResetPendingFlag))
            while True:
                pass
        except _ResetPendingFlag:
            pass


def _is_starting_a_thread(thread_id: int) -> bool:
    """Return whether a thread is in `Thread.start`, and the new thread does not run yet."""
    frame = sys._current_frames().get(thread_id)
    while frame is not None and frame.f_code is not threading.Thread.start.__code__:
        frame = frame.f_back
    return frame is not None and frame.f_locals["self"].ident is None
