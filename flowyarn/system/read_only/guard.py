"""An audit hook (PEP 578) that blocks the effects of user code in read-only mode."""

from __future__ import annotations

import os
import socket
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final

from flowyarn.errors import ReadOnlyError
from flowyarn.system.read_only import EVERYTHING, allow_hint
from flowyarn.system.read_only.attribution import (
    record_thread_start,
    track_shared_event_loops,
    user_caller,
)

#: The maximum number of distinct blocked side effects to record and report.
_BLOCKED_MAX: Final = 10
_WRITE_FLAGS: Final = os.O_WRONLY | os.O_RDWR


class Guard:
    """Enforces read-only mode by blocking the side effects of user code.

    User code cannot open connections, start processes, or destroy files that already existed.

    Args:
        allowed: The hosts, programs and paths that are exempt.

    Attributes:
        blocked: Maps the description of each blocked side effect to its host, program or path.
    """

    def __init__(self, allowed: Sequence[str]) -> None:
        self.blocked: dict[str, str] = {}
        self._allowed = frozenset(allowed)
        #: Files and directories that user code may change: those that `--allow` names, and those
        #: that this process has created.
        self._writable = {os.path.realpath(target) for target in allowed}
        self._handlers: dict[str, Callable[..., None]] = {
            "socket.getaddrinfo": self._on_lookup,
            "socket.connect": self._on_connect,
            "socket.sendto": self._on_connect,
            "socket.sendmsg": self._on_connect,
            "subprocess.Popen": self._on_run,
            "os.exec": self._on_run,
            "os.posix_spawn": self._on_run,
            "os.system": self._on_run,
            "open": self._on_open,
            "os.mkdir": self._on_mkdir,
            "os.remove": self._on_remove,
            "os.rmdir": self._on_remove,
            "os.rename": self._on_rename,
            "os.truncate": self._on_truncate,
            "shutil.rmtree": self._on_remove,
            "_thread.start_new_thread": self._on_thread,
            "_thread.start_joinable_thread": self._on_thread,
        }

    def install(self) -> None:
        """Add the audit hook, which cannot be removed."""
        handlers = self._handlers

        def hook(event: str, arguments: tuple[Any, ...]) -> None:
            if event in handlers:
                handlers[event](*arguments)

        track_shared_event_loops()
        sys.addaudithook(hook)

    def allows(self, target: str) -> bool:
        """Return whether `--allow` exempts a host, program or path from read-only mode."""
        return target in self._allowed or EVERYTHING in self._allowed

    def check_host(self, host: str) -> None:
        """Block a connection that user code opens to a host or Unix socket."""
        if not self.allows(host) and user_caller(sys._getframe()) and not self._is_address(host):
            self.check("connect to", host)

    def check(self, action: str, target: str, *, permits_imports: bool = False) -> None:
        """Raise `ReadOnlyError` if user code performs an action on a target that is not exempt.

        Args:
            action: The verb for the error message, such as "connect to".
            target: The affected host, program or path, as it would be passed to `--allow`.
            permits_imports: Whether libraries may perform the action while they are being imported,
                for example to locate a shared library or to update a cache.

        Raises:
            ReadOnlyError: If the action is blocked.
        """
        caller = None if self.allows(target) else user_caller(sys._getframe())
        if caller is None or (permits_imports and caller.is_library_import):
            return
        description = f"{caller.description} would {action} {target} ({caller.location})"
        if len(self.blocked) < _BLOCKED_MAX:
            self.blocked[description] = target
        raise ReadOnlyError(description, hint=allow_hint([target]))

    def is_protected(self, path: str) -> bool:
        """Return whether an absolute path exists and user code may not change it."""
        if not (os.path.isfile(path) or os.path.isdir(path) or os.path.islink(path)):
            return False
        while path not in self._writable:
            path, name = os.path.split(path)
            if not name:
                return True
        return False

    def record_new(self, path: str) -> None:
        """Exempt a path that user code is about to create, unless the path already exists."""
        if not os.path.lexists(path):
            self._writable.add(path)

    def _is_address(self, address: str) -> bool:
        for host in self._allowed:
            # The lookup fails if the `--allow` value is a program or a path instead of a host.
            with suppress(OSError, UnicodeError):
                if address in {entry[4][0] for entry in socket.getaddrinfo(host, None)}:
                    return True
        return False

    # Each handler takes the arguments of its audit event.

    def _on_lookup(self, host: str | bytes | None, *_: object) -> None:
        # Block the DNS lookup rather than the later connection, so that the error shows the host
        # name instead of an IP address.
        if host and os.fsdecode(host) != socket.gethostname():
            self.check_host(os.fsdecode(host))

    def _on_connect(self, _: socket.socket, address: Any) -> None:
        if address is not None:
            host = address[0] if isinstance(address, tuple) else address
            self.check_host(os.fsdecode(host) if isinstance(host, bytes) else str(host))

    def _on_run(self, program: Any, *_: object) -> None:
        self.check("run", os.fsdecode(program), permits_imports=True)

    def _on_thread(self, function: Any, *_: object) -> None:
        thread = getattr(function, "__self__", None)
        if isinstance(thread, threading.Thread):
            record_thread_start(thread, sys._getframe())

    def _on_open(self, file: Any, _: object, flags: int) -> None:
        if isinstance(file, int) or not flags & _WRITE_FLAGS:
            return
        path = os.path.realpath(os.fsdecode(file))
        self.record_new(path)
        # Allow appending, because it destroys no data and logging needs it.
        is_safe = flags & (os.O_APPEND | os.O_EXCL) and not flags & os.O_TRUNC
        if not is_safe and not os.path.isdir(path) and not os.fsdecode(file).startswith("/dev/std"):
            self._check_file("overwrite", path)

    def _on_mkdir(self, path: Any, _: int, directory: int) -> None:
        self.record_new(_absolute(path, directory))

    def _on_remove(self, path: Any, directory: int | None = None) -> None:
        self._check_file("delete", _absolute(path, directory))

    def _on_rename(self, source: Any, target: Any, source_dir: int, target_dir: int) -> None:
        self._check_file("move", _absolute(source, source_dir))
        self._check_file("overwrite", _absolute(target, target_dir))
        self.record_new(_absolute(target, target_dir))

    def _on_truncate(self, file: Any, _: int) -> None:
        name = f"/proc/self/fd/{file}" if isinstance(file, int) else os.fsdecode(file)
        self._check_file("truncate", os.path.realpath(name))

    def _check_file(self, action: str, path: str) -> None:
        if self.is_protected(path) and "__pycache__" not in path:
            self.check(action, path, permits_imports=True)


def _absolute(path: Any, directory: int | None) -> str:
    """Return the absolute form of `path`, without following a symlink in its last component.

    `directory` is the file descriptor of the base directory for a relative path, if any.
    """
    name = os.fsdecode(path)
    if directory is not None and directory >= 0:
        name = os.path.join(f"/proc/self/fd/{directory}", name)
    parent, entry = os.path.split(name.rstrip("/") or "/")
    if entry in ("", ".", ".."):
        return os.path.realpath(name)
    return os.path.join(os.path.realpath(parent or "."), entry)
