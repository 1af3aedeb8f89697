"""Per-user cache directory for data that is expensive to compute but reproducible."""

from __future__ import annotations

import os
import stat
import tempfile
from pathlib import Path

from flowyarn.errors import ClusterError
from flowyarn.system.user import is_secure_directory


def cache_directory(name: str) -> Path:
    """Return a private directory under `$XDG_CACHE_HOME` or `~/.cache`, creating it if needed.

    Only the current user can write to the directory. If the home directory is missing or belongs to
    another user (`sudo` may leave HOME unchanged), the system's temporary directory is used
    instead.

    Raises:
        ClusterError: If the fallback directory is owned or writable by another user.
    """
    base = _in_home()
    if base is None:
        base = Path(tempfile.gettempdir(), f"flowyarn-cache-{os.getuid()}")
        if not _make_private(base):
            raise ClusterError(
                f"the directory {base} belongs to another user or is writable by other users",
                hint="remove it, or set XDG_CACHE_HOME to a directory of your own",
            )
    directory = base / name
    directory.mkdir(mode=0o700, exist_ok=True)
    return directory


def _in_home() -> Path | None:
    try:
        base = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "flowyarn")
        base.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return base if is_secure_directory(base.parent) and _make_private(base) else None
    except (OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        return None


def _make_private(directory: Path) -> bool:
    """Create a directory if needed. Return False if other users could have written to it."""
    directory.mkdir(mode=0o700, exist_ok=True)
    status = directory.lstat()  # `stat` would follow a symlink planted by another user
    return (
        stat.S_ISDIR(status.st_mode)
        and status.st_uid == os.getuid()
        and not status.st_mode & 0o022
        and os.access(directory, os.W_OK)
    )
