"""How a failure is told to a person: one primary line, detail, hint; the user's own traceback.

Nothing of ours is shown unless it is asked for.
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

#: Paths of our own code and of Python's import system, whose frames mean nothing to the user.
_OURS = (
    # Not resolved, since frames have the paths by which files were imported.
    str(Path(__file__).parents[1]),
    str(Path(importlib.__file__).parent),
    runpy.__file__,
)
_ENGINE = "flowyarn_engine"
_STANDARD_LIBRARY = str(Path(traceback.__file__).parent)


def describe(error: BaseException, *, verbose: bool = False) -> str:
    """The text for standard error, without a newline at its end."""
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
    """Where in the user's program an error of ours came up: `job.py, line 12: env.execute()`."""
    found = None
    for frame, line in traceback.walk_tb(error.__traceback__):
        filename = frame.f_code.co_filename
        # Frames of installed libraries are skipped: they are no place in the program.
        if not (_is_machinery(filename) or _is_installed(filename)):
            found = filename, line
    if found is None:
        return None
    text = linecache.getline(*found).strip()
    place = f"{Path(found[0]).name}, line {found[1]}"
    return f"{place}: {text}" if text else place


def place_in_program(error: FlowyarnError) -> None:
    """Add to the detail of an error of ours where in the user's program it came up."""
    if line := program_line(error):
        error.detail = f"{error.detail}\nin {line}" if error.detail else f"in {line}"


def program_traceback(error: BaseException) -> str:
    """The traceback of what a user's program raised, without the frames that started it.

    Frames of ours below the user's code stay out too, unless there are no others.
    """
    frames = _from_user_code(error.__traceback__)
    if isinstance(error, SyntaxError) and frames is error.__traceback__:
        # A SyntaxError in the program itself: it names its place, and there are no frames to show.
        frames = None
    formatted = traceback.TracebackException(type(error), error, frames, compact=True)
    hidden = _is_machinery if refuses_argument(error) else missing_modules.__file__.__eq__
    formatted.stack = traceback.StackSummary.from_list(
        [frame for frame in formatted.stack if not hidden(frame.filename)]
    )
    text = "".join(formatted.format()).rstrip("\n")
    if isinstance(error, ModuleNotFoundError) and (error.name or "").split(".")[0] == "pyflink":
        text += "\nHint: `flow run` runs the program as it is; for `python` import flowyarn where"
        text += " it imports pyflink: the names are the same"
    return text


def refuses_argument(error: BaseException) -> bool:
    """Whether it is a TypeError or ValueError that was raised in a frame of ours."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    refused = isinstance(error, TypeError | ValueError) and bool(frames)
    return refused and _is_machinery(frames[-1].f_code.co_filename)


def own_frames(error: BaseException) -> str:
    """The traceback without frames of ours, and of the standard library where we called it."""
    formatted = traceback.TracebackException.from_exception(error, compact=True)
    # The context would be the interrupt before, if Ctrl-C was pressed twice.
    formatted.__context__ = None
    frames, ours = [], False
    for frame in formatted.stack:
        ours = _is_machinery(frame.filename) or (ours and _is_standard(frame.filename))
        if not ours:
            frames.append(frame)
    formatted.stack = traceback.StackSummary.from_list(frames)
    return "".join(formatted.format())


def _is_installed(filename: str) -> bool:
    return "site-packages" in filename or filename.startswith(_STANDARD_LIBRARY)


def _is_standard(filename: str) -> bool:
    return filename.startswith(_STANDARD_LIBRARY) and "site-packages" not in filename


def _from_user_code(trace: TracebackType | None) -> TracebackType | None:
    """The traceback from its first frame that is neither ours nor of the import machinery."""
    start = trace
    while start is not None and _is_machinery(start.tb_frame.f_code.co_filename):
        start = start.tb_next
    return start if start is not None else trace


def _is_machinery(filename: str) -> bool:
    return filename.startswith(("<frozen ", *_OURS)) or _ENGINE in filename
