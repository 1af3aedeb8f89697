"""Cancellation of user code on a non-main thread, where Python signal handlers do not run."""

from __future__ import annotations

import ctypes
import sys
import threading

from flowyarn.errors import TaskCancelled


class _ResetPendingFlag(BaseException):
    """Raised in the calling thread only to reset the interpreter's pending-exception flag."""


def raise_cancelled(thread_id: int) -> None:
    """Raise `TaskCancelled` in a thread at its next Python call or loop iteration.

    A thread that is blocked in C code receives the exception when that code returns.
    """
    raise_in = ctypes.pythonapi.PyThreadState_SetAsyncExc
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
