"""A file of state, written by a thread of its own: storage may let one wait at any time.

The task's thread hands parts over, and never waits: where too much is on its way, it makes no more.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from typing import BinaryIO, Final

from flowyarn.io import filesystems
from flowyarn_engine.checkpoint.files import Files, files_of

#: This many bytes may wait to be written: enough to keep the storage busy, without filling memory.
WAITING_BYTES_MAX: Final = 4 << 20


class StateFile:
    """A new file. Its methods are called on the task's thread.

    Args:
        path: where it is made; the directory exists.
        wake: called on the other thread when there is room again, and in the end.

    Attributes:
        ended: the file is on disk, or `error` says why it is not; nothing is left to wait for.
    """

    def __init__(self, path: str, wake: Callable[[], None]) -> None:
        self.ended = False
        self.error: Exception | None = None
        self._path = path
        self._wake = wake
        self._parts: SimpleQueue[bytes | None] = SimpleQueue()
        #: Each counter is changed by one thread only, so they need no lock.
        self._given_bytes = 0
        self._written_bytes = 0
        self._was_full = False
        self._dropped = False
        threading.Thread(target=self._run, name="flowyarn-state", daemon=True).start()

    def has_room(self) -> bool:
        """Whether another part may be written now; if not, `wake` is called."""
        if self._waiting_bytes() < WAITING_BYTES_MAX:
            return True
        self._was_full = True
        # Checked again: the writing thread may have made room before it could see `_was_full`.
        return self._waiting_bytes() < WAITING_BYTES_MAX

    def _waiting_bytes(self) -> int:
        return self._given_bytes - self._written_bytes

    def write(self, part: bytes) -> None:
        """Add a part."""
        self._given_bytes += len(part)
        self._parts.put(part)

    def close(self) -> None:
        """No more parts come: put the file on disk; `ended` says when it is there."""
        self._parts.put(None)

    def drop(self) -> None:
        """Remove the file; nobody waits for that."""
        self._dropped = True
        self._parts.put(None)

    # ---------------------------------------------------------------------------- the other thread

    def _run(self) -> None:
        try:
            files = files_of(self._path)
            with filesystems.writing(self._path):
                self._write_all(files)
        except Exception as error:  # the library of a storage may raise anything
            self.error = error
        self.ended = True
        self._wake()

    def _write_all(self, files: Files) -> None:
        file = files.open_new(self._path)
        try:
            while (part := self._parts.get()) is not None and not self._dropped:
                _write(file, part)
                self._written_bytes += len(part)
                if self._was_full:
                    self._was_full = False
                    self._wake()
            file.close()
        except BaseException:
            self._dropped = True
            # A further error while closing is dropped: the first one is reported.
            with suppress(Exception):
                file.close()
            raise
        finally:
            if self._dropped:
                # A file that cannot be removed here goes with the checkpoint's directory.
                with suppress(Exception):
                    files.remove(self._path)


def _write(file: BinaryIO, part: bytes) -> None:
    """Write all of a part: an unbuffered file may take less."""
    written = file.write(part)
    while written < len(part):
        written += file.write(part[written:])
