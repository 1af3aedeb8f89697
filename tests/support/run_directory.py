"""Files that belong to one run of `scripts/test`: scratch directories and the log of retries."""

from __future__ import annotations

import os
import secrets
import shutil
import tempfile
from pathlib import Path

#: Names the run's directory. It is not set when pytest is started directly.
VARIABLE = "FLOWYARN_TEST_DIRECTORY"
DISK, MEMORY = Path("/tmp"), Path("/dev/shm")


def create() -> Path:
    """Create the directory of a new run, and export its path to child processes."""
    directory = DISK / f"fy-{secrets.token_hex(3)}"
    directory.mkdir(mode=0o700)
    os.environ[VARIABLE] = str(directory)
    return directory


def current() -> Path | None:
    """Return the directory of this run, or `None` outside `scripts/test`."""
    return Path(os.environ[VARIABLE]) if VARIABLE in os.environ else None


def remove(directory: Path) -> None:
    """Remove a run's directory and all of its scratch directories."""
    for parent in (DISK, MEMORY):
        for scratch in parent.glob(f"{directory.name}-*"):
            shutil.rmtree(scratch, ignore_errors=True)
    shutil.rmtree(directory, ignore_errors=True)


def scratch_directory(parent: Path = DISK) -> Path:
    """Create a directory that `scripts/test` removes even if the run is killed.

    Unlike `tmp_path`, the path is short enough for Unix sockets, and other users can enter its
    parents.
    """
    run = current()
    return Path(tempfile.mkdtemp(prefix=f"{run.name if run else 'fy'}-", dir=parent))
