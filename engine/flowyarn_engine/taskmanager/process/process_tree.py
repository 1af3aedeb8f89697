"""Descendants of a process, read from /proc."""

from __future__ import annotations

import os


def descendants(pid: int) -> list[int]:
    """Return the IDs of all direct and indirect child processes."""
    pids = _children(pid)
    for child in pids:
        pids += _children(child)  # the loop reaches the appended children, too
    return pids


def _children(pid: int) -> list[int]:
    """Return the children of all threads, because /proc lists child processes per thread."""
    pids: list[int] = []
    try:
        for thread in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{thread}/children") as file:
                pids += map(int, file.read().split())
    except OSError:
        pass  # the process has ended
    return pids
