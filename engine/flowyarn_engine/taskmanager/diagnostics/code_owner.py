"""Attribution of source files to the user, to a library, or to flowyarn."""

from __future__ import annotations

import os
import re
import sysconfig
from functools import cache
from typing import Final

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.failures.error_report import OURS

#: Matches the directories of installed packages and of the standard library. On YARN, the standard
#: library is a zip file of bytecode, whose file names are paths on the client machine. Matching
#: only the local path of the standard library is therefore not enough.
_LIBRARY: Final = re.compile(
    r".*/(site|dist)-packages/|.*/lib(64)?/python3(\.\d+|\d+\.zip)/|"
    + re.escape(sysconfig.get_path("stdlib") + os.sep)
)


@cache
def owner_of(file: str) -> pb.CodeOwner:
    """Return whether a source file belongs to the user, a library or flowyarn."""
    if file.startswith(OURS):
        return pb.FLOWYARN
    return pb.LIBRARY if file.startswith("<frozen") or _LIBRARY.match(file) else pb.USER


def display_name(file: str) -> str:
    """Return a short name for a source file, for display in stack traces and profiles.

    For user code, the name is the file's base name. For a library or flowyarn, it is the path
    starting at the top-level package.
    """
    for directory in OURS:
        if file.startswith(directory):
            return os.path.relpath(file, os.path.dirname(directory[:-1]))
    library = _LIBRARY.match(file)
    return file[library.end() :] if library else os.path.basename(file)
