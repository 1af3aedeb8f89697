"""Directories of databases. Each goes with its process, however that ends: what a killed one has
left, the next one removes that makes a directory in the same place.

Whoever uses a directory holds a lock in it, which the system takes back from a process that is
gone.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
import weakref
from contextlib import suppress
from pathlib import Path
from typing import Final

_PREFIX: Final = "flowyarn-rocksdb-"
_LOCK: Final = "in-use"

#: Directories that this process has searched for databases of dead processes.
_swept: Final[set[str]] = set()


class DatabaseDirectory:
    """A new directory, which is removed with this object, or by `remove`.

    Args:
        base: where it is made; None: among the temporary files.

    Attributes:
        path: the directory.

    Raises:
        OSError: it cannot be made.
    """

    def __init__(self, base: str | None = None) -> None:
        base = base or tempfile.gettempdir()
        if base not in _swept:
            _swept.add(base)
            remove_left(base)
        self.path, lock = _made(base)
        self.remove = weakref.finalize(self, _remove, self.path, lock)


def _made(base: str) -> tuple[Path, int]:
    """A new directory with its lock."""
    while True:
        path = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=base))
        try:
            lock = _locked(path, os.O_CREAT)
        except BlockingIOError:
            continue  # another process's `remove_left` deleted the directory in between
        if (path / _LOCK).exists():
            return path, lock
        os.close(lock)


def remove_left(base: str) -> None:
    """Remove the directories there whose processes are gone."""
    for path in Path(base).glob(f"{_PREFIX}*"):
        # The directory belongs to another user, or has no lock yet because it is just being made.
        with suppress(OSError):
            _remove(path, _locked(path))


def _locked(path: Path, flags: int = 0) -> int:
    """Take the lock of a directory.

    Raises:
        OSError: somebody has it, or there is none.
    """
    lock = os.open(path / _LOCK, os.O_RDWR | os.O_CLOEXEC | flags, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        os.close(lock)
        raise
    return lock


def _remove(path: Path, lock: int) -> None:
    shutil.rmtree(path, ignore_errors=True)
    os.close(lock)
