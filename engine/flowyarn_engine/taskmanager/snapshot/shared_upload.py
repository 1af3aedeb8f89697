"""Background upload of RocksDB's immutable files, to a checkpoint or a native savepoint."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from flowyarn.io import filesystems
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.checkpoint.local_state import LocalState
from flowyarn_engine.state.rocks.store import LinkedFiles

#: The number of concurrent transfers, as in Flink by default. Closing a file waits for the
#: DataNode's disk. If all copies started together, they would also wait together, with an idle CPU.
_TRANSFERS_MAX: Final = 4


class SharedUpload:
    """An upload of immutable state files. Its methods are called on the task thread.

    Args:
        files: The local files.
        directory: The destination directory.
        new: Maps the local name of each file that must be uploaded to its destination name.
        wake: Called on the upload thread when the upload ends.
        local_state: Verifies the uploaded files, and receives all files after a successful upload.
        checkpoint_id: The checkpoint to which the local copies belong, or None for a savepoint.

    Attributes:
        ended: Whether the upload has finished. `error` is set if it failed.
        state_bytes: The total size of all files. Valid after the upload ends.
        reused_bytes: The total size of the files that were already stored.
        checksums: For a savepoint, the CRC-32 of each file by its destination name.
    """

    def __init__(
        self,
        files: LinkedFiles,
        directory: str,
        new: Mapping[str, str],
        wake: Callable[[], None],
        local_state: LocalState,
        checkpoint_id: int | None,
    ) -> None:
        self.ended = False
        self.error: Exception | None = None
        self.state_bytes = 0
        self.reused_bytes = 0
        self.checksums: dict[str, int] = {}
        self._directory = directory
        self._new = new
        self._wake = wake
        self._local_state = local_state
        self._checkpoint_id = checkpoint_id
        self._dropped = False
        threading.Thread(
            target=self._run, args=(files,), name="flowyarn-upload", daemon=True
        ).start()

    def drop(self) -> None:
        """Abort a running upload and remove its files in the background.

        The files of an upload that has already ended are not removed.
        """
        self._dropped = True

    def _run(self, files: LinkedFiles) -> None:
        """Upload the files that are not yet in checkpoint storage.

        The local hard links in `files` are released when the upload thread ends.
        """
        paths = [
            (files.paths[name], filesystems.join(self._directory, stored))
            for name, stored in self._new.items()
        ]
        try:
            sizes = {name: os.path.getsize(path) for name, path in files.paths.items()}
            self.state_bytes = sum(sizes.values())
            self.reused_bytes = sum(sizes[name] for name in sizes.keys() - self._new.keys())
            # A large file that started last would be copied alone, by a single thread.
            paths.sort(key=lambda pair: os.path.getsize(pair[0]), reverse=True)
            checksums = {} if self._checkpoint_id is None else self._local_state.new_checksums()
            with filesystems.writing(self._directory):
                target = files_of(self._directory)
                copy_files(
                    LocalFiles(), target, paths, lambda: self._dropped, checksums, _TRANSFERS_MAX
                )
            self._local_state.verify(files.paths, checksums or {})
            if self._checkpoint_id is not None:
                self._local_state.add(self._checkpoint_id, files.paths, checksums)
            elif checksums and not self._dropped:
                self.checksums = {
                    stored: checksums[files.paths[name]] for name, stored in self._new.items()
                }
        except Exception as error:  # a storage library may raise any exception
            self.error = error
        if self._dropped or self.error is not None:
            # Files that cannot be removed now are removed when the next checkpoint completes.
            with suppress(Exception):
                for _, path in paths:
                    files_of(path).remove(path)
        self.ended = True
        self._wake()
