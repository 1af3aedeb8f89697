"""Where this user's processes keep what is expensive to make, and can be made again."""

from __future__ import annotations

import os
import stat
import tempfile
from pathlib import Path

from flowyarn.errors import ClusterError
from flowyarn.system.user import is_safe_place


def cache_directory(name: str) -> Path:
    """A directory below `$XDG_CACHE_HOME` or `~/.cache`; it exists, and only this user can write
    it.

    Where there is no home, or it is another user's (`sudo` may leave HOME as it is), the directory
    lies among the temporary files.

    Raises:
        ClusterError: there somebody else has taken its place.
    """
    base = _in_home()
    if base is None:
        base = Path(tempfile.gettempdir(), f"flowyarn-cache-{os.getuid()}")
        if not _make_private(base):
            raise ClusterError(
                f"the directory {base} belongs to another user, or others can write it",
                hint="remove it, or set XDG_CACHE_HOME to a directory of your own",
            )
    directory = base / name
    directory.mkdir(mode=0o700, exist_ok=True)
    return directory


def _in_home() -> Path | None:
    try:
        base = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache", "flowyarn")
        base.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        return base if is_safe_place(base.parent) and _make_private(base) else None
    except (OSError, RuntimeError):  # Path.home raises RuntimeError for a user without a home
        return None


def _make_private(directory: Path) -> bool:
    """Make a directory unless it exists; False if anybody else could have put files there."""
    directory.mkdir(mode=0o700, exist_ok=True)
    status = directory.lstat()  # not `stat`, which would follow a link of somebody else's
    return (
        stat.S_ISDIR(status.st_mode)
        and status.st_uid == os.getuid()
        and not status.st_mode & 0o022
        and os.access(directory, os.W_OK)
    )
