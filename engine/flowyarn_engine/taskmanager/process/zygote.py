"""The zygote: a small single-threaded Python process that forks slots in about a millisecond.

    python -m flowyarn_engine.taskmanager.process.zygote FD VERSION [DIRECTORY ...]

FD is a SOCK_SEQPACKET socket. VERSION is the cluster's minor Python version, which this interpreter
must match. The directories provide the cluster's packages to an interpreter other than the
cluster's. The interpreter's own packages take precedence, except for libraries that the engine
requires to be identical everywhere.

Each packet contains one JSON object. From the TaskManager:

    {"fork": id, "kind": module}   carries three descriptors (control socket, stdout, stderr);
                                   the child calls the module's `main` with the control socket
    {"kill": pid}
    {"preload": modules}           import modules for all future slots; see `preloading`
    {"remove": path}               remove this directory when the TaskManager exits
    {"rest": true}                 detach from the parent; sent only when no slots are running

To the TaskManager:

    {"rests": pid}                        the zygote's new PID after detaching
    {"forked": id, "pid": pid}
    {"refused": id, "reason": text}       out of processes or file descriptors
    {"exited": pid, "status": status}     the os.waitpid status, sent as soon as a child exits
    {"error": text}                       the zygote cannot serve requests and will exit

When the TaskManager exits (EOF on the socket), the zygote kills every slot and exits. A slot dies
with its zygote (PR_SET_PDEATHSIG), so killing either parent leaves no slot running.

The zygote never imports grpc or starts a thread, because either would make forking unsafe.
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

from flowyarn_engine.taskmanager.process.preloading import preload
from flowyarn_engine.taskmanager.process.process_tree import descendants

_PR_SET_PDEATHSIG: Final = 1
_PACKET_BYTES_MAX: Final = 65_536
_FDS_MAX: Final = 3
#: Modules that most jobs need. They are imported while this process is idle, so that forked slots
#: start faster. None of them loads numpy or pyarrow, because a job may have its own versions.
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
    """A server that forks and reaps slot processes until its TaskManager exits."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._children: set[int] = set()
        self._prctl = ctypes.CDLL(None, use_errno=True).prctl
        self._pid = os.getpid()
        self._directories: list[str] = []
        self._unloaded = list(_OFTEN_NEEDED)
        #: The pipe through which SIGCHLD ends the wait for a request.
        self._wake_read, self._wake_write = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)

    def run(self) -> None:
        """Serve requests until the socket closes. Never returns in a forked child."""
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(self._wake_write, warn_on_full_buffer=False)
        for ignored in (signal.SIGINT, signal.SIGTERM):
            # Ignore SIGINT and SIGTERM. Only the TaskManager decides when this process exits.
            signal.signal(ignored, signal.SIG_IGN)
        try:
            while True:
                idle = bool(self._unloaded) and not self._children
                watched = [self._connection.fileno(), self._wake_read]
                readable, _, _ = select.select(watched, [], [], 0 if idle else None)
                if not readable:
                    self._load_more()
                if self._wake_read in readable:
                    os.read(self._wake_read, _PACKET_BYTES_MAX)
                    self._reap()
                if self._connection.fileno() in readable and not self._request():
                    return
        finally:
            if os.getpid() == self._pid:
                self._end()

    def _load_more(self) -> None:
        """Preload one module, so that future slots do not have to import it."""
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
        """Handle one request. Return False at EOF."""
        try:
            data, descriptors, _, _ = socket.recv_fds(self._connection, _PACKET_BYTES_MAX, _FDS_MAX)
        except ConnectionResetError:
            return False
        if not data:
            return False
        request = json.loads(data)
        if "fork" in request:
            self._send(self._handle_fork(request["fork"], request["kind"], descriptors))
        elif "remove" in request:
            left = [directory for directory in self._directories if os.path.exists(directory)]
            self._directories = [*left, request["remove"]]
        elif "preload" in request:
            gc.disable()  # nearly all objects of a module stay alive
            preload(request["preload"])
            gc.freeze()
            gc.enable()
        elif "rest" in request:
            self._daemonize()
        elif request["kill"] in self._children:
            _kill_all(request["kill"])
        return True

    def _daemonize(self) -> None:
        """Daemonize, releasing the parent program's output pipes and working directory."""
        try:
            original = os.fork()
        except OSError:  # e.g. out of memory: exit, and the next job starts a new zygote
            original = True
        if original:
            os._exit(0)
        self._pid = os.getpid()
        # Since Python 3.12, asyncio unsets the descriptor in every forked process.
        signal.set_wakeup_fd(self._wake_write, warn_on_full_buffer=False)
        os.chdir("/")
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in (1, 2):
            os.dup2(null, descriptor)
        os.close(null)
        self._send({"rests": self._pid})

    def _handle_fork(self, number: int, kind: str, descriptors: list[int]) -> dict[str, Any]:
        """Fork a child and return the reply. A failed fork must not affect running slots."""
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

    def _send(self, message: dict[str, Any]) -> None:
        try:
            self._connection.send(json.dumps(message).encode())
        except (BrokenPipeError, ConnectionResetError):
            pass  # the main loop detects the closed socket

    def _reap(self) -> None:
        while self._children:
            ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            if ended is None:
                return
            # Kill the exited slot's process group, so that processes started by user code do not
            # outlive the slot. Do this before reaping the slot, while its PID cannot have been
            # reused.
            _kill_group(ended.si_pid)
            pid, status = os.waitpid(ended.si_pid, 0)
            self._children.discard(pid)
            self._send({"exited": pid, "status": status})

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
            # The child ends with `os._exit` to skip the exit handlers inherited from its parent.
            # That call does not flush stdout and stderr, so flush them here.
            for stream in (sys.stdout, sys.stderr):
                try:
                    stream.flush()
                except OSError:
                    pass
            for started in descendants(os.getpid()):
                # Kill the descendants now. After this process exits, they are reparented and can no
                # longer be identified.
                _kill_group(started)
            os._exit(code)

    def _become_child(self) -> None:
        """Reset the zygote-specific process state in a forked child."""
        self._prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
        if os.getppid() != self._pid:
            os._exit(1)  # the parent died before `prctl` tied this child's lifetime to it
        signal.set_wakeup_fd(-1)
        signal.signal(signal.SIGCHLD, signal.SIG_DFL)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        # Use a separate process group, so that the slot can be killed together with its children.
        os.setsid()
        self._connection.close()


def _run_child(kind: str, control: int, out: int, err: int) -> int:
    """Redirect stdout and stderr, then run the `main` function of the module `kind`."""
    os.dup2(out, 1)
    os.dup2(err, 2)
    for descriptor in (out, err):
        if descriptor > 2:
            os.close(descriptor)
    # Use line buffering, so that users see their output even if the process dies.
    sys.stdout = open(1, "w", buffering=1, encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    sys.stderr = open(2, "w", buffering=1, encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    connection = socket.socket(fileno=control)
    try:
        child = importlib.import_module(kind)
    except ImportError as error:
        # The import can fail if a different version of flowyarn was installed after the parent
        # process started. Report the error to the TaskManager.
        from flowyarn_engine.taskmanager.process.slot_process import ControlSocket, failed

        ControlSocket(connection).send(failed(error))
        return 1
    code: int = child.main(connection)
    return code


def _kill_all(pid: int) -> None:
    """Kill a process and its descendants, including those in other process groups."""
    descendant_pids = descendants(pid)
    for target_pid in (pid, *descendant_pids):
        _kill_group(target_pid)


def _kill_group(pid: int) -> None:
    for kill in (os.killpg, os.kill):
        try:
            kill(pid, signal.SIGKILL)
        except (ProcessLookupError, PermissionError):
            pass


def _load(version: str, directories: list[str]) -> None:
    """Import the modules that slots need.

    Raises:
        ImportError: If this interpreter cannot run the engine.
    """
    own_version = f"{sys.version_info[0]}.{sys.version_info[1]}"
    if own_version != version:
        raise ImportError(
            f"the interpreter is Python {own_version}, but the cluster runs Python {version}"
        )
    original_path = list(sys.path)
    sys.path[:] = [*directories, *original_path]
    from flowyarn.system.protected_libraries import load_protected_libraries

    load_protected_libraries()
    sys.path[:] = [
        *original_path,
        *(directory for directory in directories if directory not in original_path),
    ]
    from flowyarn_engine.taskmanager.process import slot_process  # noqa: F401


def main() -> None:
    """Import the modules that slots need, then serve requests."""
    number, version, *directories = sys.argv[1:]
    with socket.socket(fileno=int(number)) as control:
        try:
            _load(version, directories)
        except ImportError as error:
            control.send(json.dumps({"error": str(error)[:1000]}).encode())
            # Drain pending requests before closing the socket. Closing it with unread data could
            # lose the error message that was just sent.
            while socket.recv_fds(control, _PACKET_BYTES_MAX, _FDS_MAX)[0]:
                pass
            return
        gc.collect()
        # Exclude all existing objects from garbage collection. The collector would write to their
        # memory pages, which forked slots share with this process through copy-on-write.
        gc.freeze()
        Zygote(control).run()
        # Exit immediately, and let the exit close the socket. The TaskManager takes EOF on the
        # socket to mean that no slots remain, so the socket must close last and without delay.
        os._exit(0)


if __name__ == "__main__":
    main()
