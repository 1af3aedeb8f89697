"""What a command waits for, on the terminal."""

from __future__ import annotations

import re
import sys
from contextlib import suppress
from typing import TextIO

from flowyarn.system.text import printable

_NUMBER = re.compile(r"\d+")


class StatusLine:
    """One line that says what is waited for: redrawn on a terminal, else printed when it changes
    in more than its numbers.

    Args:
        stream: where to; None for standard error.
    """

    def __init__(self, stream: TextIO | None = None) -> None:
        self._stream = stream or sys.stderr
        self._drawn = self._stream.isatty()
        self._last = ""

    def say(self, text: str) -> None:
        """Show what is waited for now."""
        text = printable(text)
        same = text == self._last if self._drawn else _words(text) == _words(self._last)
        if same:
            return
        self._last = text
        self._write(f"\r\x1b[K{text}" if self._drawn else f"{text}\n")

    def clear(self) -> None:
        """Take the line off the terminal."""
        if self._drawn and self._last:
            self._write("\r\x1b[K")
        self._last = ""

    def _write(self, text: str) -> None:
        with suppress(OSError):  # if the terminal is gone, the program must still clean up
            self._stream.write(text)
            self._stream.flush()


def _words(text: str) -> str:
    return _NUMBER.sub("", text)
