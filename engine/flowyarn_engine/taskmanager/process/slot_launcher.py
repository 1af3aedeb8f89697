"""Starting slots: what the TaskExecutor asks, and how it is done with processes."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, Protocol

from msgspec import Struct

from flowyarn.errors import ClusterError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.frames import FrameDecoder, encode
from flowyarn_engine.taskmanager.diagnostics.output import OutputPump, Sink
from flowyarn_engine.taskmanager.process import slot_environment, zygote_cache
from flowyarn_engine.taskmanager.process.job_environments import JobEnvironments
from flowyarn_engine.taskmanager.process.zygote_client import (
    ZygoteClient,
    child_environment,
    describe_exit,
)

_READ_BYTES: Final = 256 * 1024

#: The module that the process of a slot runs.
SLOT: Final = "flowyarn_engine.taskmanager.process.slot_process"

#: The states in which a task has ended and prints no more. Its output is written before such a
#: state is reported.
_TERMINAL: Final = (pb.FINISHED, pb.CANCELED, pb.FAILED)

OnMessage = Callable[[pb.FromSlot], None]
#: Called once when the slot has ended, with the way it ended ("killed by SIGKILL").
OnEnd = Callable[[str], None]


class SlotHandle(Protocol):
    """A slot that was launched."""

    pid: int

    def send(self, message: pb.ToSlot) -> None:
        """Send a control message; dropped where the slot has ended."""
        ...

    def kill(self) -> None:
        """End it at once."""
        ...


class SlotLauncher(Protocol):
    """Makes slots. Used on one asyncio loop."""

    #: Whether slots run in the program's own process: then they need no files and cannot be killed.
    in_process: bool

    async def launch(self, start: pb.StartSlot, on_message: OnMessage, on_end: OnEnd) -> SlotHandle:
        """Make a slot and send it `start`. `on_message` gets all that it says, in order.

        Raises:
            ClusterError: it cannot be made.
        """
        ...

    def remove_at_end(self, directory: Path) -> None:
        """Remove a directory when this process ends without doing so itself."""
        ...

    async def close(self) -> None:
        """End every slot that is left."""
        ...


class OutputSinks(Struct, frozen=True):
    """Where a slot's standard output and error go; `log` takes what it logs (see `take_sent`)."""

    out: Sink
    err: Sink
    log: Callable[[bytes], None] | None = None


class ProcessSlot:
    """A slot in a process of its own, seen from the TaskManager."""

    def __init__(self, connection: socket.socket, on_message: OnMessage, on_end: OnEnd) -> None:
        self.pid = 0
        self.zygote: ZygoteClient | None = None
        self.pump: OutputPump | None = None
        self.pipes: tuple[int, ...] = ()
        self.log: Callable[[bytes], None] | None = None
        self._connection = connection
        self._on_message = on_message
        self._on_end = on_end
        self._decoder: FrameDecoder[pb.FromSlot] = FrameDecoder(pb.FromSlot)
        self._outbox = bytearray()
        self._ended = asyncio.Event()
        self._status = ""
        self._reader = asyncio.ensure_future(self._read())

    def send(self, message: pb.ToSlot) -> None:
        """See SlotHandle."""
        idle = not self._outbox
        self._outbox += encode(message)
        if idle:
            self._write()

    def kill(self) -> None:
        """See SlotHandle."""
        if self.zygote is not None:
            self.zygote.kill(self.pid)

    def exited(self, status: int) -> None:
        """The process has ended."""
        self._status = describe_exit(status)
        self._ended.set()
        # A child process that user code has started may keep the other end of the socket open, so
        # we stop reading instead of waiting for it.
        self._connection.shutdown(socket.SHUT_RD)

    def discard(self) -> None:
        """There will be no process: let go, say nothing."""
        self._reader.cancel()
        asyncio.get_running_loop().remove_writer(self._connection)
        self._connection.close()

    def _write(self) -> None:
        loop = asyncio.get_running_loop()
        if self._connection.fileno() < 0:
            return
        try:
            sent = self._connection.send(self._outbox)
        except BlockingIOError:
            sent = 0
        except OSError:
            self._outbox.clear()
            return
        finally:
            loop.remove_writer(self._connection)
        del self._outbox[:sent]
        if self._outbox:
            loop.add_writer(self._connection, self._write)

    async def _read(self) -> None:
        """Pass on what the slot says until it ends, then say how."""
        loop = asyncio.get_running_loop()
        while True:
            try:
                data = await loop.sock_recv(self._connection, _READ_BYTES)
            except OSError:
                data = b""
            if not data:
                break
            logged = False
            for message in self._decoder.feed(data):
                if message.HasField("log_record"):
                    self._pass_on(message.log_record)
                    logged = True
                    continue
                state = message.task_state.state if message.HasField("task_state") else None
                if state in _TERMINAL:
                    await self._drain()
                self._on_message(message)
            if logged:
                await self._drain()  # a program that logs faster than the handlers work has to wait
        # The socket closes before the process is reaped. The way it ended is known only after that.
        await self._ended.wait()
        await self._drain()
        loop.remove_writer(self._connection)
        self._connection.close()
        self._on_end(self._status)

    def _pass_on(self, record: bytes) -> None:
        """Have a log record handled, behind what was printed before it."""
        if self.pump is not None and self.log is not None:
            self.pump.drain(self.pipes, partial(self.log, record))

    async def _drain(self) -> None:
        """Wait until what the slot has printed so far is written."""
        if self.pump is None:
            return
        loop = asyncio.get_running_loop()
        drained = asyncio.Event()

        def done() -> None:
            loop.call_soon_threadsafe(drained.set)

        self.pump.drain(self.pipes, done)
        await drained.wait()


class ProcessLauncher:
    """Forks slots from a zygote for each interpreter.

    Args:
        python: the interpreter of jobs that bring none.
        sinks: (what it is, e.g. "3f2a1b slot 0") -> where its output goes.
        tmp_dir: where jobs' environments are unpacked; None: the system's temporary directory.
        embedded: below a program, which runs job after job: the zygote is kept for the next, and
            slots have the program's environment variables as they are then.

    Attributes:
        tmp_dir: the same.
    """

    in_process = False

    def __init__(
        self,
        python: str,
        sinks: Callable[[pb.StartSlot], OutputSinks],
        tmp_dir: str | None = None,
        *,
        embedded: bool = False,
    ) -> None:
        self.tmp_dir = tmp_dir
        self._embedded = embedded
        self._python = python
        self._sinks = sinks
        self._environments = JobEnvironments(tmp_dir, self.remove_at_end)
        self._zygotes: dict[str, ZygoteClient] = {}
        #: Directories that the default zygote removes at its end. If it dies, the next one has to
        #: be told of them.
        self._directories: list[Path] = []
        #: For each interpreter other than the default one, the number of its slots: its zygote ends
        #: with the last of them.
        self._users: dict[str, int] = {}
        self._ending: set[asyncio.Future[None]] = set()
        self._pump: OutputPump | None = None

    def warm_up(self) -> None:
        """Start the zygote of the usual interpreter before the first slot is asked for."""
        self._zygote(self._python)

    def _zygote(self, python: str) -> ZygoteClient:
        zygote = self._zygotes.get(python)
        if zygote is None or not zygote.alive:
            if self._embedded and python == self._python:
                zygote = zygote_cache.take()
            else:
                zygote = ZygoteClient(python)
                zygote.start()
            self._zygotes[python] = zygote
            if python == self._python:
                for directory in self._directories:
                    zygote.remove_at_end(directory)
        return zygote

    async def launch(self, start: pb.StartSlot, on_message: OnMessage, on_end: OnEnd) -> SlotHandle:
        """See SlotLauncher."""
        sinks = self._sinks(start)
        return await self.spawn(SLOT, start, sinks, on_message, on_end)

    async def spawn(
        self,
        kind: str,
        start: pb.StartSlot,
        sinks: OutputSinks,
        on_message: OnMessage,
        on_end: OnEnd,
    ) -> ProcessSlot:
        """Fork a process of some kind, in the job's environment, and send it `start`.

        Raises:
            ClusterError: the environment cannot be made, the zygote cannot be started, or is gone.
            InputError: an archive of the job's cannot be unpacked.
        """
        local = await self._environments.acquire(start.job.environment, Path(start.blob_dir))
        python = local.python_executable or self._python
        self._users[python] = self._users.get(python, 0) + 1

        def ended(how: str) -> None:
            self._release(python)
            self._environments.release(local)
            on_end(how)

        told = pb.StartSlot()
        told.CopyFrom(start)
        told.job.environment.CopyFrom(local)
        told.sends_logs = sinks.log is not None
        if self._embedded:
            told.job.environment.variables = slot_environment.encoded(child_environment())
        try:
            return await self._fork(kind, python, told, sinks, on_message, ended)
        except BaseException:
            self._release(python)
            self._environments.release(local)
            raise

    async def _fork(
        self,
        kind: str,
        python: str,
        start: pb.StartSlot,
        sinks: OutputSinks,
        on_message: OnMessage,
        on_end: OnEnd,
    ) -> ProcessSlot:
        zygote = self._zygote(python)
        if self._pump is None:
            self._pump = OutputPump()
        ours, theirs = socket.socketpair()
        out_read, out_write = os.pipe()
        err_read, err_write = os.pipe()
        ours.setblocking(False)
        slot = ProcessSlot(ours, on_message, on_end)
        try:
            slot.pid = await zygote.fork(kind, [theirs.fileno(), out_write, err_write], slot.exited)
        except ClusterError:
            slot.discard()
            os.close(out_read)
            os.close(err_read)
            raise
        finally:
            theirs.close()
            os.close(out_write)
            os.close(err_write)
        slot.zygote = zygote
        self._pump.add(out_read, sinks.out)
        self._pump.add(err_read, sinks.err)
        slot.pump, slot.pipes, slot.log = self._pump, (out_read, err_read), sinks.log
        slot.send(pb.ToSlot(start=start))
        return slot

    def _release(self, python: str) -> None:
        self._users[python] -= 1
        if self._users[python] == 0:
            del self._users[python]
            if python != self._python and python in self._zygotes:
                ending = asyncio.ensure_future(self._zygotes.pop(python).close())
                self._ending.add(ending)
                ending.add_done_callback(self._ending.discard)

    def remove_at_end(self, directory: Path) -> None:
        """See SlotLauncher."""
        zygote = self._zygote(self._python)
        self._directories = [one for one in self._directories if one.exists()] + [directory]
        zygote.remove_at_end(directory)

    async def close(self) -> None:
        """See SlotLauncher."""
        for python, zygote in self._zygotes.items():
            kept = self._embedded and python == self._python and zygote_cache.keep(zygote)
            if not kept:
                await zygote.close()
        if self._ending:
            await asyncio.wait(self._ending)
        self._zygotes.clear()
        self._environments.close()
        if self._pump is not None:
            # Lets slots that have just ended hand their last output to the pump.
            await asyncio.sleep(0)
            self._pump.close()
            self._pump = None
