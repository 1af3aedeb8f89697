"""Log formatting, and log files with restricted permissions and size-based rotation."""

from __future__ import annotations

import fcntl
import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.system.text import printable

#: The default size at which a log or output file is rotated.
LOG_BYTES_MAX: Final = 100 * 1024 * 1024


class LineFormatter(logging.Formatter):
    """A formatter that escapes control characters and indents continuation lines.

    This prevents text in a message, such as a job name or an exception, from looking like a
    separate record.
    """

    def format(self, record: logging.LogRecord) -> str:
        """Format a record with control characters escaped and continuation lines indented."""
        return printable(super().format(record), lines=True).replace("\n", "\n    ")


class RotatingFile:
    """A file that several processes append to and that any of them can rotate.

    This class is not thread-safe.

    Args:
        path: The path of the file. Backups have the suffixes `.1`, `.2` and so on.
        bytes_max: The size at which the file is rotated, or 0 to disable rotation.
        backups: The number of backups to retain, or 0 to disable rotation.
    """

    def __init__(self, path: str | Path, bytes_max: int, backups: int) -> None:
        self.path = os.path.abspath(path)
        self.bytes_max = bytes_max
        self.backups = backups
        self.descriptor = self._open()

    def write(self, data: bytes) -> None:
        """Append data in one system call, so that writes of different processes do not mix."""
        self.rotate_if_full()
        os.write(self.descriptor, data)

    def rotate_if_full(self) -> bool:
        """Rotate the file if it is full, and reopen the path if the file was moved.

        Returns:
            Whether `descriptor` has changed.
        """
        status = os.fstat(self.descriptor)
        if self.backups and 0 < self.bytes_max <= status.st_size:
            # Lock the file so that only one process rotates it. A POSIX lock belongs to the
            # process, so it also excludes forked children that share the descriptor.
            fcntl.lockf(self.descriptor, fcntl.LOCK_EX)
            try:
                if self._is_current(status):
                    self._rotate()
            finally:
                fcntl.lockf(self.descriptor, fcntl.LOCK_UN)
        if self._is_current(status):
            return False
        previous, self.descriptor = self.descriptor, self._open()
        os.close(previous)
        return True

    def close(self) -> None:
        """Close the file. Idempotent."""
        descriptor, self.descriptor = self.descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)

    def _is_current(self, status: os.stat_result) -> bool:
        try:
            return os.path.samestat(status, os.stat(self.path))
        except FileNotFoundError:
            return False

    def _rotate(self) -> None:
        for number in range(self.backups - 1, 0, -1):
            with suppress(FileNotFoundError):
                os.replace(f"{self.path}.{number}", f"{self.path}.{number + 1}")
        os.replace(self.path, f"{self.path}.1")

    def _open(self) -> int:
        return os.open(self.path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, _mode())


class RotatingFileHandler(logging.Handler):
    """A logging handler that writes to a file that several processes share and rotate.

    The parameters have the same names as in `logging.handlers.RotatingFileHandler`.
    """

    def __init__(
        self,
        filename: str | Path,
        mode: str = "a",
        maxBytes: int = 0,
        backupCount: int = 0,
        encoding: str = "utf-8",
    ) -> None:
        if mode != "a":
            raise ValueError(f"mode must be 'a', because processes share the file; got {mode!r}")
        super().__init__()
        self.file = RotatingFile(filename, maxBytes, backupCount)
        self._encoding = encoding

    def emit(self, record: logging.LogRecord) -> None:
        """Append one record."""
        try:
            if self.file.descriptor < 0:  # reopen: `logging.config` closes handlers in use
                self.file = RotatingFile(self.file.path, self.file.bytes_max, self.file.backups)
            self.file.write(f"{self.format(record)}\n".encode(self._encoding, "replace"))
        except Exception:
            # As in Python's built-in handlers, a logging error must not fail the program.
            self.handleError(record)

    def close(self) -> None:
        """Close the file."""
        self.file.close()
        super().close()


def make_private(path: str | Path) -> None:
    """Create a log file that only this user, and on YARN also its group, can read.

    An existing file keeps its permissions.
    """
    Path(path).touch(mode=_mode())


def _mode() -> int:
    # In a YARN container, make logs group-readable, because YARN collects them as another user of
    # the same group.
    return 0o640 if "CONTAINER_ID" in os.environ else 0o600
