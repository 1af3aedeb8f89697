"""Files that have no name in the file system and disappear with their last descriptor."""

from __future__ import annotations

import os
import tempfile
from contextlib import suppress
from typing import Final

#: The flag of memfd_create(2) that closes the descriptor in programs that this process starts.
_MFD_CLOEXEC: Final = 1
_SHARED_MEMORY: Final = "/dev/shm"


def anonymous_file(name: str) -> int:
    """Create an empty file, in memory if possible, and return its descriptor.

    Python builds for old Linux distributions, such as conda's, lack `os.memfd_create`. The C
    library's function is used in that case, or else a deleted temporary file.

    Args:
        name: A label that appears in the file's link in `/proc/PID/fd`.

    Raises:
        OSError: If the file cannot be created.
    """
    if hasattr(os, "memfd_create"):
        with suppress(OSError):  # the system call needs Linux 3.17
            return os.memfd_create(name, _MFD_CLOEXEC)
    import ctypes

    memfd_create = getattr(ctypes.CDLL(None), "memfd_create", None)
    descriptor: int = memfd_create(name.encode(), _MFD_CLOEXEC) if memfd_create else -1
    if descriptor < 0:
        directory = _SHARED_MEMORY if os.access(_SHARED_MEMORY, os.W_OK) else None
        descriptor, path = tempfile.mkstemp(prefix=name, dir=directory)
        os.unlink(path)
    return descriptor
