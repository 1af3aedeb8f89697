"""Tests for raising TaskCancelled in another thread."""

from __future__ import annotations

import subprocess
import sys

from deadline import DEADLINE_S

# Runs in a child process, because the failure is an endless loop inside the interpreter.
PROGRAM = """
import sys, threading
from flowyarn.errors import TaskCancelled
from flowyarn_engine.operators.functions.thread_interrupt import raise_cancelled

started, blocker = threading.Event(), threading.Lock()
blocker.acquire()

def block():
    try:
        started.set()
        blocker.acquire()
        while True:
            pass
    except TaskCancelled:
        print("canceled")

def traced_call():
    print("called")

sys.setswitchinterval(1000)  # the thread keeps the GIL until it blocks
thread = threading.Thread(target=block)
thread.start()
started.wait()
sys.settrace(lambda *event: None)
raise_cancelled(thread.ident)
traced_call()
blocker.release()
thread.join()
"""


def test_traced_thread_keeps_running_while_the_canceled_thread_is_blocked() -> None:
    output = subprocess.check_output([sys.executable, "-c", PROGRAM], text=True, timeout=DEADLINE_S)
    assert output.split() == ["called", "canceled"]
