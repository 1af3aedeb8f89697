"""A TaskManager's local blob cache, with one directory per job and one file per blob."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path

Fetch = Callable[[str], Awaitable[bytes]]


class BlobCache:
    """Fetches each blob once and deletes a job's blobs when its last slot is released.

    Args:
        root: A directory used only by this cache. It is created on first use.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._fetching: dict[str, asyncio.Future[None]] = {}
        self._users: dict[str, int] = {}

    def directory(self, job_id: str) -> Path:
        """Return the directory that holds a job's blobs."""
        return self._root / job_id

    async def acquire(self, job_id: str, digests: Iterable[str], fetch: Fetch) -> Path:
        """Fetch a job's blobs if they are not cached, and return their directory.

        Each call adds one slot's reference to the blobs, which `release` removes.

        Raises:
            FlowyarnError: If a blob cannot be fetched. In that case, no reference is added.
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
        """Release one slot's reference to a job's blobs, and delete them if it was the last."""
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
