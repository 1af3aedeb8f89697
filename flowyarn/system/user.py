"""Who this process belongs to, and which places are safe from others."""

from __future__ import annotations

import getpass
import os
import stat
from pathlib import Path


def user_name() -> str:
    """The user's name; the number where this machine knows no name for it, as in containers."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):  # from Python 3.13 on `getuser` raises an OSError
        return str(os.getuid())


def is_safe_place(directory: Path) -> bool:
    """Whether nobody but this user and root can exchange what this user has in a directory.

    Whoever owns a directory above, or may write there, could: between the look at a file's owner
    and its use. (In /tmp nobody can move what is another's. The user's own group is trusted: where
    homes are open to it, its members can do anything already.)

    Raises:
        OSError: there is no such directory.
    """
    directory = directory.resolve()
    for one in (directory, *directory.parents):
        status = one.stat()
        others = stat.S_IWOTH if status.st_gid == os.getgid() else stat.S_IWOTH | stat.S_IWGRP
        if status.st_uid not in (0, os.getuid()):
            return False
        if status.st_mode & others and not status.st_mode & stat.S_ISVTX:
            return False
    return True


def is_open_to_all(directory: Path) -> bool:
    """Whether every user of this machine can exchange what lies in a directory.

    Raises:
        OSError: there is no such directory.
    """
    directory = directory.resolve()
    modes = [one.stat().st_mode for one in (directory, *directory.parents)]
    return any(mode & stat.S_IWOTH and not mode & stat.S_ISVTX for mode in modes)
