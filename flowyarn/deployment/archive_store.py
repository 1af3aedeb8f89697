"""Archives on the cluster's file system, each under the sha256 of its bytes, uploaded once."""

from __future__ import annotations

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

from flowyarn.errors import FlowyarnError
from flowyarn.hadoop.archive_leases import remove_unused, renew_lease
from flowyarn.hadoop.hdfs import set_permission, translated
from flowyarn.system.clock import SystemClock
from flowyarn.system.ids import random_id

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

SUFFIX: Final = ".tar.gz"
_BLOCK_BYTES: Final = 4 * 1024 * 1024
#: How often progress is reported (s).
_REPORT_S: Final = 0.5

#: Called with the progress of an upload; an exception raised here ends the upload.
Report = Callable[[str], None]


def now_and_then(report: Report) -> Report:
    """A report that passes something on twice a second at most."""
    reported = time.monotonic()

    def tell(text: str) -> None:
        nonlocal reported
        if time.monotonic() - reported > _REPORT_S:
            reported = time.monotonic()
            report(text)

    return tell


class ArchiveStore:
    """The directory `envs/` of a user on the cluster; a FileStore.

    Unused archives expire (`flowyarn.hadoop.archive_leases`), and are uploaded again on demand.

    Args:
        filesystem: of the cluster.
        base_url: the user's directory of flowyarn's there.
        report: told how an upload goes.
    """

    def __init__(self, filesystem: AbstractFileSystem, base_url: str, report: Report) -> None:
        self._filesystem = filesystem
        self._base = base_url.rstrip("/")
        self._directory = f"{self._base}/envs"
        self._report = report

    def url(self, sha256: str, suffix: str = SUFFIX) -> str:
        """See FileStore."""
        return f"{self._directory}/{sha256}{suffix}"

    def has(self, sha256: str, suffix: str = SUFFIX) -> bool:
        """See FileStore.

        Raises:
            ClusterError: the file system cannot be asked.
        """
        url = self.url(sha256, suffix)
        try:
            self._filesystem.info(url)
        except FileNotFoundError:
            return False
        with contextlib.suppress(OSError, FlowyarnError):  # another client is renewing it
            renew_lease(self._filesystem, url, SystemClock().now_ms())
        return True

    def remove_unused(self, before_ms: int) -> None:
        """Delete the archives that were last used before this time."""
        remove_unused(self._filesystem, self._directory, before_ms)

    def keep(self, sha256: str, suffix: str, path: Path, what: str) -> str:
        """See FileStore. Others see the file when it is complete."""
        url = self.url(sha256, suffix)
        if not self.has(sha256, suffix):
            self._upload(path, url, what)
        return url

    def make_directory(self) -> None:
        """Make the directory, for its owner only, as all that stands beside it: checkpoints, say.

        One that exists stays.

        Raises:
            ClusterError: the file system cannot be reached, or takes no changes now.
        """
        self._filesystem.makedirs(self._directory, exist_ok=True)
        for directory in (self._base, self._directory):
            set_permission(self._filesystem, directory, 0o700)

    def _upload(self, path: Path, url: str, what: str) -> None:
        fs = self._filesystem
        self.make_directory()
        name = url.rpartition("/")[2]
        partial = f"{self._directory}/.{name}.{random_id()[:8]}.partial"
        try:
            self._copy(path, partial, what)
            set_permission(fs, partial, 0o600)
            if not fs.exists(url):  # another client may have uploaded the same file first
                fs.mv(partial, url)
        except (OSError, RuntimeError) as error:
            raise translated(error, partial) from error
        finally:
            if fs.exists(partial):
                fs.rm(partial)

    def _copy(self, path: Path, target: str, what: str) -> None:
        total = os.path.getsize(path)
        done = 0
        tell = now_and_then(self._report)
        with open(path, "rb") as source, self._filesystem.open(target, "wb") as sink:
            while block := source.read(_BLOCK_BYTES):
                sink.write(block)
                done += len(block)
                tell(f"uploading {what}: {done >> 20} of {total >> 20} MB")
