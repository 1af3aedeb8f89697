"""Signal handling: raises one KeyboardInterrupt per Ctrl-C, or defers it in critical sections."""

from __future__ import annotations

import contextlib
import signal
import threading
import time
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Final

from flowyarn.system.termination import detach_from_terminal, interrupt

#: Signals that arrive within this many seconds count as one interrupt. Duplicates are common:
#: `timeout`, shells and `flow run` signal both a process and its parent, and the parent forwards
#: the signal.
INTERRUPT_PAUSE_S: Final = 1.0
#: An interrupt is deferred while an import is running. `IMPORT_PAUSE_S` is the delay in seconds
#: before the signal is sent again, and `IMPORT_TRIES` is the maximum number of deferrals.
IMPORT_PAUSE_S: Final = 0.01
IMPORT_TRIES: Final = 500
_IMPORT_MACHINERY: Final = "<frozen importlib._bootstrap>"


def termination_signals() -> tuple[signal.Signals, ...]:
    """Return the signals that terminate a command: SIGINT, SIGTERM and SIGHUP.

    SIGHUP is omitted if it is ignored, as under `nohup`.
    """
    ignores_sighup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return (signal.SIGINT, signal.SIGTERM, *(() if ignores_sighup else (signal.SIGHUP,)))


class Interrupts:
    """A signal handler that turns a burst of `termination_signals` into one KeyboardInterrupt."""

    def __init__(self) -> None:
        self._last_s = -INTERRUPT_PAUSE_S
        self._import_tries = 0

    def install(self) -> None:
        """Install this handler for all `termination_signals`."""
        for signum in termination_signals():
            signal.signal(signum, self._handle)

    def _handle(self, signum: int, frame: FrameType | None) -> None:
        detach_from_terminal(signum)
        if self._importing(frame):
            main_thread = threading.main_thread().ident
            retry_timer = threading.Timer(
                IMPORT_PAUSE_S, signal.pthread_kill, (main_thread, signum)
            )
            retry_timer.daemon = True
            retry_timer.start()
            return
        now_s = time.monotonic()
        if now_s - self._last_s >= INTERRUPT_PAUSE_S:
            self._last_s = now_s
            raise interrupt(signum)

    def _importing(self, frame: FrameType | None) -> bool:
        """Return whether to defer an interrupt because `frame` is inside `importlib`.

        An exception raised in `importlib` is either lost or leaves a module lock held. Another
        thread that imports the same module would then block indefinitely. Such threads run while a
        cluster deployment is being prepared.
        """
        inside = frame is not None and frame.f_code.co_filename == _IMPORT_MACHINERY
        self._import_tries = self._import_tries + 1 if inside else 0
        return inside and self._import_tries <= IMPORT_TRIES


@contextlib.contextmanager
def interruptible() -> Iterator[None]:
    """Turn SIGINT, SIGTERM and SIGHUP into KeyboardInterrupt inside the `with` block.

    This lets the caller clean up before the process exits.
    """
    previous_handlers = {signum: signal.getsignal(signum) for signum in termination_signals()}
    Interrupts().install()
    try:
        yield
    finally:
        for signum, handler in previous_handlers.items():
            signal.signal(signum, handler)


@contextlib.contextmanager
def postponed_interrupts(on_first_signal: Callable[[], None]) -> Iterator[threading.Event]:
    """Defer `termination_signals` in the block: the first signal only sets the yielded event.

    A second signal interrupts immediately, unless it arrives within `INTERRUPT_PAUSE_S` of the
    first.

    Args:
        on_first_signal: Called on the first signal, to explain the delay to the user.
    """
    interrupted = threading.Event()
    interrupted_at_s = 0.0

    def handle(signum: int, frame: FrameType | None) -> None:
        nonlocal interrupted_at_s
        detach_from_terminal(signum)
        if not interrupted.is_set():
            interrupted.set()
            interrupted_at_s = time.monotonic()
            on_first_signal()
        elif time.monotonic() - interrupted_at_s > INTERRUPT_PAUSE_S:
            raise interrupt(signum)

    if threading.current_thread() is not threading.main_thread():
        yield interrupted  # Python handles signals on the main thread only
        return
    previous_handlers = {
        signal_number: signal.getsignal(signal_number) for signal_number in termination_signals()
    }
    handled_signals = [
        signal_number for signal_number, handler in previous_handlers.items() if callable(handler)
    ]
    for signal_number in handled_signals:
        signal.signal(signal_number, handle)
    try:
        yield interrupted
    finally:
        for signal_number in handled_signals:
            signal.signal(signal_number, previous_handlers[signal_number])
