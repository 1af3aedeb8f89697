"""Tracking of the task that each thread of a slot runs, for log records and profiles."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

if TYPE_CHECKING:
    from flowyarn_engine.operators.operator import TaskInfo


class _Attributes:
    """A weakly referenceable view of one thread's attributes of `current`."""

    def __init__(self, local: threading.local) -> None:
        self.values = vars(local)


#: Lets other threads read a thread's attributes of `current`, by thread ID. An entry disappears
#: with its thread, because the operating system reuses thread IDs.
_by_thread: Final[WeakValueDictionary[int, _Attributes]] = WeakValueDictionary()
#: Holds the only strong reference to each thread's entry in `_by_thread`.
_owner: Final = threading.local()


class _Current(threading.local):
    task: TaskInfo | None = None
    job: str = ""

    def __init__(self) -> None:
        _by_thread[threading.get_ident()] = _owner.attributes = _Attributes(self)
        self.leave_wakeup_queue: Callable[[], None] = lambda: None


#: Thread-local state. `task` is the task that runs on this thread. `job` is a tag that identifies
#: the job in log records, and is set only on a thread that runs coordinators.
#: `leave_wakeup_queue` releases the thread's permit, if it has one (see `wakeup_queue.py`).
current: Final = _Current()


def task_of(thread_id: int) -> TaskInfo | None:
    """Return the task that a thread is currently running, or None."""
    attributes = _by_thread.get(thread_id)
    task: TaskInfo | None = attributes.values.get("task") if attributes else None
    return task
