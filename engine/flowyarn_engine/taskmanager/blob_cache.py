"""A TaskManager's copies of the blobs of its jobs: one directory a job, one file a blob."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

Fetch = Callable[[str], Awaitable[bytes]]


class BlobCache:
    """Fetches each blob once and forgets a job's when its last slot is gone.

    Args:
        root: a directory of this cache's own; made when first needed.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._fetching: dict[str, asyncio.Future[None]] = {}
        self._users: dict[str, int] = {}

    def directory(self, job_id: str) -> Path:
        """Where a job's blobs are."""
        return self._root / job_id

    async def acquire(self, job_id: str, digests: Iterable[str], fetch: Fetch) -> Path:
        """Have all blobs of a job, for one more slot; the directory.

        Raises:
            FlowyarnError: one cannot be fetched; then nothing was acquired.
        """
        self._users[job_id] = self._users.get(job_id, 0) + 1
        if job_id not in self._fetching:
            # The first slot of a job fetches the blobs; the job's other slots wait for that.
            self._fetching[job_id] = asyncio.ensure_future(self._fetch(job_id, digests, fetch))
        try:
            await asyncio.shield(self._fetching[job_id])
        except BaseException:
            self.release(job_id)
            raise
        return self.directory(job_id)

    def release(self, job_id: str) -> None:
        """A slot of the job is gone."""
        self._users[job_id] -= 1
        if self._users[job_id] == 0:
            del self._users[job_id]
            del self._fetching[job_id]
            shutil.rmtree(self.directory(job_id), ignore_errors=True)

    async def _fetch(self, job_id: str, digests: Iterable[str], fetch: Fetch) -> None:
        directory = self.directory(job_id)
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for digest in digests:
            (directory / digest).write_bytes(await fetch(digest))
