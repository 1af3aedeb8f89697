"""Tracking of the task that each thread of a slot runs, for log records and profiles."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import TaskInfo

#: Maps each thread ID to that thread's attributes of the thread-local `current`, so that other
#: threads can read them. The entry of a terminated thread remains until a new thread reuses the ID.
_by_thread: Final[dict[int, dict[str, Any]]] = {}


class _Current(threading.local):
    task: TaskInfo | None = None
    job: str = ""

    def __init__(self) -> None:
        _by_thread[threading.get_ident()] = vars(self)


#: Thread-local state. `task` is the task that runs on this thread. `job` is a tag that identifies
#: the job in log records, and is set only on a thread that runs coordinators.
current: Final = _Current()


def task_of(thread_id: int) -> TaskInfo | None:
    """Return the task that a thread is currently running, or None."""
    task: TaskInfo | None = _by_thread.get(thread_id, {}).get("task")
    return task
