"""Forwarding of the output of slot processes from their pipes, in complete lines.

A dedicated thread copies the output because its consumer may be slow (`| less`). A slow consumer
must block only printing, never a heartbeat or a cancellation.
"""

from __future__ import annotations

import os
import selectors
import sys
import threading
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from flowyarn.system.text import printable
from flowyarn_engine.taskmanager.diagnostics.log_handlers import RotatingFile

#: A callback that receives a process's output in complete lines. The last line may be incomplete if
#: the process has exited or the line exceeds `_LINE_BYTES_MAX`.
Sink = Callable[[str], None]

_READ_BYTES: Final = 65_536
#: The maximum number of bytes to copy from a pipe at a time. It exceeds a pipe's capacity, so one
#: copy consumes all data that was buffered when the copy began.
_PIPE_BYTES: Final = 128 * 1024
#: The maximum length of a buffered output line. Longer lines are forwarded in parts.
_LINE_BYTES_MAX: Final = 1 << 20


#: The rotating files to which standard output and error are redirected. Each file is paired with
#: the file descriptors (1, 2 or both) that write to it.
_rotated: Final[list[tuple[RotatingFile, list[int]]]] = []
_rotation: Final = threading.Lock()


def rotate_standard_streams(paths: Iterable[Path], bytes_max: int, backups: int) -> None:
    """Enable rotation for each path to which standard output or error is redirected."""
    for path in paths:
        with suppress(OSError):
            status = path.stat()
            if descriptors := [fd for fd in (1, 2) if os.path.samestat(os.fstat(fd), status)]:
                _rotated.append((RotatingFile(path, bytes_max, backups), descriptors))


def _rotate() -> None:
    with _rotation:
        for file, descriptors in _rotated:
            if file.rotate_if_full():
                for descriptor in descriptors:
                    os.dup2(file.descriptor, descriptor)


def to_stdout(text: str) -> None:
    """Write to the current `sys.stdout`, which may have been replaced or be None."""
    _rotate()
    print(text, end="", flush=True)


def to_stderr(text: str) -> None:
    """Write to the current `sys.stderr`, if there is one."""
    _rotate()
    if sys.stderr is not None:
        print(text, end="", file=sys.stderr, flush=True)


def tagged(tag: str, sink: Sink) -> Sink:
    """Return a sink that prefixes each line with `tag` and escapes control characters.

    Lines are split with `str.splitlines`, so each update of a progress bar becomes a separate line.
    """

    def write(text: str) -> None:
        if text:
            lines = f"\n{tag} ".join(text.splitlines())
            sink(printable(f"{tag} {lines}\n", lines=True))

    return write


class _Pipe:
    def __init__(self, descriptor: int, sink: Sink) -> None:
        self.descriptor = descriptor
        self.sink = sink
        self.partial = b""

    def take(self, data: bytes) -> None:
        """Write the complete lines to the sink. Empty data means EOF and flushes the rest."""
        ended = not data
        data = self.partial + data
        cut = len(data) if ended or len(data) > _LINE_BYTES_MAX else data.rfind(b"\n") + 1
        self.partial = data[cut:]
        if cut:
            try:
                self.sink(data[:cut].decode("utf-8", "replace"))
            except (OSError, ValueError):
                pass  # standard output was closed (`| head`), which must not stop the job


class OutputPump:
    """Copies from pipes to sinks. `add` and `drain` may be called from any thread."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()
        self._pipes: dict[int, _Pipe] = {}
        self._requests: deque[Callable[[], None]] = deque()
        self._wake_read, self._wake_write = os.pipe()
        os.set_blocking(self._wake_read, False)
        self._selector.register(self._wake_read, selectors.EVENT_READ)
        self._closing = False
        self._thread = threading.Thread(target=self._run, name="flowyarn-output", daemon=True)
        self._thread.start()

    def add(self, descriptor: int, sink: Sink) -> None:
        """Copy a pipe to a sink until EOF. The pump takes ownership of the descriptor."""
        os.set_blocking(descriptor, False)

        def register() -> None:
            self._pipes[descriptor] = _Pipe(descriptor, sink)
            self._selector.register(descriptor, selectors.EVENT_READ)

        self._request(register)

    def drain(self, descriptors: tuple[int, ...], done: Callable[[], None]) -> None:
        """Write the data now buffered in the pipes, then call `done` on the pump's thread."""

        def drain() -> None:
            for descriptor in descriptors:
                pipe = self._pipes.get(descriptor)
                if pipe is not None:
                    self._copy(pipe)
            done()

        self._request(drain)

    def close(self) -> None:
        """Write the remaining output and stop the thread."""
        self._request(self._end)
        self._thread.join()
        os.close(self._wake_read)
        os.close(self._wake_write)

    def _request(self, action: Callable[[], None]) -> None:
        self._requests.append(action)
        os.write(self._wake_write, b"\0")

    def _end(self) -> None:
        for pipe in list(self._pipes.values()):
            self._copy(pipe)
            if pipe.descriptor in self._pipes:
                self._remove(pipe)
        self._closing = True

    def _run(self) -> None:
        while not self._closing:
            for key, _ in self._selector.select():
                pipe = self._pipes.get(key.fd)
                if pipe is not None:
                    self._copy(pipe)
                elif key.fd == self._wake_read:
                    os.read(self._wake_read, _READ_BYTES)
            while self._requests:
                self._requests.popleft()()
        self._selector.close()

    def _copy(self, pipe: _Pipe, bytes_max: int = _PIPE_BYTES) -> None:
        """Copy the available data, up to a limit so that one slot cannot starve the others."""
        copied = 0
        while copied < bytes_max:
            try:
                data = os.read(pipe.descriptor, _READ_BYTES)
            except BlockingIOError:
                return
            pipe.take(data)
            copied += len(data)
            if not data:
                self._remove(pipe)
                return

    def _remove(self, pipe: _Pipe) -> None:
        self._selector.unregister(pipe.descriptor)
        os.close(pipe.descriptor)
        del self._pipes[pipe.descriptor]
