"""Storage of Python environments and other archives on the cluster's file system.

Each archive is named after its SHA-256 digest, so identical archives are uploaded only once.
"""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.archive_leases import remove_unused, renew_lease
from flowyarn.hadoop.hdfs import set_permission, translated, write_file
from flowyarn.system.clock import SystemClock
from flowyarn.system.ids import random_id

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

SUFFIX: Final = ".tar.gz"
_BLOCK_BYTES: Final = 4 * 1024 * 1024
#: Minimum interval between progress reports, in seconds.
_REPORT_S: Final = 0.5

#: Callback for upload progress messages. Raising an exception aborts the upload.
Report = Callable[[str], None]


def throttle_reports(report: Report) -> Report:
    """Wrap a progress callback so that it is called at most twice per second."""
    reported = time.monotonic()

    def throttled_report(text: str) -> None:
        nonlocal reported
        if time.monotonic() - reported > _REPORT_S:
            reported = time.monotonic()
            report(text)

    return throttled_report


class ArchiveStore:
    """A `FileStore` that stores archives in `envs/` under `base_url`.

    On YARN, unused archives expire (see `flowyarn.hadoop.archive_leases`) and are uploaded again on
    demand.

    Args:
        filesystem: The cluster's file system.
        base_url: The URL of the user's flowyarn directory (YARN) or of the upload directory
            (Kubernetes).
        report: The callback that receives upload progress messages.
    """

    _FILE_MODE = 0o600

    def __init__(self, filesystem: AbstractFileSystem, base_url: str, report: Report) -> None:
        self._filesystem = filesystem
        self._base = base_url.rstrip("/")
        self._directory = f"{self._base}/envs"
        self._report = report

    def url(self, sha256: str, suffix: str = SUFFIX) -> str:
        """Return the URL of an archive, whether or not the archive exists."""
        return f"{self._directory}/{sha256}{suffix}"

    def has(self, sha256: str, suffix: str = SUFFIX) -> bool:
        """Return whether an archive exists, and mark it as used so that it does not expire.

        Raises:
            ClusterError: If the file system cannot be queried.
        """
        url = self.url(sha256, suffix)
        try:
            self._filesystem.info(url)
        except FileNotFoundError:
            return False
        # another client may be updating the archive's last-use marker
        with contextlib.suppress(OSError, FlowyarnError):
            renew_lease(self._filesystem, url, SystemClock().now_ms())
        return True

    def remove_unused(self, before_ms: int) -> None:
        """Delete the archives that were last used before `before_ms`."""
        remove_unused(self._filesystem, self._directory, before_ms)

    def keep(self, sha256: str, suffix: str, path: Path, description: str) -> str:
        """Upload a file unless it is already stored, and return its URL.

        The file becomes visible to other clients only when the upload is complete.
        """
        url = self.url(sha256, suffix)
        if not self.has(sha256, suffix):
            self._upload(path, url, description)
        return url

    def make_directory(self) -> None:
        """Create the archive directory if necessary and restrict access to its owner.

        The parent directory (`base_url`) is restricted too, which protects its other contents, such
        as checkpoints.

        Raises:
            ClusterError: If the file system is unreachable or currently read-only.
        """
        self._filesystem.makedirs(self._directory, exist_ok=True)
        for directory in (self._base, self._directory):
            set_permission(self._filesystem, directory, 0o700)

    def _upload(self, path: Path, url: str, description: str) -> bool:
        """Create a file atomically. Return False if another client created it first."""
        fs = self._filesystem
        self.make_directory()
        name = url.rpartition("/")[2]
        partial = f"{self._directory}/.{name}.{random_id()[:8]}.partial"
        try:
            self._copy(path, partial, description)
            set_permission(fs, partial, self._FILE_MODE)
            if not fs.exists(url):
                with contextlib.suppress(FileExistsError):
                    fs.mv(partial, url, overwrite=False)
                    return True
            return False
        except (OSError, RuntimeError) as error:
            raise translated(error, partial) from error
        finally:
            if fs.exists(partial):
                fs.rm(partial)

    def _copy(self, path: Path, target: str, description: str) -> None:
        total = os.path.getsize(path)
        report = throttle_reports(self._report)

        def fill(sink: BinaryIO) -> None:
            with open(path, "rb") as source:
                while block := source.read(_BLOCK_BYTES):
                    sink.write(block)
                    report(f"uploading {description}: {source.tell() >> 20} of {total >> 20} MB")

        write_file(self._filesystem, target, fill)
