"""Who runs the daemons of a cluster that root starts.

Containers run as their NodeManager does, and without Kerberos every user of this machine may have
one. So root's daemons are an ordinary user, to whom nothing belongs but their own data. In
directories where root reads or writes by name they have no part: they could put links there.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

#: The last of the ids that Linux gives to people's accounts: none comes so far.
ID = 59_999
_PR_SET_NO_NEW_PRIVS = 38


def is_needed() -> bool:
    """Whether the daemons are somebody else than who starts them."""
    return os.getuid() == 0


def become() -> None:
    """Be that user, in this process and its children, for good."""
    os.setgroups([])
    os.setresgid(ID, ID, ID)
    os.setresuid(ID, ID, ID)
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def give(directory: Path) -> None:
    """Make a directory of the daemons', if it is not there; an older one becomes theirs."""
    directory.mkdir(parents=True, exist_ok=True)
    if is_needed() and directory.lstat().st_uid != ID:
        for path, _, files in os.walk(directory):
            for name in (path, *(f"{path}/{file}" for file in files)):
                os.chown(name, ID, ID, follow_symlinks=False)


def show(secret: Path) -> None:
    """Let the daemons read a file, and nobody else, in a directory that is closed to others."""
    secret.chmod(0o600)
    if is_needed():
        secret.parent.chmod(0o711)
        os.chown(secret, ID, ID)


def named(name: str) -> dict[Path, str]:
    """Files of the system as daemons see them, where their user and group have this name, too."""
    user, group = (ID, ID) if is_needed() else (os.getuid(), os.getgid())
    lines = {
        Path("/etc/passwd"): f"{name}:x:{user}:{group}::/nonexistent:/bin/sh",
        Path("/etc/group"): f"{name}:x:{group}:",
    }
    return {file: f"{line}\n{file.read_text()}" for file, line in lines.items()}
