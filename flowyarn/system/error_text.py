"""Formatting of errors for users: message, detail, hint and the traceback of user code.

Internal flowyarn frames are hidden unless verbose output is requested.
"""

from __future__ import annotations

import importlib
import linecache
import runpy
import traceback
from pathlib import Path
from types import TracebackType

from flowyarn import missing_modules
from flowyarn.errors import FlowyarnError, JobFailedError

#: Paths of flowyarn and of Python's import system, whose frames are irrelevant to the user.
_INTERNAL_PATHS = (
    # Do not resolve symlinks. The path must match the file names in tracebacks, which are the paths
    # under which the files were imported.
    str(Path(__file__).parents[1]),
    str(Path(importlib.__file__).parent),
    runpy.__file__,
)
_ENGINE = "flowyarn_engine"
_STANDARD_LIBRARY = str(Path(traceback.__file__).parent)


def describe(error: BaseException, *, verbose: bool = False) -> str:
    """Format an error for standard error, without a trailing newline."""
    lines: list[str] = []
    if isinstance(error, FlowyarnError):
        detail = error.detail or ""
        if isinstance(error, JobFailedError) and error.cause_traceback:
            trace = error.cause_traceback.rstrip()
            lines.append(trace)
            # The detail repeats the traceback, which is shown above.
            detail = detail.replace(trace, "").strip()
        lines.append(f"error: {error.message}")
        lines += detail.splitlines()
        if error.hint:
            lines.append(f"Hint: {error.hint}")
    else:
        lines.append(f"error: {type(error).__name__}: {error}")
    if verbose:
        lines.insert(0, "".join(traceback.format_exception(error)).rstrip("\n"))
    return "\n".join(lines)


def program_line(error: BaseException) -> str | None:
    """Return the error's location in user code, such as `job.py, line 12: env.execute()`."""
    location = None
    for frame, line in traceback.walk_tb(error.__traceback__):
        filename = frame.f_code.co_filename
        # Skip installed libraries, which are not part of the user's program.
        if not (_is_machinery(filename) or _is_installed(filename)):
            location = filename, line
    if location is None:
        return None
    text = linecache.getline(*location).strip()
    place = f"{Path(location[0]).name}, line {location[1]}"
    return f"{place}: {text}" if text else place


def add_program_location(error: FlowyarnError) -> None:
    """Append the error's location in the user's program to its detail."""
    if line := program_line(error):
        error.detail = f"{error.detail}\nin {line}" if error.detail else f"in {line}"


def program_traceback(error: BaseException) -> str:
    """Format the traceback of an error in a user's program, without the launcher's frames.

    If flowyarn rejected an argument, its frames below the user's code are also omitted.
    """
    frames = _from_user_code(error.__traceback__)
    if isinstance(error, SyntaxError) and frames is error.__traceback__:
        # A SyntaxError in the program itself includes its location and has no frames to show.
        frames = None
    formatted = traceback.TracebackException(type(error), error, frames, compact=True)
    hidden = _is_machinery if is_rejected_argument(error) else missing_modules.__file__.__eq__
    formatted.stack = traceback.StackSummary.from_list(
        [frame for frame in formatted.stack if not hidden(frame.filename)]
    )
    text = "".join(formatted.format()).rstrip("\n")
    if isinstance(error, ModuleNotFoundError) and (error.name or "").split(".")[0] == "pyflink":
        text += (
            "\nHint: `flow run` runs the program unchanged; to run it with `python`, import "
            "flowyarn"
        )
        text += " instead of pyflink (the names are the same)"
    if isinstance(error, NameError) and (reason := missing_modules.explain_name_error(error)):
        text += f"\nHint: {reason}"
    return text


def is_rejected_argument(error: BaseException) -> bool:
    """Return whether the error is a TypeError or ValueError raised inside flowyarn."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_argument_error = isinstance(error, TypeError | ValueError) and bool(frames)
    return is_argument_error and _is_machinery(frames[-1].f_code.co_filename)


def format_user_frames(error: BaseException) -> str:
    """Format an error's traceback without flowyarn's frames.

    Frames of standard library functions that flowyarn called are also omitted.
    """
    formatted = traceback.TracebackException.from_exception(error, compact=True)
    # Hide the chained exception. If Ctrl-C was pressed twice, it is only the first
    # KeyboardInterrupt.
    formatted.__context__ = None
    frames, is_internal = [], False
    for frame in formatted.stack:
        is_internal = _is_machinery(frame.filename) or (
            is_internal and _is_standard(frame.filename)
        )
        if not is_internal:
            frames.append(frame)
    formatted.stack = traceback.StackSummary.from_list(frames)
    return "".join(formatted.format())


def _is_installed(filename: str) -> bool:
    return "site-packages" in filename or filename.startswith(_STANDARD_LIBRARY)


def _is_standard(filename: str) -> bool:
    return filename.startswith(_STANDARD_LIBRARY) and "site-packages" not in filename


def _from_user_code(trace: TracebackType | None) -> TracebackType | None:
    """Return the traceback from its first frame outside flowyarn and the import system."""
    start = trace
    while start is not None and _is_machinery(start.tb_frame.f_code.co_filename):
        start = start.tb_next
    return start if start is not None else trace


def _is_machinery(filename: str) -> bool:
    return filename.startswith(("<frozen ", *_INTERNAL_PATHS)) or _ENGINE in filename
