"""Post-mortem debugging: reruns a user function call that raised and opens pdb on the error."""

from __future__ import annotations

import os
import sys
import traceback
from pdb import Pdb
from types import FrameType, TracebackType
from typing import Any, Final

from flowyarn.errors import FlowyarnError
from flowyarn.records.literals import plain
from flowyarn.system.text import printable, short
from flowyarn.testing.failed_call_replay import FailedCallReplay
from flowyarn.tools.debug.single_record import SingleRecordRun
from flowyarn_engine.taskmanager.failures.error_report import (
    is_ours,
    is_users,
    user_traceback,
    users_call,
)

#: The environment variable that holds a debugpy port. If it is set, `flow debug` waits for an
#: editor to attach on that port instead of opening pdb.
LISTEN_VARIABLE: Final = "FLOWYARN_DEBUG_LISTEN"


class _UserFramePdb(Pdb):
    """A pdb that starts in the innermost user frame rather than in library code."""

    def setup(self, f: FrameType | None, tb: TracebackType | None) -> None:
        """Set up pdb and select the innermost user frame."""
        super().setup(f, tb)
        users = [number for number, (frame, _) in enumerate(self.stack) if is_users(frame)]
        if users:
            self.curindex = users[-1]
            self.curframe = self.stack[self.curindex][0]
            self.curframe_locals = self.curframe.f_locals


def call_and_debug(
    call: FailedCallReplay | SingleRecordRun, interactive: bool = True
) -> tuple[bool, Any]:
    """Rerun a user function call and print its result, or open pdb if it raises.

    Args:
        call: The call to run.
        interactive: Whether to open pdb on failure. If false, the traceback is printed.

    Returns:
        Whether the call succeeded, and its result encoded as Python literals.
    """
    try:
        with call:
            result = call.prepare()()
            print(f"result    {printable(short(result))}")
            for name, value in call.state().items():
                print(f"  state     {name} = {printable(short(value))}")
            return True, plain(result)
    except Exception as error:  # usually raised by the user function being debugged
        if isinstance(error, FlowyarnError) and users_call(error)[0] is None:
            raise
        if interactive:
            _debug(error)
        else:
            print(printable(user_traceback(error), lines=True))
        return False, None


def _debug(error: Exception) -> None:
    print(printable("".join(traceback.format_exception_only(error)).rstrip(), lines=True))
    trace = error.__traceback__
    while trace is not None and trace.tb_next and is_ours(trace.tb_frame.f_code.co_filename):
        trace = trace.tb_next
    sys.stdout.flush()
    if port := os.environ.get(LISTEN_VARIABLE):
        _wait_for_editor(int(port), error.with_traceback(trace))
        return
    debugger = _UserFramePdb()
    debugger.reset()
    debugger.interaction(None, trace)


def _wait_for_editor(port: int, error: Exception) -> None:
    """Wait for an editor to attach, then break where the error was raised.

    Raises:
        FlowyarnError: If the port is in use.
    """
    # debugpy would warn that it cannot set breakpoints in Python's frozen modules.
    os.environ.setdefault("PYDEVD_DISABLE_FILE_VALIDATION", "1")
    import debugpy

    try:
        _, port = debugpy.listen(("127.0.0.1", port))
    except RuntimeError as cause:
        raise FlowyarnError(f"--listen: cannot listen on port {port}", detail=str(cause)) from cause
    print(f"Waiting for an editor on localhost:{port} ...", flush=True)
    debugpy.wait_for_client()
    debugpy.trigger_exception_handler(error, as_uncaught=False)
