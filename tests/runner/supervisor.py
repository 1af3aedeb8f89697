"""Supervision of a test run, so that no process outlives it.

Test servers detach from their parents, change their user and clear their environment, so neither a
process group nor an environment variable identifies them. A child subreaper (see prctl(2)) adopts
them instead. There are three processes:

* The *front* process is the one that the user started.
* The *guardian* has its own process group, so it survives a SIGKILL of the front process's group.
  It stops the run when its pipe from the front process closes.
* The *worker* runs the tests in the front process's group, so the terminal controls it.

The front process and the guardian are both subreapers, and each cleans up if the other is killed.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from types import FrameType
from typing import NoReturn

import psutil

#: Time for pytest to print its report after Ctrl-C.
INTERRUPT_GRACE_S = 5
#: Time for a process to exit after the test that stopped it.
EXIT_GRACE_S = 30

_PR_SET_CHILD_SUBREAPER = 36
_STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT)


def supervise(run: Callable[[], int], clean_up: Callable[[], None]) -> int:
    """Call `run` in a child process, then kill every process that it started.

    Args:
        run: Runs the tests and returns the exit code.
        clean_up: Called after the last process has exited, also if this process is killed. It
            must be idempotent.

    Returns:
        The exit code of `run`, or 128 plus the number of the signal that stopped the run.
        After Ctrl-C, the process dies of SIGINT instead.
    """
    _become_subreaper()
    read_end, write_end = os.pipe()
    guardian = os.fork()
    if guardian == 0:
        os.close(write_end)
        _exit_with(lambda: _guard(run, clean_up, read_end))
    os.close(read_end)
    received: list[int] = []

    def request_stop(number: int, frame: FrameType | None) -> None:
        received.append(number)
        with suppress(BrokenPipeError):
            os.write(write_end, bytes([number]))

    for number in _STOP_SIGNALS:
        if number == signal.SIGINT or signal.getsignal(number) != signal.SIG_IGN:  # respect nohup
            signal.signal(number, request_stop)
    exit_code = _wait_for(guardian)
    _kill_descendants()
    clean_up()
    if received and received[0] == signal.SIGINT:
        # A calling shell script stops only if its child dies of the signal.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        signal.raise_signal(signal.SIGINT)
    return 128 + received[0] if received else exit_code


def leaked_processes() -> list[str]:
    """Describe the processes of the run that do not exit within `EXIT_GRACE_S`.

    Call this function from the `run` function of `supervise`, after the last test.
    """
    guardian = psutil.Process(os.getppid())
    deadline = time.monotonic() + EXIT_GRACE_S
    while True:
        descriptions = []
        for process in guardian.children(recursive=True):
            with suppress(psutil.Error):
                if process.pid != os.getpid() and process.status() != psutil.STATUS_ZOMBIE:
                    descriptions.append(f"{process.pid} {' '.join(process.cmdline()):.200}")
        if not descriptions or time.monotonic() > deadline:
            return descriptions
        time.sleep(0.05)


def _guard(run: Callable[[], int], clean_up: Callable[[], None], pipe: int) -> int:
    _become_subreaper()
    worker = os.fork()
    if worker == 0:
        os.close(pipe)
        # A shell starts a background job with SIGINT ignored, and the tests would inherit that.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        _exit_with(run)
    os.setpgid(0, 0)
    for number in _STOP_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    worker_process = psutil.Process(worker)

    def stop_on_request() -> None:
        if os.read(pipe, 1) == bytes([signal.SIGINT]):
            time.sleep(INTERRUPT_GRACE_S)
        with suppress(psutil.NoSuchProcess):
            worker_process.kill()

    threading.Thread(target=stop_on_request, daemon=True).start()
    exit_code = _wait_for(worker)
    _kill_descendants()
    clean_up()
    return exit_code


def _become_subreaper() -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


def _wait_for(child: int) -> int:
    """Reap adopted processes until `child` exits, and return its exit code as a shell would."""
    while True:
        pid, status = os.wait()
        if pid == child:
            exit_code = os.waitstatus_to_exitcode(status)
            return exit_code if exit_code >= 0 else 128 - exit_code


def _kill_descendants() -> None:
    # Repeat, because a process can fork between the listing and the signal.
    while descendants := psutil.Process().children(recursive=True):
        for process in descendants:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        with suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        time.sleep(0.01)


def _exit_with(function: Callable[[], int]) -> NoReturn:
    """End a forked process with the exit code of `function`, without unwinding the stack."""
    exit_code = 1
    try:
        exit_code = function()
    except KeyboardInterrupt:
        exit_code = 128 + signal.SIGINT
    except BrokenPipeError:
        exit_code = 128 + signal.SIGPIPE
    except BaseException:
        traceback.print_exc()
    finally:
        with suppress(OSError):
            sys.stdout.flush()
        os._exit(exit_code)
