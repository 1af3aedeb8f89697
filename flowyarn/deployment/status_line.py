"""Terminal status line that is shown while a command is waiting."""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from typing import TextIO

from flowyarn.system.text import printable

_NUMBER = re.compile(r"\d+")


class StatusLine:
    """A single-line status display.

    On a terminal, the line is redrawn in place. Otherwise, a new line is printed whenever the
    message changes, ignoring changes to numbers.

    Args:
        stream: The output stream, or None for standard error.
    """

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stderr
        self._drawn = self._stream.isatty()
        self._last = ""

    def print_line(self, text: str) -> None:
        """Display a status message."""
        text = printable(text)
        same = (
            text == self._last
            if self._drawn
            else _strip_numbers(text) == _strip_numbers(self._last)
        )
        if same:
            return
        self._last = text
        self._write(f"\r\x1b[K{text}" if self._drawn else f"{text}\n")

    def clear(self) -> None:
        """Erase the status line from the terminal."""
        if self._drawn and self._last:
            self._write("\r\x1b[K")
        self._last = ""

    def warn(self, text: str) -> None:
        """Print a warning, which stays on the terminal."""
        self.clear()
        self._write(f"warning: {text}\n")

    def _write(self, text: str) -> None:
        with suppress(OSError):  # cleanup must continue even if the terminal is closed
            self._stream.write(text)
            self._stream.flush()


def _strip_numbers(text: str) -> str:
    return _NUMBER.sub("", text)
