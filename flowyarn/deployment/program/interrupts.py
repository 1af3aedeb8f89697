"""Ctrl-C as one KeyboardInterrupt, and while something is done that must not be left half done."""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Final

from flowyarn.system.termination import interrupt, let_go_of_terminal

#: Signals that follow each other faster than this (s) count as one: `timeout`, shells and `flow
#: run` signal both a process and its parent, which passes the signal on.
INTERRUPT_PAUSE_S: Final = 1.0
#: An interrupt waits until a running import is over: this is the time between two checks (s), and
#: their number.
IMPORT_PAUSE_S: Final = 0.01
IMPORT_TRIES: Final = 500
_IMPORT_MACHINERY: Final = "<frozen importlib._bootstrap>"


def ending_signals() -> tuple[signal.Signals, ...]:
    """By which a command is ended: Ctrl-C, `kill`, and a terminal that is closed.

    The last one not where `nohup` keeps the command from it.
    """
    kept = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return (signal.SIGINT, signal.SIGTERM, *(() if kept else (signal.SIGHUP,)))


class Interrupts:
    """Turns `ending_signals` into one KeyboardInterrupt, however often they come at once."""

    def __init__(self) -> None:
        self._last_s = -INTERRUPT_PAUSE_S
        self._import_tries = 0

    def install(self) -> None:
        """Be the handler of them from now on."""
        for signum in ending_signals():
            signal.signal(signum, self._handle)

    def _handle(self, signum: int, frame: FrameType | None) -> None:
        let_go_of_terminal(signum)
        if self._importing(frame):
            main_thread = threading.main_thread().ident
            again = threading.Timer(IMPORT_PAUSE_S, signal.pthread_kill, (main_thread, signum))
            again.daemon = True
            again.start()
            return
        now_s = time.monotonic()
        if now_s - self._last_s >= INTERRUPT_PAUSE_S:
            self._last_s = now_s
            raise interrupt(signum)

    def _importing(self, frame: FrameType | None) -> bool:
        """Whether Python is just taking or leaving the lock of a module.

        An exception there is lost, or the lock is: another thread that imports the same module (we
        have some while a cluster is prepared) would wait for ever.
        """
        inside = frame is not None and frame.f_code.co_filename == _IMPORT_MACHINERY
        self._import_tries = self._import_tries + 1 if inside else 0
        return inside and self._import_tries <= IMPORT_TRIES


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Whatever ends this command is a KeyboardInterrupt within: what was begun can be undone."""
    before = {signum: signal.getsignal(signum) for signum in ending_signals()}
    Interrupts().install()
    try:
        yield
    finally:
        for one, handler in before.items():
            signal.signal(one, handler)


@contextlib.contextmanager
def postponed_interrupts(tell: Callable[[], None]) -> Iterator[threading.Event]:
    """`ending_signals` only set the event that is given; a second one acts at once.

    Args:
        tell: called when the first one came, to say why nothing happens.
    """
    came = threading.Event()
    came_s = 0.0

    def handle(signum: int, frame: FrameType | None) -> None:
        nonlocal came_s
        let_go_of_terminal(signum)
        if not came.is_set():
            came.set()
            came_s = time.monotonic()
            tell()
        elif time.monotonic() - came_s > INTERRUPT_PAUSE_S:
            raise interrupt(signum)

    if threading.current_thread() is not threading.main_thread():
        yield came  # Python handles signals on the main thread only
        return
    before = {one: signal.getsignal(one) for one in ending_signals()}
    mine = [one for one, handler in before.items() if callable(handler)]
    for one in mine:
        signal.signal(one, handle)
    try:
        yield came
    finally:
        for one in mine:
            signal.signal(one, before[one])
