"""Reuse of a zygote across embedded jobs, since starting one takes longer than most test jobs.

The zygote does not import the program's modules, so each slot imports their current versions. A
cached zygote is replaced if the process attributes that it inherited at startup have changed.
"""

from __future__ import annotations

import atexit
import os
import sys
from pathlib import Path
from typing import Final

from flowyarn_engine.taskmanager.process.zygote_client import ZygoteClient, child_environment

#: Prefixes of the environment variables that Python and the C library read only at process startup.
#: A zygote started with different values cannot be reused. All other variables are sent to each
#: slot.
_READ_ONCE: Final = ("PYTHON", "LD_", "LC_", "LANG", "MALLOC_", "GLIBC_")
#: The /proc/self/status fields that a zygote inherits: owner, permissions and CPU affinity.
_STATUS: Final = ("Umask:", "Uid:", "Gid:", "Groups:", "Cap", "NoNewPrivs:", "Cpus_allowed:")

#: The cached zygotes, each with its inherited process attributes. There is more than one only if
#: several jobs finished at the same time.
_cached: list[tuple[ZygoteClient, tuple[object, ...]]] = []


def take() -> ZygoteClient:
    """Return the cached zygote or a new one, attached to the running event loop.

    Raises:
        ClusterError: If the interpreter cannot be started.
    """
    inherited = _inherited()
    try:
        zygote, cached_inherited = _cached.pop()
    except IndexError:
        pass
    else:
        if cached_inherited == inherited and zygote.resume():
            return zygote
        zygote.end()
    zygote = ZygoteClient(sys.executable)
    zygote.start()
    zygote.inherited = inherited
    return zygote


def keep(zygote: ZygoteClient) -> bool:
    """Cache a zygote for the next job.

    Returns:
        False if another zygote is already cached, or if this zygote is busy or has exited.
    """
    if _cached or not zygote.rest():
        return False
    _cached.append((zygote, zygote.inherited))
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
    while _cached:
        _cached.pop()[0].end()


atexit.register(_end)
os.register_at_fork(after_in_child=_cached.clear)
