"""Expiry of unused Python environments and other archives in `.flowyarn/envs`.

Each archive has a lease: an empty file in `envs/.used` whose modification time records the
archive's last use. Clients and running JobManagers renew the lease.

The archive's own timestamps cannot serve this purpose. Its modification time must not change,
because YARN rejects a file that was modified after the submission. Its access time is unreliable,
because HDFS may not record access times.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    from fsspec import AbstractFileSystem

#: The minimum interval between updates of an archive's lease (the marker file that records its last
#: use), in milliseconds.
RENEWAL_MS: Final = 86_400_000

_LEASES: Final = ".used"
_ARCHIVE: Final = re.compile(r"[0-9a-f]{64}(\.\w+)*|\.[0-9a-f]{64}[.\w]*\.partial")


def renew_lease(files: AbstractFileSystem, url: str, now_ms: int) -> None:
    """Record that an archive is in use, so that it does not expire. Performs blocking I/O."""
    directory, _, name = url.rpartition("/")
    lease = f"{directory}/{_LEASES}/{name}"
    if now_ms - _renewed_ms(files, lease) >= RENEWAL_MS:
        files.makedirs(f"{directory}/{_LEASES}", exist_ok=True)
        files.open(lease, "wb").close()


def remove_unused(files: AbstractFileSystem, directory: str, before_ms: int) -> None:
    """Delete the archives last uploaded or used before `before_ms`. Performs blocking I/O."""
    try:
        entries = files.ls(directory, detail=True)
    except FileNotFoundError:
        return
    for entry in entries:
        name = entry["name"].rpartition("/")[2]
        lease = f"{directory}/{_LEASES}/{name}"
        is_old = _ARCHIVE.fullmatch(name) and _modified_ms(entry) < before_ms
        if is_old and _renewed_ms(files, lease) < before_ms:
            for path in (f"{directory}/{name}", lease):
                with suppress(FileNotFoundError):  # another client deleted it first
                    files.rm(path)


def _renewed_ms(files: AbstractFileSystem, lease: str) -> float:
    try:
        return _modified_ms(files.info(lease))
    except FileNotFoundError:
        return 0


def _modified_ms(info: dict[str, Any]) -> float:
    # HDFS reports milliseconds, and a local file system seconds. Files of unknown age are retained.
    return float(info.get("modification_time", 1000 * info.get("mtime", float("inf"))))
