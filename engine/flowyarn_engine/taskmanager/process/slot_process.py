"""A slot as a process of its own: control frames over a socketpair, and an orderly end.

`main` is called in a process freshly forked from the zygote. The main thread runs the slot's loop;
a thread beside it reads what the TaskManager says, so that a cancellation finds its way while user
code runs. The end of the socketpair means that the TaskManager is gone: the process ends too.
"""

from __future__ import annotations

import logging
import math
import os
import socket
import threading
from pathlib import Path
from typing import Final

from flowyarn.system.clock import SystemClock
from flowyarn.system.pause_detector import PauseDetector, watch
from flowyarn_engine.network.connect import DataPlane
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.frames import FrameDecoder, encode
from flowyarn_engine.taskmanager.diagnostics import task_logging
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.process import slot_environment
from flowyarn_engine.taskmanager.process.slot import Slot
from flowyarn_engine.taskmanager.task.cancellation import MainThreadSignal
from flowyarn_engine.taskmanager.task.task_factory import TaskFactory

logger = logging.getLogger(__name__)
# The engine's own log is silent in a slot: errors go to the TaskManager, and standard error belongs
# to user code.
logging.getLogger("flowyarn_engine").addHandler(logging.NullHandler())

#: If its TaskManager is gone, a slot gets this long to close its functions (s).
ORPHAN_GRACE_S: Final = 0.5

_READ_BYTES: Final = 256 * 1024


class ControlSocket:
    """The slot's end of the socketpair. `send` from any thread, reading from one."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection
        self._lock = threading.Lock()
        self._decoder: FrameDecoder[pb.ToSlot] = FrameDecoder(pb.ToSlot)
        self._received: list[pb.ToSlot] = []

    def send(self, message: pb.FromSlot) -> None:
        """Send a message; where the TaskManager is gone it is dropped, the reader notices."""
        frame = encode(message)
        with self._lock:
            try:
                self._connection.sendall(frame)
            except (BrokenPipeError, ConnectionResetError):
                pass

    def receive(self) -> pb.ToSlot | None:
        """Wait for a message; None at the end."""
        while not self._received:
            try:
                data = self._connection.recv(_READ_BYTES)
            except ConnectionResetError:
                return None
            if not data:
                return None
            self._received = self._decoder.feed(data)
        return self._received.pop(0)


def failed(error: BaseException) -> pb.FromSlot:
    """What is said of a process that cannot start, or go on."""
    return pb.FromSlot(failed=pb.SlotFailed(reason=failure_of(error)))


def main(connection: socket.socket) -> int:
    """Serve one slot until the TaskManager says shutdown, or is gone.

    Returns:
        The process's exit code.
    """
    control = ControlSocket(connection)
    first = control.receive()
    if first is None:
        return 0
    task_logging.install(first.start)
    try:
        slot, signal, data_plane = start_slot(control, first.start)
    except Exception as error:  # any error is reported to the TaskManager
        logger.warning("slot cannot start", exc_info=error)
        control.send(failed(error))
        return 1
    signal.install()
    standstill = watch_standstill(control, first.start)
    reader = threading.Thread(
        target=_read_control, args=(control, slot, standstill), name="flowyarn-control", daemon=True
    )
    reader.start()
    ready = pb.SlotReady(address=data_plane.address, pid=os.getpid())
    control.send(pb.FromSlot(ready=ready))
    try:
        slot.run()
    except BaseException as error:
        control.send(failed(error))
        raise
    finally:
        data_plane.close()
    return 0


def start_slot(
    control: ControlSocket, start: pb.StartSlot
) -> tuple[Slot, MainThreadSignal, DataPlane]:
    """Make the environment and the slot in it."""
    clock = SystemClock()
    blob_dir, work_dir = Path(start.blob_dir), Path(start.work_dir)

    def load_blob(digest: str) -> bytes:
        return (blob_dir / digest).read_bytes()

    loggers = slot_environment.prepare(start.job.environment, load_blob, work_dir)
    task_logging.follow(loggers, control.send if start.sends_logs else None)
    files = slot_environment.cached_files(list(start.job.cached_files), load_blob, work_dir)

    def on_data_error(error: Exception) -> None:
        control.send(failed(error))

    data_plane = DataPlane(start, on_data_error, clock)
    factory = TaskFactory(
        start.job, load_blob, data_plane, files, clock, start.work_dir, start.blob_dir
    )
    signal = MainThreadSignal(lambda: slot.check_cancelled())
    slot = Slot(factory, control.send, data_plane.io, signal.send, clock)
    return slot, signal, data_plane


def watch_standstill(control: ControlSocket, start: pb.StartSlot) -> PauseDetector:
    """Have this process ask whether it is still needed after it stood still; `GoOn` says so."""
    question = pb.FromSlot(stood_still=pb.StoodStill())
    limit_s = start.standstill_ms / 1000 or math.inf
    return watch(limit_s, lambda: control.send(question))


def _read_control(control: ControlSocket, slot: Slot, standstill: PauseDetector) -> None:
    while (message := control.receive()) is not None:
        if message.HasField("go_on"):
            standstill.go_on()
            continue
        if message.HasField("shutdown"):
            standstill.end()
        slot.deliver(message)
    standstill.end()
    slot.stop()
    threading.Event().wait(ORPHAN_GRACE_S)
    os._exit(1)
