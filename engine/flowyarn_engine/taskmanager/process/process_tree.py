"""What a process has started, from /proc."""

from __future__ import annotations

import os


def descendants(pid: int) -> list[int]:
    """The processes that a process has started, and those that they have."""
    pids = _children(pid)
    for child in pids:
        pids += _children(child)  # the loop reaches the appended children, too
    return pids


def _children(pid: int) -> list[int]:
    """Those of all its threads: a child is listed with the thread that started it."""
    pids: list[int] = []
    try:
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children") as file:
                pids += map(int, file.read().split())
    except OSError:
        pass  # the process has ended
    return pids
