"""What is told about an error: its class, its text and the user's own lines.

Frames of flowyarn, of its libraries and of the import machinery that lead to the user's are left
out: whoever reads it wants to see where *their* function failed.
"""

from __future__ import annotations

import os
import sys
import traceback
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType, TracebackType
from typing import Any, Final

import flowyarn
import flowyarn_engine
from flowyarn.errors import FlowyarnError, StateError, TaskCancelled
from flowyarn.system.text import short
from flowyarn_engine.rpc import control_pb2 as pb

#: Longer error texts are cut: a message has to carry them, and a person has to read them.
TEXT_MAX: Final = 64 * 1024

#: The directories of our own modules. (`flowyarn.__file__` is None in a program that lies beside a
#: checkout of that name.)
OURS: Final = tuple(
    os.path.dirname(os.path.abspath(module.__file__ or "")) + os.sep
    for module in (flowyarn.errors, flowyarn_engine)
)
_LIBRARIES: Final = (
    *(
        os.sep + part + os.sep
        for part in ("cloudpickle", "importlib", "concurrent", "asyncio", "fsspec", "hdfs_native")
    ),
    os.sep + "contextlib.py",
)


def failure_of(error: BaseException, *, task: str = "", operator: str | None = None) -> pb.Failure:
    """The failure as it is sent.

    Args:
        error: what was raised.
        task: name of the task with its subtask ("Map (1/2)#0").
        operator: the operator of the task in which it was raised.
    """
    failure = pb.Failure(
        error_class=_cut(_class_name(error)),
        message=_cut(_text(error)),
        traceback=_cut(user_traceback(error)),
        task=task,
        detail=_cut(_place(error, operator)) if operator else "",
    )
    failure.persists = getattr(error, "persists", False)
    if isinstance(error, FlowyarnError):
        failure.message = _cut(error.message)
        failure.detail = _cut("\n".join(filter(None, (error.detail, failure.detail))))
        failure.hint = _cut(error.hint or "")
        failure.suppresses_restarts = error.suppresses_restarts
    elif isinstance(error, ImportError) or _lacks_what_was_pickled(error):
        failure.hint = _how_to_import(error)
        failure.suppresses_restarts = True  # a restart would fail to import the same module
    elif operator and isinstance(error, TypeError | AttributeError) and _was_given_none(error):
        failure.hint = "the function before it gave None: is a `return` missing there?"
    return failure


def _was_given_none(error: BaseException) -> bool:
    """Whether the user's function was called with None, and failed for that."""
    trace = users_call(error)[0]
    return (
        trace is not None
        and "NoneType" in _text(error)
        and any(argument.endswith("=None") for argument in _arguments(trace.tb_frame))
    )


def _lacks_what_was_pickled(error: BaseException) -> bool:
    """Whether a module does not have what a pickle refers to, as pickle tells it."""
    return isinstance(error, AttributeError) and _text(error).startswith("Can't get attribute ")


def _how_to_import(error: BaseException) -> str:
    """What helps if something cannot be imported."""
    # The class belongs to the program's `__main__`, which a task does not have.
    if repr(sys.modules["__main__"]) in _text(error):
        return "put it into a module that the program imports, or make it in open()"
    again = "start the job again, from its last checkpoint if it has one (`flow run -s`)"
    if f"{flowyarn.__name__}." in _text(error) or f"{flowyarn_engine.__name__}." in _text(error):
        return f"flowyarn has changed since the job was submitted: {again}"
    if isinstance(error, ModuleNotFoundError):
        return (
            f"the tasks must have {error.name} too: ship it with -pyfs or env.add_python_file(), "
            "or have it installed with -pyreq or env.set_python_requirements()"
        )
    return f"if that module has changed since the job was submitted, {again}"


def _place(error: BaseException, operator: str) -> str:
    """Where it was raised: the operator, and what the user's function was called with there.

    Where it was not raised in the function, but by calling it or by what it gave: which one it is.
    """
    trace, ours = users_call(error)
    if trace is not None:
        verb, what = "called with", ", ".join(_arguments(trace.tb_frame))
    else:
        verb, what = "running", ", ".join(_users_functions(ours.tb_frame) if ours else ())
    return f"in operator {operator}" + (f", {verb} {what}" if what else "")


def users_call(error: BaseException) -> tuple[TracebackType | None, TracebackType | None]:
    """Where the user's code was entered, and the call of ours that did so."""
    trace, ours = error.__traceback__, None
    while trace is not None and is_ours(trace.tb_frame.f_code.co_filename):
        trace, ours = trace.tb_next, trace
    return trace, ours


def _users_functions(frame: FrameType) -> Iterator[str]:
    """The functions of the user's that a frame of ours has at hand."""
    for value in frame.f_locals.values():
        code = getattr(value, "__code__", None)
        if code is not None and not is_ours(code.co_filename):
            yield f"{code.co_name}() ({code.co_filename}:{code.co_firstlineno})"


def _arguments(frame: FrameType) -> Iterator[str]:
    """The arguments of a call: records, keys, windows. Of a context only its key is of interest."""
    code = frame.f_code
    for name in code.co_varnames[: code.co_argcount]:
        value: Any = frame.f_locals.get(name)
        if not type(value).__module__.startswith("flowyarn_engine"):
            if name != "self":
                yield f"{name}={short(value)}"
        elif hasattr(value, "get_current_key"):
            with suppress(StateError):  # there is no current key
                yield f"key={short(value.get_current_key())}"


def user_traceback(error: BaseException) -> str:
    """The traceback from the first frame of the user's on; empty where there is none.

    An error of our own ends at the user's last line, and what it was made of is not shown: its
    text says what happened. Its detail and hint are told beside the traceback.
    """
    formatted = traceback.TracebackException(type(error), error, None, compact=True)
    if isinstance(error, FlowyarnError):
        formatted.__cause__ = formatted.__context__ = None
    found = False
    for part, cause in _chain(formatted, error):
        frames = _user_frames(cause)
        part.stack = traceback.StackSummary.from_list(frames)
        found = found or bool(frames)
    if not found:
        return ""
    text = "".join(formatted.format())
    return text.replace(str(error), error.message) if isinstance(error, FlowyarnError) else text


def _chain(
    formatted: traceback.TracebackException, error: BaseException
) -> list[tuple[traceback.TracebackException, BaseException]]:
    """The formatted exceptions with those they were made from, causes and contexts included."""
    pairs = []
    pending: list[tuple[traceback.TracebackException | None, BaseException | None]] = [
        (formatted, error)
    ]
    while pending:
        part, cause = pending.pop()
        if part is None or cause is None:
            continue
        pairs.append((part, cause))
        pending += [
            (part.__cause__, cause.__cause__),
            (part.__context__, cause.__context__),
        ]
    return pairs


def _user_frames(error: BaseException) -> list[traceback.FrameSummary]:
    """The frames without those of ours that only lead to the user's."""
    extracted = traceback.extract_tb(error.__traceback__)
    users = [number for number, one in enumerate(extracted) if not is_ours(one.filename)]
    if not users:
        return []
    frames = [extracted[number] for number in users]
    if not isinstance(error, FlowyarnError | TaskCancelled):
        # The error was raised below the user's last frame, in a library: its frames belong to the
        # story.
        frames += extracted[users[-1] + 1 :]
    return [one for one in frames if not one.filename.startswith("<frozen importlib")]


def is_ours(filename: str) -> bool:
    """Whether a file is of flowyarn, or of what leads from it to the user's code."""
    return filename.startswith((*OURS, "<frozen", "<SQL>")) or any(
        part in filename for part in _LIBRARIES
    )


def is_users(frame: FrameType) -> bool:
    """Whether a frame is of the user's own code, and of no library."""
    filename = frame.f_code.co_filename
    library = filename.startswith((sys.base_prefix, sys.prefix)) or "site-packages" in filename
    return not (library or is_ours(filename))


def _class_name(error: BaseException) -> str:
    kind = type(error)
    if kind.__module__ in ("builtins", "__main__", FlowyarnError.__module__):
        return kind.__qualname__
    return f"{kind.__module__}.{kind.__qualname__}"


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except BaseException as second:  # a user's `__str__` that fails must not hide the error itself
        return f"<its text cannot be had: {second!r}>"


def _cut(text: str) -> str:
    """As a message can carry it. Names of files may hold what is no UTF-8: that is spelled out."""
    text = text.encode("utf-8", "backslashreplace").decode()
    return (
        text
        if len(text) <= TEXT_MAX
        else text[: TEXT_MAX // 2] + "\n...\n" + text[-TEXT_MAX // 2 :]
    )
