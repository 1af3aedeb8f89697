"""Error reports with the exception class, the message and the user's traceback.

Frames of flowyarn, its libraries and the import machinery that lead to user code are omitted, so
that the report shows where the user's function failed.
"""

from __future__ import annotations

import os
import re
import sys
import traceback
from collections.abc import Iterator
from contextlib import suppress
from types import FrameType, ModuleType, TracebackType
from typing import Any, Final

import flowyarn
import flowyarn_engine
from flowyarn.errors import DataConnectionError, FlowyarnError, StateError, TaskCancelled
from flowyarn.system.text import short
from flowyarn_engine.operators.memory_hints import hint_of_error
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.full_disk import explain_full_disk

#: Longer error strings are truncated so that they fit in a message and remain readable.
TEXT_MAX: Final = 64 * 1024

#: The directories of flowyarn's packages. `flowyarn.__file__` is not used because it can be None.
#: That happens when a checkout directory named `flowyarn` next to the user's program is imported as
#: a namespace package.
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
#: The dynamic loader's message for a binary that needs a newer C or C++ library.
_NEWER_SYSTEM: Final = re.compile(r"version `(GLIBC|GLIBCXX|CXXABI)_\S+ not found")


def failure_of(error: BaseException, *, task: str = "", operator: str | None = None) -> pb.Failure:
    """Convert an exception to a `Failure` message.

    Args:
        error: The exception that was raised.
        task: The task name with its subtask, for example "Map (1/2)#0".
        operator: The operator in which the exception was raised.
    """
    failure = pb.Failure(
        error_class=_truncate(_class_name(error)),
        message=_truncate(_text(error)),
        traceback=_truncate(user_traceback(error)),
        task=task,
        detail=_truncate(_place(error, operator)) if operator else "",
    )
    failure.persists = getattr(error, "persists", False)
    if isinstance(error, FlowyarnError):
        failure.message = _truncate(error.message)
        failure.detail = _truncate("\n".join(filter(None, (error.detail, failure.detail))))
        failure.hint = _truncate(error.hint or "")
        failure.suppresses_restarts = error.suppresses_restarts
        if isinstance(error, DataConnectionError):
            failure.peer = error.peer
    elif hint := hint_of_error(error):
        failure.hint = _truncate(hint)
    elif isinstance(error, ImportError | OSError) and _NEWER_SYSTEM.search(_text(error)):
        failure.hint = (
            "a package was built for a newer system than this machine's; ship a wheel with an "
            "older manylinux tag (-pyreq FILE#DIR), or on YARN, install the package in the "
            "client's environment instead of using -pyreq"
        )
        failure.suppresses_restarts = isinstance(error, ImportError)
    elif isinstance(error, ImportError) or _is_missing_pickled_attribute(error):
        failure.hint = _import_hint(error)
        failure.suppresses_restarts = True  # a restart would fail to import the same module
    elif (
        operator and isinstance(error, TypeError | AttributeError) and _was_called_with_none(error)
    ):
        failure.hint = "the upstream function returned None; check whether it is missing a `return`"
    explain_full_disk(failure, error)
    return failure


def _was_called_with_none(error: BaseException) -> bool:
    """Return whether the user's function failed because it was called with None."""
    trace = users_call(error)[0]
    return (
        trace is not None
        and "NoneType" in _text(error)
        and any(argument.endswith("=None") for argument in _arguments(trace.tb_frame))
    )


def _is_missing_pickled_attribute(error: BaseException) -> bool:
    """Return whether unpickling failed because a module lacks a referenced attribute."""
    if not isinstance(error, AttributeError):
        return False
    if _text(error).startswith(("Can't get attribute ", "Can't resolve path ")):
        return True
    # Since Python 3.14, pickle passes on the module's own error. It differs from an ordinary
    # attribute error in that the calling code does not look up the attribute itself.
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return (
        sys.version_info >= (3, 14)
        and isinstance(error.obj, ModuleType)
        and bool(frames)
        and {error.name, "getattr", "__getattr__"}.isdisjoint(frames[-1].f_code.co_names)
        and frames[-1].f_code.co_name != "__getattr__"
    )


def _import_hint(error: BaseException) -> str:
    """Return the hint for an import failure."""
    # Unpickling failed on a class defined in the user's main script. That script is not `__main__`
    # in a task's process. A process that was started with `-m` reports the module's real name.
    if any(name in _text(error) for name in ("module '__main__'", repr(sys.modules["__main__"]))):
        return "move it to a module that the program imports, or create it in open()"
    restart_hint = "restart the job, from its last checkpoint if it has one (`flow run -s`)"
    if f"{flowyarn.__name__}." in _text(error) or f"{flowyarn_engine.__name__}." in _text(error):
        return f"flowyarn has changed since the job was submitted: {restart_hint}"
    if isinstance(error, ModuleNotFoundError):
        return (
            f"the tasks also need {error.name}: ship it with -pyfs or env.add_python_file(), or "
            "install it with -pyreq or env.set_python_requirements()"
        )
    return f"if that module has changed since the job was submitted, {restart_hint}"


def _place(error: BaseException, operator: str) -> str:
    """Describe where an error was raised: the operator and the user function's arguments.

    The traceback has no user frame if the error occurred while the engine called the function or
    handled its result. In that case, the description names the function instead of its arguments.
    """
    trace, ours = users_call(error)
    if trace is not None:
        verb, subject = "called with", ", ".join(_arguments(trace.tb_frame))
    else:
        verb, subject = "running", ", ".join(_users_functions(ours.tb_frame) if ours else ())
    return f"in operator {operator}" + (f", {verb} {subject}" if subject else "")


def users_call(error: BaseException) -> tuple[TracebackType | None, TracebackType | None]:
    """Return the traceback entries of the first user frame and its calling engine frame."""
    trace, ours = error.__traceback__, None
    while trace is not None and is_ours(trace.tb_frame.f_code.co_filename):
        trace, ours = trace.tb_next, trace
    return trace, ours


def _users_functions(frame: FrameType) -> Iterator[str]:
    """Yield the name and location of each user function in an engine frame's locals."""
    for value in frame.f_locals.values():
        code = getattr(value, "__code__", None)
        if code is not None and not is_ours(code.co_filename):
            yield f"{code.co_name}() ({code.co_filename}:{code.co_firstlineno})"


def _arguments(frame: FrameType) -> Iterator[str]:
    """Yield the arguments of a frame's function as `name=value` strings.

    A context argument, such as `ctx` of a process function, is shown as its current key.
    """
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
    """Return the traceback from the first user frame, or "" if there is no user frame.

    The traceback of a `FlowyarnError` ends at the last user frame and omits the causes, because the
    message already explains the problem. Its detail and hint are reported separately.
    """
    formatted = traceback.TracebackException(type(error), error, None, compact=True)
    if isinstance(error, FlowyarnError):
        formatted.__cause__ = formatted.__context__ = None
    has_user_frames = False
    for part, cause in _chain(formatted, error):
        frames = _user_frames(cause)
        part.stack = traceback.StackSummary.from_list(frames)
        has_user_frames = has_user_frames or bool(frames)
    if not has_user_frames:
        return ""
    text = "".join(formatted.format())
    return text.replace(str(error), error.message) if isinstance(error, FlowyarnError) else text


def _chain(
    formatted: traceback.TracebackException, error: BaseException
) -> list[tuple[traceback.TracebackException, BaseException]]:
    """Pair each exception in the chain of causes and contexts with its formatted form."""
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
    """Return the traceback's frames without the engine frames that lead to user code."""
    extracted = traceback.extract_tb(error.__traceback__)
    users = [number for number, frame in enumerate(extracted) if not is_ours(frame.filename)]
    if not users:
        return []
    frames = [extracted[number] for number in users]
    if not isinstance(error, FlowyarnError | TaskCancelled):
        # Keep the frames below the last user frame, because a library may have raised the error
        # there.
        frames += extracted[users[-1] + 1 :]
    return [frame for frame in frames if not frame.filename.startswith("<frozen importlib")]


def is_ours(filename: str) -> bool:
    """Return whether a file belongs to flowyarn or a library through which it calls user code."""
    return filename.startswith((*OURS, "<frozen", "<SQL>")) or any(
        part in filename for part in _LIBRARIES
    )


def is_users(frame: FrameType) -> bool:
    """Return whether a frame belongs to user code rather than to flowyarn or a library."""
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
    # a failing `__str__` in user code must not hide the original error
    except BaseException as second:
        return f"<cannot convert the exception to a string: {second!r}>"


def _truncate(text: str) -> str:
    """Truncate a string to about `TEXT_MAX` characters so that it fits in an RPC message.

    Characters that are not valid in UTF-8, which file names may contain, are escaped.
    """
    text = text.encode("utf-8", "backslashreplace").decode()
    return (
        text
        if len(text) <= TEXT_MAX
        else text[: TEXT_MAX // 2] + "\n...\n" + text[-TEXT_MAX // 2 :]
    )
