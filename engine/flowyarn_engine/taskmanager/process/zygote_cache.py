"""The zygote that a program keeps from one embedded job to the next: starting one takes longer than
most jobs of a test.

It has none of the program's modules, so each slot imports them as they are at its time. What a
process inherits when it is started must still be the same; else another zygote takes its place.
"""

from __future__ import annotations

import atexit
import os
import sys
from pathlib import Path
from typing import Final

from flowyarn_engine.taskmanager.process.zygote_client import ZygoteClient, child_environment

#: Prefixes of the environment variables that Python and the C library read only when a process
#: starts. A zygote with other values cannot be kept; all other variables are sent to each slot.
_READ_ONCE: Final = ("PYTHON", "LD_", "LC_", "LANG", "MALLOC_", "GLIBC_")
#: Lines of /proc/self/status that a zygote inherits: the owner, the permissions, and the processors
#: it may run on.
_STATUS: Final = ("Umask:", "Uid:", "Gid:", "Groups:", "Cap", "NoNewPrivs:", "Cpus_allowed:")

#: The kept zygotes, each with what it has inherited. There is one as a rule, and more only if jobs
#: have ended at the same moment.
_kept: list[tuple[ZygoteClient, tuple[object, ...]]] = []


def take() -> ZygoteClient:
    """The zygote that was kept, or a new one; belongs to the running loop.

    Raises:
        ClusterError: the interpreter cannot be started.
    """
    inherited = _inherited()
    try:
        zygote, then = _kept.pop()
    except IndexError:
        pass
    else:
        if then == inherited and zygote.resume():
            return zygote
        zygote.end()
    zygote = ZygoteClient(sys.executable)
    zygote.start()
    zygote.inherited = inherited
    return zygote


def keep(zygote: ZygoteClient) -> bool:
    """Keep it for the next job; False where it is not needed, or has something left to do."""
    if _kept or not zygote.rest():
        return False
    _kept.append((zygote, zygote.inherited))
    return True


def _inherited() -> tuple[object, ...]:
    status = Path("/proc/self/status").read_text().splitlines()
    return (
        {name: value for name, value in child_environment().items() if name.startswith(_READ_ONCE)},
        [line for line in status if line.startswith(_STATUS)],
        Path("/proc/self/limits").read_text(),
        os.getpriority(os.PRIO_PROCESS, 0),
    )


def _end() -> None:
    while _kept:
        _kept.pop()[0].end()


atexit.register(_end)
os.register_at_fork(after_in_child=_kept.clear)
