import signal
import sys
import types

import pytest

from flowyarn.cli import start


@pytest.mark.parametrize(
    ("before", "loading"),
    [
        (signal.default_int_handler, signal.SIG_DFL),
        (signal.SIG_IGN, signal.SIG_IGN),  # as for a background job of a shell script
    ],
)
def test_ctrl_c_during_imports_exits_quietly(monkeypatch, before, loading):
    seen = []

    class Loading(types.ModuleType):
        def __getattr__(self, name):
            seen.append(signal.getsignal(signal.SIGINT))
            return lambda: seen.append(signal.getsignal(signal.SIGINT)) or 7

    monkeypatch.setitem(sys.modules, "flowyarn.cli.main", Loading("flowyarn.cli.main"))
    handler = signal.signal(signal.SIGINT, before)
    try:
        assert start.flow() == 7
    finally:
        signal.signal(signal.SIGINT, handler)
    assert seen == [loading, before]


def test_flow_and_yarn_session_entry_points_exit_successfully(monkeypatch):
    monkeypatch.setattr(sys, "argv", ["flow", "--version"])
    assert start.flow() == 0
    monkeypatch.setattr(sys, "argv", ["yarn-session", "--help"])
    assert start.yarn_session() == 0
