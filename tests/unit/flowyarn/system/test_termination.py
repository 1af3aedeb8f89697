import signal

import pytest

from flowyarn.system.termination import Terminated, graceful_termination, is_user_interrupt


def test_sigterm_unwinds_the_program_before_the_signal_is_raised_again(monkeypatch):
    raised = []
    monkeypatch.setattr(signal, "SIGHUP", signal.SIGURG)  # leave the test runner's SIGHUP alone
    before = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        with pytest.raises(Terminated), graceful_termination():
            raise_signal = signal.raise_signal
            monkeypatch.setattr(signal, "raise_signal", raised.append)
            raise_signal(signal.SIGTERM)
        assert raised == [signal.SIGTERM]
        assert signal.getsignal(signal.SIGTERM) is signal.SIG_DFL
        signal.signal(signal.SIGTERM, print)
        with graceful_termination():
            assert signal.getsignal(signal.SIGTERM) is print, "a custom handler must be preserved"
    finally:
        signal.signal(signal.SIGTERM, before)


def test_keyboard_interrupt_counts_as_a_user_interrupt_but_sigterm_does_not():
    assert is_user_interrupt(KeyboardInterrupt()) and not is_user_interrupt(
        Terminated(signal.SIGTERM)
    )
