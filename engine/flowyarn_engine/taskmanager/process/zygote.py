"""The zygote: a small single-threaded Python from which slots are forked in a millisecond.

    python -m flowyarn_engine.taskmanager.process.zygote FD VERSION [DIRECTORY ...]

FD is a SOCK_SEQPACKET socket, VERSION the cluster's minor version of Python, which this one must
have too. The directories hold the cluster's packages, for an interpreter that is not the cluster's:
what it has itself goes first, except for what the engine needs to be the same everywhere.

One JSON object a packet. From the TaskManager:
    {"fork": id, "kind": module}   with three descriptors: control socket, stdout, stderr; the
                                   child runs the module's `main` with the first
    {"kill": pid}
    {"remove": path}               a directory to be removed when the TaskManager is gone
    {"rest": true}                 be no child of the TaskManager's any more; it has no processes
To the TaskManager:
    {"rests": pid}                        it is now this process
    {"forked": id, "pid": pid}
    {"refused": id, "reason": text}       there are no processes or descriptors left
    {"exited": pid, "status": status}     as os.waitpid gives it, the moment the process ends
    {"trouble": text}                     it cannot serve, and ends

When the TaskManager is gone (end of the socket), every slot is killed and the zygote ends. A slot
dies with its zygote (PR_SET_PDEATHSIG), so whoever of them is killed, nothing stays behind.

It never imports grpc and never starts a thread: forking would be unsafe.
"""

from __future__ import annotations

import ctypes
import errno
import gc
import importlib
import json
import os
import select
import shutil
import signal
import socket
import sys
from typing import Any, Final

from flowyarn_engine.taskmanager.process.process_tree import descendants

_PR_SET_PDEATHSIG: Final = 1
_PACKET_BYTES_MAX: Final = 65_536
_FDS_MAX: Final = 3
#: Modules that most jobs need, imported while the zygote has nothing else to do. None of them loads
#: numpy or pyarrow, which start threads.
_OFTEN_NEEDED: Final = (
    "flowyarn.io.collection",
    "flowyarn_engine.operators.sources.operator",
    "flowyarn_engine.operators.functions.stateless",
    "flowyarn_engine.operators.sinks.simple",
    "flowyarn_engine.operators.functions.process",
    "flowyarn_engine.operators.aggregates.reduce",
    "flowyarn_engine.operators.windows.factory",
    "flowyarn_engine.operators.aggregates.running",
    "flowyarn_engine.operators.sinks.operator",
    "flowyarn_engine.state.ttl_state",
    "flowyarn_engine.state.memory",
)


class Zygote:
    """Forks and reaps until its TaskManager is gone."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._children: set[int] = set()
        self._prctl = ctypes.CDLL(None, use_errno=True).prctl
        self._pid = os.getpid()
        self._directories: list[str] = []
        self._unloaded = list(_OFTEN_NEEDED)

    def run(self) -> None:
        """Serve requests; returns in a forked child never, in the zygote at the end."""
        wake_read, wake_write = os.pipe()
        os.set_blocking(wake_write, False)
        os.set_blocking(wake_read, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(wake_write, warn_on_full_buffer=False)
        for ignored in (signal.SIGINT, signal.SIGTERM):
            # Signals from the terminal are ignored: the TaskManager decides when the zygote ends.
            signal.signal(ignored, signal.SIG_IGN)
        try:
            while True:
                idle = bool(self._unloaded) and not self._children
                watched = [self._connection.fileno(), wake_read]
                readable, _, _ = select.select(watched, [], [], 0 if idle else None)
                if not readable:
                    self._load_more()
                if wake_read in readable:
                    os.read(wake_read, _PACKET_BYTES_MAX)
                    self._reap()
                if self._connection.fileno() in readable and not self._request():
                    return
        finally:
            if os.getpid() == self._pid:
                self._end()

    def _load_more(self) -> None:
        """Load one module that the next slots are spared then."""
        importlib.import_module(self._unloaded.pop(0))
        if not self._unloaded:
            gc.freeze()

    def _end(self) -> None:
        for pid in self._children:
            _kill_all(pid)
        for pid in self._children:
            os.waitpid(pid, 0)
        for directory in self._directories:
            shutil.rmtree(directory, ignore_errors=True)

    def _request(self) -> bool:
        """Carry out one request; False at the end of the socket."""
        try:
            data, descriptors, _, _ = socket.recv_fds(self._connection, _PACKET_BYTES_MAX, _FDS_MAX)
        except ConnectionResetError:
            return False
        if not data:
            return False
        request = json.loads(data)
        if "fork" in request:
            self._say(self._answer_fork(request["fork"], request["kind"], descriptors))
        elif "remove" in request:
            left = [directory for directory in self._directories if os.path.exists(directory)]
            self._directories = [*left, request["remove"]]
        elif "rest" in request:
            self._leave()
        elif request["kill"] in self._children:
            _kill_all(request["kill"])
        return True

    def _leave(self) -> None:
        """Go on as an orphan, which keeps no pipe and no directory of the program's in use."""
        try:
            original = os.fork()
        except OSError:  # a fork can fail when memory is short: the next job starts another zygote
            original = True
        if original:
            os._exit(0)
        self._pid = os.getpid()
        os.chdir("/")
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in (1, 2):
            os.dup2(null, descriptor)
        os.close(null)
        self._say({"rests": self._pid})

    def _answer_fork(self, number: int, kind: str, descriptors: list[int]) -> dict[str, Any]:
        """Fork, or say why not: the slots that there are shall not suffer from it."""
        try:
            if len(descriptors) < _FDS_MAX:
                raise OSError(errno.EMFILE, os.strerror(errno.EMFILE))
            pid = self._fork(kind, descriptors)
        except OSError as error:
            return {"refused": number, "reason": error.strerror}
        finally:
            for descriptor in descriptors:
                os.close(descriptor)
        self._children.add(pid)
        return {"forked": number, "pid": pid}

    def _say(self, message: dict[str, Any]) -> None:
        try:
            self._connection.send(json.dumps(message).encode())
        except (BrokenPipeError, ConnectionResetError):
            pass  # the loop notices the end of the socket by itself

    def _reap(self) -> None:
        while self._children:
            ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if ended is None:
                return
            # Processes that user code has started in the slot must not outlive it. The slot's
            # process is not reaped yet, so no other process can have its number.
            _kill_group(ended.si_pid)
            pid, status = os.waitpid(ended.si_pid, 0)
            self._children.discard(pid)
            self._say({"exited": pid, "status": status})

    def _fork(self, kind: str, descriptors: list[int]) -> int:
        pid = os.fork()
        if pid:
            return pid
        code = 1
        try:
            self._become_child()
            code = _run_child(kind, *descriptors)
        except BaseException:
            sys.excepthook(*sys.exc_info())
        finally:
            # `os._exit` skips the clean-up inherited from the zygote, so the output is flushed by
            # hand.
            for stream in (sys.stdout, sys.stderr):
                try:
                    stream.flush()
                except OSError:
                    pass
            for started in descendants(os.getpid()):
                # Once this process has ended, nobody can tell which processes it started.
                _kill_group(started)
            os._exit(code)

    def _become_child(self) -> None:
        """Undo what is the zygote's own."""
        self._prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if os.getppid() != self._pid:
            os._exit(1)  # the zygote died before `prctl` could take effect
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        # The slot gets a process group of its own, which is killed with all that it starts.
        os.setsid()
        self._connection.close()


def _run_child(kind: str, control: int, out: int, err: int) -> int:
    """Become a child of that kind: run its module's `main`."""
    os.dup2(out, 1)
    os.dup2(err, 2)
    for descriptor in (out, err):
        if descriptor > 2:
            os.close(descriptor)
    # Standard output is written by whole lines at once, so that users see what they print, even if
    # the process dies.
    sys.stdout = open(1, "w", buffering=1, encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", buffering=1, encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    connection = socket.socket(fileno=control)
    try:
        child = importlib.import_module(kind)
    except ImportError as error:
        # Another version of flowyarn was installed since this zygote has started.
        from flowyarn_engine.taskmanager.process.slot_process import ControlSocket, failed

        ControlSocket(connection).send(failed(error))
        return 1
    code: int = child.main(connection)
    return code


def _kill_all(pid: int) -> None:
    """Kill a process and what it has started, also in groups of its own."""
    started = descendants(pid)
    for one in (pid, *started):
        _kill_group(one)


def _kill_group(pid: int) -> None:
    for kill in (os.killpg, os.kill):
        try:
            kill(pid, signal.SIGKILL)
        except (ProcessLookupError, PermissionError):
            pass


def _load(version: str, directories: list[str]) -> None:
    """Load what slots need.

    Raises:
        ImportError: this interpreter cannot run the engine.
    """
    own_version = f"{sys.version_info[0]}.{sys.version_info[1]}"
    if own_version != version:
        raise ImportError(f"it is Python {own_version}, the cluster runs Python {version}")
    own = list(sys.path)
    sys.path[:] = [*directories, *own]
    from flowyarn.system.protected_libraries import load_own_libraries

    load_own_libraries()
    sys.path[:] = [*own, *(directory for directory in directories if directory not in own)]
    from flowyarn_engine.taskmanager.process import slot_process  # noqa: F401


def main() -> None:
    """Load what slots need, then wait for requests."""
    number, version, *directories = sys.argv[1:]
    with socket.socket(fileno=int(number)) as control:
        try:
            _load(version, directories)
        except ImportError as error:
            control.send(json.dumps({"trouble": str(error)[:1000]}).encode())
            # Unread requests are received first: closing a socket with unread data could lose what
            # we have sent.
            while socket.recv_fds(control, _PACKET_BYTES_MAX, _FDS_MAX)[0]:
                pass
            return
        gc.collect()
        # Moves all objects out of the garbage collector's reach, so that memory pages stay shared
        # with the slots.
        gc.freeze()
        Zygote(control).run()
        # The end of the socket tells the TaskManager that no slot is left, so it must come last and
        # at once.
        os._exit(0)


if __name__ == "__main__":
    main()
