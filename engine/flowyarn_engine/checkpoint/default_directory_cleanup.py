"""Size limit for the checkpoints that terminated jobs retain in the default directory.

Users who have not configured a checkpoint directory may not know that they need to clean it up.
"""

from __future__ import annotations

import logging
import os
import shutil
from pathlib import Path

logger = logging.getLogger(__name__)


def limit_retained_checkpoints(directory: Path, bytes_max: int, newest: str) -> None:
    """Delete retained checkpoints, oldest job first, until the rest fit in `bytes_max`.

    Args:
        directory: The parent of the job directories. A job directory is neither counted nor deleted
            if it contains a savepoint or a `leader-*` directory, which marks a job that has not
            terminated (see checkpoint/store.py).
        newest: The directory name of the job that has just terminated. It is never deleted.
    """
    leftovers = []
    for job in os.scandir(directory):
        has_foreign_files = any(Path(job.path).glob("savepoint-*"))
        is_retained = any(Path(job.path).glob("chk-*")) and not any(Path(job.path).glob("leader-*"))
        if job.is_dir(follow_symlinks=False) and is_retained and not has_foreign_files:
            files = [file.lstat() for file in Path(job.path).rglob("*") if not file.is_dir()]
            modified_at = max((file.st_mtime for file in files), default=0.0)
            leftovers.append(
                (job.name == newest, modified_at, sum(file.st_size for file in files), job)
            )
    total = sum(size for _, _, size, _ in leftovers)
    for is_newest, _, size, job in sorted(leftovers, key=lambda entry: entry[:2]):
        if total <= bytes_max or is_newest:
            return
        total -= size
        shutil.rmtree(job.path, ignore_errors=True)
        logger.warning(
            "Deleted the checkpoints of a terminated job because retained checkpoints exceed "
            "execution.checkpointing.default-dir.max-size job=%s bytes=%d",
            job.name,
            size,
        )
