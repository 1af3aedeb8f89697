"""Helpers that inspect a test's child processes and wait for conditions."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import psutil
from deadline import DEADLINE_S, poll

from flowyarn_engine.taskmanager.process import zygote_client


def await_condition(
    condition: Callable[[], Any], timeout_s: float = DEADLINE_S, pause_s: float = 0.003
) -> None:
    """Poll `condition` until it is true, and fail after `timeout_s`.

    Args:
        pause_s: The shortest pause between two checks.
    """
    assert poll(condition, timeout_s, pause_s), "timed out waiting for the condition"


def has_exited(process: psutil.Process) -> bool:
    """Return whether a process has exited, even if its parent has not reaped it yet."""
    try:
        dead = (psutil.STATUS_ZOMBIE, psutil.STATUS_DEAD)
        return not process.is_running() or process.status() in dead
    except psutil.NoSuchProcess:
        return True


def matching(
    processes: Iterable[psutil.Process], predicate: Callable[[psutil.Process], bool]
) -> list[psutil.Process]:
    """Return the processes that satisfy `predicate`, without those that exit in the meantime."""
    matches = []
    for process in processes:
        with suppress(psutil.NoSuchProcess):
            if predicate(process):
                matches.append(process)
    return matches


def named(processes: Iterable[psutil.Process], name: str) -> list[psutil.Process]:
    """Return the processes that run the program `name`."""
    return matching(processes, lambda process: process.name() == name)


def forked_by(manager: subprocess.Popen[bytes]) -> list[psutil.Process]:
    """Return the slot processes of a TaskManager or the coordinator processes of a JobManager."""
    try:
        family = psutil.Process(manager.pid).children(recursive=True)
    except psutil.NoSuchProcess:
        return []
    return matching(family, lambda process: process.ppid() != manager.pid)


def children() -> list[psutil.Process]:
    """Return all descendants of this process and of its zygotes.

    Processes that live until pytest exits are excluded: idle zygotes between jobs, and the helper
    processes of multiprocessing.
    """
    below = psutil.Process().children(recursive=True)
    for pid in zygotes():
        below += psutil.Process(pid).children(recursive=True)
    return [
        process
        for process in {process.pid: process for process in below}.values()
        if not _stays(process)
    ]


def zygotes() -> list[int]:
    """Return the PIDs of the live zygotes of embedded jobs."""
    return [client.pid for client in zygote_client.clients if client.alive]


def _stays(process: psutil.Process) -> bool:
    try:
        return any("from multiprocessing." in part for part in process.cmdline())
    except psutil.Error:  # the process has just exited or is a zombie
        return False
