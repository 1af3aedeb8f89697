"""Hints for a slot or coordinator process that has exited without reporting an error."""

from __future__ import annotations

from typing import Final

#: The description of an exit that the kernel's out-of-memory killer caused.
OUT_OF_MEMORY: Final = "killed by the kernel: out of memory"


def exit_hint(description: str, memory_option: str = "taskmanager.memory.process.size") -> str:
    """Return the hint for the description of an exit, or "" if there is none."""
    if OUT_OF_MEMORY in description:
        return (
            f"the host or the container ran out of memory; raise {memory_option} or the limit of "
            "the cgroup; if slots use the memory, run fewer of them on that host or use the "
            "RocksDB state backend"
        )
    if "SIGKILL" in description or "SIGTERM" in description:
        return "a user or another program on that host killed the process"
    if "SIGBUS" in description:
        return (
            "a memory-mapped file was not accessible; check that host for a full disk or /dev/shm"
        )
    if "killed by" in description:
        return "native code has crashed; the process's error output may show where"
    return ""
