"""The unprivileged account that runs the daemons when root starts the cluster.

Containers run as the same user as their NodeManager, and without Kerberos any local user can launch
a container. The daemons therefore run as an ordinary user that owns only their data. That user must
not have write access to directories where root reads or writes by path, because it could plant
symlinks there.
"""

from __future__ import annotations

import ctypes
import os
from pathlib import Path

#: The highest ID in Linux's range for regular accounts, so it is unlikely to be in use.
ID = 59_999
_PR_SET_NO_NEW_PRIVS = 38


def is_needed() -> bool:
    """Return whether the daemons need a separate account, which is the case for root."""
    return os.getuid() == 0


def become() -> None:
    """Switch this process and its children permanently to the daemon account."""
    os.setgroups([])
    os.setresgid(ID, ID, ID)
    os.setresuid(ID, ID, ID)
    ctypes.CDLL(None).prctl(_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)


def ensure_daemon_directory(directory: Path) -> None:
    """Create a directory if it is missing, and make the daemon account own its contents."""
    directory.mkdir(parents=True, exist_ok=True)
    if is_needed() and directory.lstat().st_uid != ID:
        for path, _, files in os.walk(directory):
            for name in (path, *(f"{path}/{file}" for file in files)):
                os.chown(name, ID, ID, follow_symlinks=False)


def grant_read_access(secret: Path) -> None:
    """Make a file readable only by the daemons, in a directory that others cannot list."""
    secret.chmod(0o600)
    if is_needed():
        secret.parent.chmod(0o711)
        os.chown(secret, ID, ID)


def account_files(name: str) -> dict[Path, str]:
    """Return passwd and group file contents that add `name` for the daemons' user and group."""
    user, group = (ID, ID) if is_needed() else (os.getuid(), os.getgid())
    lines = {
        Path("/etc/passwd"): f"{name}:x:{user}:{group}::/nonexistent:/bin/sh",
        Path("/etc/group"): f"{name}:x:{group}:",
    }
    return {file: f"{line}\n{file.read_text()}" for file, line in lines.items()}
