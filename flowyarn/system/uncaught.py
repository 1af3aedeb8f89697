"""Display of uncaught flowyarn errors in programs that are run directly with Python.

The output is the same as under `flow run`: the user's traceback, the primary message, the detail
and the hint. The flowyarn frames between `execute()` and the error are omitted, except under
`python -X dev`. These frames are also omitted when Ctrl-C interrupts an embedded job, and when
flowyarn rejects an argument with a TypeError or ValueError. Python's default hook displays all
other errors.
"""

from __future__ import annotations

import os
import re
import select
import sys
from types import TracebackType

from flowyarn.errors import FlowyarnError, JobError
from flowyarn.system.standard_streams import print_to_stderr


def install_excepthook() -> None:
    """Install `sys.excepthook` unless the program has set its own. This is idempotent."""
    if sys.excepthook is sys.__excepthook__:
        sys.excepthook = _show
    if not sys.flags.dev_mode:
        # IPython ignores `sys.excepthook` and displays the lines that this method returns.
        FlowyarnError._render_traceback_ = _lines  # type: ignore[attr-defined]


def _lines(error: FlowyarnError) -> list[str]:
    """Return the lines that IPython displays for an error.

    The error location omits the numeric file name that IPython generates for a notebook cell.
    """
    from flowyarn.system.error_text import describe, program_line

    location = None if isinstance(error, JobError) else program_line(error)
    return [*describe(error).splitlines(), *([f"in {_CELL.sub('', location)}"] if location else [])]


#: Matches the generated file name of a notebook cell in an error location such as `1234.py, line
#: 5`.
_CELL = re.compile(r"^\d+\.py, ")


def _show(kind: type[BaseException], error: BaseException, trace: TracebackType | None) -> None:
    from flowyarn.system.error_text import (
        add_program_location,
        describe,
        format_user_frames,
        is_rejected_argument,
    )

    is_flowyarn_error = isinstance(
        error, FlowyarnError | KeyboardInterrupt
    ) or is_rejected_argument(error)
    if not is_flowyarn_error or sys.flags.dev_mode:
        sys.__excepthook__(kind, error, trace)
        return
    if not isinstance(error, FlowyarnError):
        print_to_stderr(format_user_frames(error).rstrip("\n"))
        return

    if not isinstance(error, JobError):
        add_program_location(error)
    if not is_broken_stdout_pipe(error):
        print_to_stderr(describe(error))


def is_broken_stdout_pipe(error: BaseException) -> bool:
    """Return whether the error is a broken pipe on standard output (`python job.py | head`).

    The caller need not report such an error. When this function returns True, it has also
    redirected standard output to /dev/null.
    """
    if not isinstance(error, BrokenPipeError) and "BrokenPipeError" not in str(error):
        return False
    output = sys.__stdout__
    if output is None or output.closed:
        return False
    poll = select.poll()
    poll.register(output.fileno(), 0)
    if not poll.poll(0):
        return False
    os.dup2(os.open(os.devnull, os.O_WRONLY), output.fileno())
    return True
