"""Handling of termination signals, which distinguishes Ctrl-C from the other signals.

`kill`, a service manager, a reboot, a closed terminal or the death of `flow run` terminates the
program, but does not mean that the user wants to end its job. An embedded job, which runs without a
cluster, is therefore canceled on KeyboardInterrupt and suspended on `Terminated`. `Terminated` is a
subclass of KeyboardInterrupt, so cleanup code for Ctrl-C handles both.
"""

from __future__ import annotations

import contextlib
import os
import signal
import stat
import threading
from collections.abc import Iterator
from types import FrameType


class Terminated(KeyboardInterrupt):
    """A termination signal other than SIGINT. The argument is the signal number."""


def is_user_interrupt(interrupt: BaseException) -> bool:
    """Return whether the exception represents Ctrl-C rather than another signal."""
    return type(interrupt) is KeyboardInterrupt


def interrupt(signum: int) -> KeyboardInterrupt:
    """Return the exception to raise for a signal."""
    return KeyboardInterrupt() if signum == signal.SIGINT else Terminated(signum)


def detach_from_terminal(signum: int) -> None:
    """On SIGHUP, redirect the standard streams from the terminal to /dev/null.

    Call this first in a SIGHUP handler, because writing to a closed terminal would fail before
    cleanup is complete.
    """
    if signum != signal.SIGHUP:
        return
    devnull = os.open(os.devnull, os.O_RDWR)
    for descriptor in (0, 1, 2):
        with contextlib.suppress(OSError):
            if stat.S_ISCHR(os.fstat(descriptor).st_mode):
                os.dup2(devnull, descriptor)
    os.close(devnull)


@contextlib.contextmanager
def graceful_termination() -> Iterator[None]:
    """Let the `with` block clean up before SIGTERM or SIGHUP terminates the process.

    The signal raises `Terminated` inside the block. When that exception leaves the block, the
    signal is raised again with its default handler. Signals that the program already handles or
    ignores are not affected.
    """
    handled_signals = []
    if threading.current_thread() is threading.main_thread():
        signals = (signal.SIGTERM, signal.SIGHUP)
        handled_signals = [
            signal_number
            for signal_number in signals
            if signal.getsignal(signal_number) is signal.SIG_DFL
        ]

    def end(signum: int, frame: FrameType | None) -> None:
        detach_from_terminal(signum)
        raise Terminated(signum)

    for signal_number in handled_signals:
        signal.signal(signal_number, end)
    try:
        yield
    except Terminated as termination:
        for signal_number in handled_signals:
            signal.signal(signal_number, signal.SIG_DFL)
        if termination.args and termination.args[0] in handled_signals:
            signal.raise_signal(termination.args[0])
        raise
    finally:
        for signal_number in handled_signals:
            signal.signal(signal_number, signal.SIG_DFL)
