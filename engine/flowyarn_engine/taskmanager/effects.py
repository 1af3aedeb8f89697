"""While a job is tried out, its functions must not change the world: Python tells what they would.

A connection or a process that a user's function begins is refused, by name. Libraries that connect
in C are not seen, nor is what the program has opened before.
"""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Sequence
from types import FrameType
from typing import Any, Final

from flowyarn.errors import ProgramError
from flowyarn_engine.taskmanager.failures import OURS, is_ours, is_users

#: Names of Python's audit events -> what they mean in words.
_WATCHED: Final = {
    "socket.getaddrinfo": "connect to",
    "socket.connect": "connect to",
    "socket.sendto": "send to",
    "subprocess.Popen": "run",
    "os.system": "run",
    "os.posix_spawn": "run",
}
#: The folders of the operators that call users' functions, and connect to nothing themselves.
_CALLERS: Final = tuple(
    os.path.join(OURS[1], "operators", name) for name in ("functions", "windows", "aggregates")
)
#: The number of different refusals that are remembered.
_REFUSED_MAX: Final = 10


def refuse_effects(allowed: Sequence[str]) -> dict[str, str]:
    """Refuse them from now on, in this process, for good.

    Args:
        allowed: hosts and programs that functions may reach all the same.

    Returns:
        What was refused, in words -> the host or program. It grows: a function may catch the error.
    """
    refused: dict[str, str] = {}

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in _WATCHED or (frame := _users_frame(sys._getframe(1))) is None:
            return
        target = _target_of(event, arguments)
        if target in allowed or _is_address_of(target, allowed):
            return
        code = frame.f_code
        place = f"{os.path.basename(code.co_filename)}, line {frame.f_lineno}"
        text = f"{code.co_name}() would {_WATCHED[event]} {target} ({place})"
        if len(refused) < _REFUSED_MAX:
            refused[text] = target
        raise ProgramError(text)

    sys.addaudithook(hook)
    return refused


def _users_frame(frame: FrameType | None) -> FrameType | None:
    """The user's frame that has led here, if the engine has called one."""
    found, called = None, frame
    # What a module does when it is imported is left alone: libraries ask `ldconfig`, say.
    while frame is not None and not frame.f_code.co_filename.startswith((*OURS, "<frozen")):
        found = found or (frame if is_users(frame) else None)
        called = called if is_ours(frame.f_code.co_filename) else frame
        frame = frame.f_back
    if found or frame is None or frame is called:
        return found
    # An installed package may have the job's function, or a task that the function has begun.
    return called if frame.f_code.co_filename.startswith(_CALLERS) else None


def _target_of(event: str, arguments: tuple[Any, ...]) -> str:
    """The host, the path of a socket, or the program."""
    if event in ("socket.connect", "socket.sendto"):
        address = arguments[1]
        return str(address[0] if isinstance(address, tuple) else address)
    target = arguments[0]
    return os.fsdecode(target) if isinstance(target, str | bytes | os.PathLike) else str(target)


def _is_address_of(target: str, hosts: Sequence[str]) -> bool:
    """Whether an address is one of these hosts': names are looked up before they are connected."""
    for host in hosts:
        try:
            if target in {found[4][0] for found in socket.getaddrinfo(host, None)}:
                return True
        except OSError:
            continue  # the event is about a program, or has no address
    return False
