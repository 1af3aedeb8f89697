"""Where a job's large files are kept so that they need not travel through its JobManager."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol


class FileStore(Protocol):
    """Files by the sha256 of their bytes, on a file system that every node of a cluster reads."""

    def keep(self, sha256: str, suffix: str, path: Path, what: str) -> str:
        """Have a file there; its URL. One that is there already is not uploaded again.

        Args:
            sha256: of the file.
            suffix: of its name, e.g. ".tar.gz".
            path: the file on this machine.
            what: it is, for a person who waits.

        Raises:
            ClusterError: it cannot be written.
        """
        ...

    def has(self, sha256: str, suffix: str) -> bool:
        """Whether a file is there, without having it on this machine."""
        ...

    def url(self, sha256: str, suffix: str) -> str:
        """Where a file is, or would be."""
        ...
