"""Behavior of commands when their terminal is closed."""

from __future__ import annotations

import os
import pty
import signal
import sys
from pathlib import Path

UNDOES = """
import signal, sys
from pathlib import Path
from flowyarn.deployment.program.interrupts import interruptible

with interruptible():
    try:
        print("ready", flush=True)
        signal.pause()
    except KeyboardInterrupt:
        print("undoing it", flush=True)
        Path(sys.argv[1]).touch()
"""


def test_cleanup_runs_after_terminal_is_closed(tmp_path: Path) -> None:
    pid, terminal = pty.fork()
    if pid == 0:
        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the test runner may ignore SIGHUP
        os.execv(sys.executable, [sys.executable, "-c", UNDOES, str(tmp_path / "undone")])
    assert b"ready" in os.read(terminal, 100)
    os.close(terminal)
    assert os.waitpid(pid, 0)[1] == 0
    assert (tmp_path / "undone").exists()
