"""Cancellation of user code on a non-main thread, where Python signal handlers do not run."""

from __future__ import annotations

import ctypes

from flowyarn.errors import TaskCancelled


def raise_cancelled(thread_id: int) -> None:
    """Raise `TaskCancelled` in a thread at its next Python call or loop iteration.

    A thread that is blocked in C code receives the exception when that code returns.
    """
    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread_id), ctypes.py_object(TaskCancelled)
    )
