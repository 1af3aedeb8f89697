"""Determines from the call stack whether user code or flowyarn caused a side effect.

Read-only mode blocks only the side effects of user code. The stack is inspected up to the innermost
flowyarn frame, which decides the result. Frames of the standard library and of installed packages
are ignored, because both user code and flowyarn call them. A thread whose stack has only such
frames is attributed to the code that started it. Everything else counts as user code.
"""

from __future__ import annotations

import asyncio
import functools
import os
import sys
import sysconfig
import threading
from contextvars import ContextVar, copy_context
from types import FrameType
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

#: flowyarn modules that call user code and have no side effects of their own. If one of them calls
#: an installed package, read-only mode treats that package as user code.
_USER_CODE_CALLERS: Final = (
    "flowyarn.cep",
    "flowyarn.datastream",
    "flowyarn.deployment.program.entry_point",
    "flowyarn.deployment.program.runner",
    "flowyarn.system.cloudpickle_io",
    "flowyarn.table",
    "flowyarn.testing.failed_call_replay",
    "flowyarn.tools.debug.single_record",
    "flowyarn_engine.network.partitioner",
    "flowyarn_engine.operators",
)
#: flowyarn modules that call only operations of connectors, catalogs and sources that are declared
#: free of side effects. Read-only mode does not attribute the called code to the user, even if the
#: user wrote it, so that code can open connections, start processes and change files.
_DECLARED_CALLERS: Final = (
    "flowyarn.connectors.hybrid_source",
    "flowyarn.io.source_reader",
    "flowyarn.io.split_assigner",
    "flowyarn.tools.rehearse.graph_rewrite",
    "flowyarn.table.catalog_overlay",
    "flowyarn.table.connectors",
    "flowyarn.table.runtime.operators.lookup",
    "flowyarn.table.catalog_backend",
    "flowyarn_engine.coordination",
    "flowyarn_engine.operators.sources.operator",
)
#: Utilities that plug-ins use as well. Like libraries, they act on behalf of their caller.
_UTILITIES: Final = ("flowyarn.io.retry", "flowyarn.system.http")
#: Modules of the standard library that start processes only to query the system.
_HARMLESS: Final = ("ctypes.util", "platform", "uuid")
_OWN_PACKAGES: Final = ("flowyarn", "flowyarn_engine")
_LIBRARY_PREFIXES: Final = ("<", os.path.dirname(os.__file__), sysconfig.get_path("platstdlib"))


class Caller(NamedTuple):
    """The user code that caused a side effect, such as a connection or a file write.

    Attributes:
        description: The function, such as `notify()`.
        location: The file and line.
        is_library_import: Whether a library causes the side effect while it is being imported.
    """

    description: str
    location: str
    is_library_import: bool = False


_UNKNOWN: Final = Caller("a thread", "no Python caller")
_thread_origins: WeakKeyDictionary[threading.Thread, Caller | None] = WeakKeyDictionary()
#: The user code that submitted the current coroutine from another thread, or None if flowyarn
#: submitted it. The value is wrapped in a 1-tuple.
_coroutine_origin: ContextVar[tuple[Caller | None]] = ContextVar("coroutine_origin")


def track_shared_event_loops() -> None:
    """Attribute a coroutine's side effects to the code that submitted the coroutine.

    This patches `asyncio.run_coroutine_threadsafe`. The thread alone does not identify the caller,
    because fsspec runs the coroutines of all callers on one event loop thread.
    """
    submit = asyncio.run_coroutine_threadsafe

    @functools.wraps(submit)
    def submit_with_origin(*arguments: Any, **keywords: Any) -> Any:
        context = copy_context()
        context.run(_coroutine_origin.set, (user_caller(sys._getframe(1)),))
        return context.run(submit, *arguments, **keywords)

    asyncio.run_coroutine_threadsafe = submit_with_origin
    # Attribute the existing background threads to flowyarn, because no user code has run yet.
    _thread_origins.update(dict.fromkeys(set(threading.enumerate()) - {threading.main_thread()}))


def record_thread_start(thread: threading.Thread, frame: FrameType) -> None:
    """Record whether user code or flowyarn starts a thread, to attribute its side effects."""
    caller = user_caller(frame)
    _thread_origins[thread] = caller and caller._replace(is_library_import=False)


def user_caller(frame: FrameType | None) -> Caller | None:
    """Return the user code that led to `frame`, or None if flowyarn itself is responsible."""
    user_frame = outermost = None
    is_import = False
    while frame is not None:
        module = _module_name(frame)
        if module in _UTILITIES:
            frame = frame.f_back
            continue
        if module.partition(".")[0] in _OWN_PACKAGES and not module.startswith(__package__):
            if module.startswith(_DECLARED_CALLERS):
                return None
            if user_frame is None and not module.startswith(_USER_CODE_CALLERS):
                return None
            return _caller(user_frame or outermost or frame, is_import)
        if user_frame is None:
            if module in _HARMLESS and _is_library(frame):
                return None
            is_import = is_import or module.startswith("importlib._bootstrap")
            user_frame = None if _is_library(frame) else frame
        if not module.startswith(__package__):
            outermost = frame
        frame = frame.f_back
    if user_frame is not None:
        return _caller(user_frame, is_import)
    return _coroutine_origin.get((_thread_origins.get(threading.current_thread(), _UNKNOWN),))[0]


def _caller(frame: FrameType, is_import: bool) -> Caller:
    code = frame.f_code
    name = "the program" if code.co_name == "<module>" else f"{code.co_name}()"
    return Caller(name, f"{os.path.basename(code.co_filename)}, line {frame.f_lineno}", is_import)


def _module_name(frame: FrameType) -> str:
    # The spec has the real name of a module that runs as `__main__`.
    name = getattr(frame.f_globals.get("__spec__"), "name", None)
    if name == "_frozen_importlib":
        return "importlib._bootstrap"
    return str(name or frame.f_globals.get("__name__", ""))


def _is_library(frame: FrameType) -> bool:
    path = frame.f_code.co_filename
    return (
        path.startswith(_LIBRARY_PREFIXES)
        or f"{os.sep}site-packages{os.sep}" in path
        or f"{os.sep}dist-packages{os.sep}" in path
        or _module_name(frame).startswith(__package__)
    )
