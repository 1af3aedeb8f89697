import signal
import threading
from types import SimpleNamespace

import pytest

from flowyarn.deployment.program import interrupts


def test_signals_in_quick_succession_raise_only_one_keyboard_interrupt(monkeypatch):
    now = [10.0]
    monkeypatch.setattr(interrupts.time, "monotonic", lambda: now[0])
    handler = interrupts.Interrupts()
    with pytest.raises(KeyboardInterrupt):
        handler._handle(2, None)
    handler._handle(2, None)
    now[0] += interrupts.INTERRUPT_PAUSE_S
    with pytest.raises(KeyboardInterrupt):
        handler._handle(2, None)


def test_interrupt_is_deferred_inside_import_machinery(monkeypatch):
    timers = []

    def timer(delay_s, function, arguments):
        timers.append((function, arguments))
        return SimpleNamespace(start=lambda: None)

    monkeypatch.setattr(interrupts.threading, "Timer", timer)
    handler = interrupts.Interrupts()
    locking = SimpleNamespace(
        f_code=SimpleNamespace(co_filename=type(__spec__).__init__.__code__.co_filename)
    )
    handler._handle(signal.SIGINT, locking)
    assert timers == [(signal.pthread_kill, (threading.main_thread().ident, signal.SIGINT))]
    with pytest.raises(KeyboardInterrupt):  # The main thread has left the import by now.
        handler._handle(signal.SIGINT, None)


def test_sigint_interrupts_an_import_once_it_cannot_be_deferred_any_longer(monkeypatch):
    monkeypatch.setattr(interrupts, "IMPORT_TRIES", 0)
    locking = SimpleNamespace(f_code=SimpleNamespace(co_filename=interrupts._IMPORT_MACHINERY))
    with pytest.raises(KeyboardInterrupt):
        interrupts.Interrupts()._handle(signal.SIGINT, locking)
