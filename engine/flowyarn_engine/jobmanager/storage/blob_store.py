"""The blobs of the jobs that run: opaque bytes by their sha256, in memory or in a directory.

A blob that two jobs refer to is kept once, until neither does.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from flowyarn.errors import ClusterError


class BlobStore:
    """Keeps blobs as long as a job refers to them.

    Args:
        directory: where to keep them (it exists, and is nobody else's); None: in memory.
    """

    def __init__(self, directory: Path | None = None) -> None:
        self._directory = directory
        self._memory: dict[str, bytes] = {}
        self._jobs: dict[str, frozenset[str]] = {}

    def add(self, job_id: str, digests: Iterable[str], blobs: Mapping[str, bytes]) -> None:
        """Keep a job's blobs.

        Args:
            job_id: whose they are.
            digests: every blob that the job refers to.
            blobs: those that came with it; others may be here already, from other jobs.

        Raises:
            ClusterError: a blob is missing, is not what its name says, or cannot be kept.
        """
        wanted = frozenset(digests)
        for digest, data in blobs.items():
            if hashlib.sha256(data).hexdigest() != digest:
                raise ClusterError(
                    f"job {job_id} was refused: blob {digest} arrived damaged",
                    hint="submit the job again",
                )
        missing = sorted(digest for digest in wanted - blobs.keys() if self.get(digest) is None)
        if missing:
            raise ClusterError(
                f"job {job_id} was refused: {len(missing)} of its blobs did not arrive",
                detail=f"the first: {missing[0]}",
            )
        self._jobs[job_id] = wanted
        try:
            for digest in wanted & blobs.keys():
                self._keep(digest, blobs[digest])
        except OSError as error:
            self.drop(job_id)
            raise ClusterError(
                f"job {job_id} was refused: its files cannot be kept: {error.strerror}",
                detail=f"the JobManager keeps them in {self._directory}",
            ) from error

    def get(self, digest: str) -> bytes | None:
        """A blob that some job refers to; None where there is none."""
        if self._directory is None:
            return self._memory.get(digest)
        if not any(digest in digests for digests in self._jobs.values()):
            return None  # refuses any text of a peer that is no known digest, such as a path
        return (self._directory / digest).read_bytes()

    def drop(self, job_id: str) -> None:
        """A job has ended: forget what only it referred to."""
        dropped = self._jobs.pop(job_id, frozenset())
        for digest in dropped.difference(*self._jobs.values()):
            if self._directory is None:
                del self._memory[digest]
            else:
                for path in (self._directory / digest, _partial(self._directory / digest)):
                    path.unlink(missing_ok=True)

    def _keep(self, digest: str, data: bytes) -> None:
        if self._directory is None:
            self._memory.setdefault(digest, bytes(data))
            return
        path = self._directory / digest
        if not path.exists():
            _partial(path).write_bytes(data)
            _partial(path).replace(path)


def _partial(path: Path) -> Path:
    """Where a blob lies until it is complete."""
    return path.with_suffix(".part")
