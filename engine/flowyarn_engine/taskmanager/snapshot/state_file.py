"""A state file that is written by a dedicated thread, because storage can block at any time.

The task thread queues the file's content as byte strings (parts) and never blocks. It stops
producing parts while the queue is full.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from queue import SimpleQueue
from typing import Final

from flowyarn.io import filesystems
from flowyarn_engine.checkpoint.files import Files, files_of, write_all

#: The limit on queued bytes: enough to keep the storage busy without using much memory.
WAITING_BYTES_MAX: Final = 4 << 20


class StateFile:
    """A new state file. Its methods are called on the task thread.

    Args:
        path: The path of the file to create. The directory must exist.
        wake: Called on the writer thread when queue space is freed and when writing ends.
        local_copy: Entered on the writer thread. Its value receives the same bytes as the file.

    Attributes:
        ended: Whether writing has finished. The file is on disk unless `error` is set.
    """

    def __init__(
        self,
        path: str,
        wake: Callable[[], None],
        local_copy: AbstractContextManager[Callable[[bytes], None]],
    ) -> None:
        self.ended = False
        self.error: Exception | None = None
        self._path = path
        self._wake = wake
        self._local_copy = local_copy
        self._parts: SimpleQueue[bytes | None] = SimpleQueue()
        #: Only the task thread updates `_submitted_bytes`, and only the writer thread updates
        #: `_written_bytes`, so neither needs a lock.
        self._submitted_bytes = 0
        self._written_bytes = 0
        self._was_full = False
        self._dropped = False
        threading.Thread(target=self._run, name="flowyarn-state", daemon=True).start()

    def has_room(self) -> bool:
        """Return whether the write queue can accept more data.

        If the queue is full, the `wake` callback is called as soon as space is freed.
        """
        if self._waiting_bytes() < WAITING_BYTES_MAX:
            return True
        self._was_full = True
        # Check again to avoid a lost wakeup: the writer thread may have freed space just before
        # `_was_full` was set.
        return self._waiting_bytes() < WAITING_BYTES_MAX

    def _waiting_bytes(self) -> int:
        return self._submitted_bytes - self._written_bytes

    def write(self, part: bytes) -> None:
        """Queue bytes for the writer thread to append to the file."""
        self._submitted_bytes += len(part)
        self._parts.put(part)

    def close(self) -> None:
        """Finish the file in the background. `ended` is set when the file is on disk."""
        self._parts.put(None)

    def drop(self) -> None:
        """Abort writing and remove the file in the background, unless writing has already ended."""
        self._dropped = True
        self._parts.put(None)

    # ------------------------------------------------------------------------------- writer thread

    def _run(self) -> None:
        try:
            files = files_of(self._path)
            with self._local_copy as copy, filesystems.writing(self._path):
                self._write_all(files, copy)
        except Exception as error:  # a storage library may raise any exception
            self.error = error
        self.ended = True
        self._wake()

    def _write_all(self, files: Files, copy: Callable[[bytes], None]) -> None:
        file = files.open_new(self._path)
        try:
            while (part := self._parts.get()) is not None and not self._dropped:
                write_all(file, part)
                copy(part)
                self._written_bytes += len(part)
                if self._was_full:
                    self._was_full = False
                    self._wake()
            file.close()
        except BaseException:
            self._dropped = True
            # Ignore errors from closing, so that the original error is reported.
            with suppress(Exception):
                file.close()
            raise
        finally:
            if self._dropped:
                # A file that cannot be removed here is deleted with the checkpoint directory.
                with suppress(Exception):
                    files.remove(self._path)
