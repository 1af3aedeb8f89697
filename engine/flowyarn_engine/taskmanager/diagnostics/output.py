"""What user code prints in slot processes: read from their pipes, written on in whole lines.

A thread of its own does it, because whoever reads our output may be slow (`| less`), and that must
hold up printing and nothing else: not a heartbeat, not a cancellation.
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

#: Takes text in whole lines; only the last line may be cut short, by the end of the process.
Sink = Callable[[str], None]

_READ_BYTES: Final = 65_536
#: More bytes than a pipe holds: one read of this size takes all that was in the pipe when it began.
_PIPE_BYTES: Final = 128 * 1024
#: Longer lines than this are passed on in parts.
_LINE_BYTES_MAX: Final = 1 << 20


#: The files behind this process's standard streams, each with the descriptors that write to it.
_rotated: Final[list[tuple[RotatingFile, list[int]]]] = []
_rotation: Final = threading.Lock()


def rotate_standard_streams(paths: Iterable[Path], bytes_max: int, backups: int) -> None:
    """Rotate those of these files to which standard output or standard error is redirected."""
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
    """The program's standard output, whatever it is at the time (a test's, a notebook's, none)."""
    _rotate()
    print(text, end="", flush=True)


def to_stderr(text: str) -> None:
    """The program's standard error."""
    _rotate()
    if sys.stderr is not None:
        print(text, end="", file=sys.stderr, flush=True)


def tagged(tag: str, sink: Sink) -> Sink:
    """A sink that puts `tag` before each line, and shows control characters.

    Whatever Python takes for the end of a line is one: a progress bar is a line for each step.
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
        """Write the whole lines; nothing at all means the end, and writes what is left."""
        ended = not data
        data = self.partial + data
        cut = len(data) if ended or len(data) > _LINE_BYTES_MAX else data.rfind(b"\n") + 1
        self.partial = data[cut:]
        if cut:
            try:
                self.sink(data[:cut].decode("utf-8", "replace"))
            except (OSError, ValueError):
                pass  # nobody reads our standard output any more (`| head`); the job goes on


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
        """Copy what comes out of this pipe until its end; the descriptor belongs to the pump."""
        os.set_blocking(descriptor, False)

        def register() -> None:
            self._pipes[descriptor] = _Pipe(descriptor, sink)
            self._selector.register(descriptor, selectors.EVENT_READ)

        self._request(register)

    def drain(self, descriptors: tuple[int, ...], done: Callable[[], None]) -> None:
        """Call `done` (on the pump's thread) when all that is in these pipes now is written."""

        def drain() -> None:
            for descriptor in descriptors:
                pipe = self._pipes.get(descriptor)
                if pipe is not None:
                    self._copy(pipe)
            done()

        self._request(drain)

    def close(self) -> None:
        """Write what is left and end the thread."""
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
        """What is there, up to a limit, so that one slot cannot keep the others waiting."""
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
