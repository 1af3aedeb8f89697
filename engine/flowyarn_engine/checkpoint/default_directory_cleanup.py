"""What jobs that have ended leave of their checkpoints, where nobody has named a directory for
them.

Who does not know of that directory will not clean up there.
"""

from __future__ import annotations

import logging
import os
import shutil
from pathlib import Path

logger = logging.getLogger(__name__)


def limit_leftovers(directory: Path, bytes_max: int, newest: str) -> None:
    """Remove what was left first, until all that was left takes no more than `bytes_max`.

    Args:
        directory: has a directory for each job. Those that somebody leads (checkpoint/store.py) are
            not counted, and stay.
        newest: the job that has just ended: it stays in any case.
    """
    left = []
    for job in os.scandir(directory):
        has_foreign_files = any(Path(job.path).glob("savepoint-*"))
        is_left = any(Path(job.path).glob("chk-*")) and not any(Path(job.path).glob("leader-*"))
        if job.is_dir(follow_symlinks=False) and is_left and not has_foreign_files:
            files = [file.lstat() for file in Path(job.path).rglob("*") if not file.is_dir()]
            left_at = max((file.st_mtime for file in files), default=0.0)
            left.append((job.name == newest, left_at, sum(file.st_size for file in files), job))
    total = sum(size for _, _, size, _ in left)
    for is_newest, _, size, job in sorted(left, key=lambda one: one[:2]):
        if total <= bytes_max or is_newest:
            return
        total -= size
        shutil.rmtree(job.path, ignore_errors=True)
        logger.warning(
            "checkpoints of a job that has ended are removed, all together take too much "
            "(execution.checkpointing.default-dir.max-size) job=%s bytes=%d",
            job.name,
            size,
        )
