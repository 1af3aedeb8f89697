"""Storage for a job's large files, so that they are not shipped through the JobManager."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol


class FileStore(Protocol):
    """A store of files keyed by SHA-256 digest, on a file system that all nodes can read."""

    def keep(self, sha256: str, suffix: str, path: Path, description: str) -> str:
        """Upload a file unless the store already contains it, and return its URL.

        Args:
            sha256: The file's digest.
            suffix: The file name suffix, such as ".tar.gz".
            path: The local file.
            description: A description of the file for progress messages.

        Raises:
            ClusterError: If the file cannot be written.
        """
        ...

    def has(self, sha256: str, suffix: str) -> bool:
        """Return whether the store contains a file. No local copy is needed."""
        ...

    def url(self, sha256: str, suffix: str) -> str:
        """Return the URL of a file, whether or not the file exists."""
        ...
