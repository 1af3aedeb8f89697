"""Stores the blobs of running jobs, in memory or in a directory.

Blobs are opaque bytes, addressed by their SHA-256 digest. A blob that several jobs share is stored
once, until no job references it.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from pathlib import Path

from flowyarn.errors import ClusterError


class BlobStore:
    """Retains blobs as long as a job references them.

    Args:
        directory: An existing directory for the exclusive use of this store, or None to store blobs
            in memory.
    """

    def __init__(self, directory: Path | None = None) -> None:
        self._directory = directory
        self._memory: dict[str, bytes] = {}
        self._jobs: dict[str, frozenset[str]] = {}

    def add(self, job_id: str, digests: Iterable[str], blobs: Mapping[str, bytes]) -> None:
        """Store a job's blobs.

        Args:
            job_id: The ID of the job.
            digests: The digests of all blobs that the job references.
            blobs: The blobs submitted with the job, by digest. The remaining blobs must already be
                stored for other jobs.

        Raises:
            ClusterError: If a blob is missing, does not match its digest, or cannot be stored.
        """
        referenced = frozenset(digests)
        for digest, data in blobs.items():
            if hashlib.sha256(data).hexdigest() != digest:
                raise ClusterError(
                    f"job {job_id} was rejected: blob {digest} arrived damaged",
                    hint="submit the job again",
                )
        missing = sorted(digest for digest in referenced - blobs.keys() if self.get(digest) is None)
        if missing:
            raise ClusterError(
                f"job {job_id} was rejected: {len(missing)} of its blobs did not arrive",
                detail=f"first missing blob: {missing[0]}",
            )
        self._jobs[job_id] = referenced
        try:
            for digest in referenced & blobs.keys():
                self._store_blob(digest, blobs[digest])
        except OSError as error:
            self.drop(job_id)
            raise ClusterError(
                f"job {job_id} was rejected: its files cannot be stored: {error.strerror}",
                detail=f"the JobManager stores job files in {self._directory}",
            ) from error

    def get(self, digest: str) -> bytes | None:
        """Return the blob with this digest, or None if no job references it."""
        if self._directory is None:
            return self._memory.get(digest)
        if not any(digest in digests for digests in self._jobs.values()):
            return None  # never use an unknown digest as a path: a peer may send any string
        return (self._directory / digest).read_bytes()

    def drop(self, job_id: str) -> None:
        """Release the blobs of a job, and delete them unless another job uses them."""
        dropped = self._jobs.pop(job_id, frozenset())
        for digest in dropped.difference(*self._jobs.values()):
            if self._directory is None:
                del self._memory[digest]
            else:
                for path in (self._directory / digest, _partial(self._directory / digest)):
                    path.unlink(missing_ok=True)

    def _store_blob(self, digest: str, data: bytes) -> None:
        if self._directory is None:
            self._memory.setdefault(digest, bytes(data))
            return
        path = self._directory / digest
        if not path.exists():
            _partial(path).write_bytes(data)
            _partial(path).replace(path)


def _partial(path: Path) -> Path:
    """Return the temporary path of a blob that is being written."""
    return path.with_suffix(".part")
