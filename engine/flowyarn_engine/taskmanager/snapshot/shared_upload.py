"""Files of state that a checkpoint stores as they are, on threads of their own."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Mapping
from contextlib import suppress

from flowyarn.io import filesystems
from flowyarn_engine.checkpoint.files import LocalFiles, copy_files, files_of
from flowyarn_engine.state.rocks.store import LinkedFiles


class SharedUpload:
    """Stores files that never change. Its methods are called on the task's thread.

    Args:
        files: the files here.
        directory: where they are stored.
        new: by name, what those are called there that are not there yet.
        wake: called on another thread in the end.

    Attributes:
        ended: all are there, or `error` says why they are not.
        state_bytes: of all files; known in the end.
        reused_bytes: of those that were there before.
    """

    def __init__(
        self,
        files: LinkedFiles,
        directory: str,
        new: Mapping[str, str],
        wake: Callable[[], None],
    ) -> None:
        self.ended = False
        self.error: Exception | None = None
        self.state_bytes = 0
        self.reused_bytes = 0
        self._directory = directory
        self._new = new
        self._wake = wake
        self._dropped = False
        threading.Thread(
            target=self._run, args=(files,), name="flowyarn-upload", daemon=True
        ).start()

    def drop(self) -> None:
        """Nobody wants them any more: remove what was stored; nobody waits for that."""
        self._dropped = True

    def _run(self, files: LinkedFiles) -> None:
        """Store what is new. The links go with the thread."""
        paths = [
            (files.paths[name], filesystems.join(self._directory, stored))
            for name, stored in self._new.items()
        ]
        try:
            sizes = {name: os.path.getsize(path) for name, path in files.paths.items()}
            self.state_bytes = sum(sizes.values())
            self.reused_bytes = sum(sizes[name] for name in sizes.keys() - self._new.keys())
            with filesystems.writing(self._directory):
                target = files_of(self._directory)
                copy_files(LocalFiles(), target, paths, stopped=lambda: self._dropped)
        except Exception as error:  # the library of a storage may raise anything
            self.error = error
        if self._dropped or self.error is not None:
            # Files that cannot be removed now are removed with the next complete checkpoint.
            with suppress(Exception):
                for _, path in paths:
                    files_of(path).remove(path)
        self.ended = True
        self._wake()
