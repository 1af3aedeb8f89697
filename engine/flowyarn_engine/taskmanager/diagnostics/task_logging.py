"""What user code logs on a cluster: into the log of its process's parent, in whole records.

A slot is a process of its own, and so is a job's coordinator. Each appends to the log file itself:
one write a record, so that the records of all processes stay whole.

The slots of an embedded job have a program above them, with handlers of its own, which cannot
travel: what these would get is sent up to them.
"""

from __future__ import annotations

import logging
import os
import signal
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final

from flowyarn.errors import SerializationError
from flowyarn.system.cloudpickle_io import dumps, loads
from flowyarn.system.text import printable, shortened
from flowyarn_engine.operators.current_task import current
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.log_handlers import LineFormatter, RotatingFileHandler
from flowyarn_engine.taskmanager.task.cancellation import SIGNAL

if TYPE_CHECKING:
    from flowyarn.system.process_settings import LoggerSettings

Send = Callable[[pb.FromSlot], None]

#: Environment variables that the parent sets: the path of its log file, and the lowest level that
#: is written there.
FILE_VARIABLE: Final = "FLOW_TASK_LOG_FILE"
LEVEL_VARIABLE: Final = "FLOW_TASK_LOG_LEVEL"
#: The size at which that file is rotated and the number of backups, separated by a space.
ROTATION_VARIABLE: Final = "FLOW_TASK_LOG_ROTATION"

#: Log lines begin with the job's name, cut to this length.
_NAME_MAX: Final = 50

_FORMAT: Final = "%(asctime)s %(levelname)-5s %(name)-48s - %(task)s %(message)s"

#: Prefixes of the loggers of flowyarn itself, whose levels the program does not set on a cluster.
_OURS: Final = ("flowyarn.", "flowyarn_engine")
#: The attribute that marks a log record as sent, for handlers of parent loggers.
_SENT: Final = "_flowyarn_sent"
_FORMATTER: Final = logging.Formatter()


def job_tag(job_name: str, job_id: str) -> str:
    """What stands before each line that a job prints or logs."""
    return f"{shortened(printable(job_name), _NAME_MAX)} {job_id[:8]}"


def install(start: pb.StartSlot) -> None:
    """Let this process log to its parent's file.

    A program's own `logging.basicConfig()` changes nothing after that, as Python has it; with
    `force=True`, or by handlers of its own, it can still log elsewhere.

    Args:
        start: names the job.
    """
    path = os.environ.get(FILE_VARIABLE)
    if not path or start.sends_logs:
        return
    try:
        handler = TaskLogHandler(path, start.job.name, start.job.job_id)
    except OSError:
        return  # a job does not fail because its log cannot be written
    root = logging.getLogger()
    root.addHandler(handler)
    root.setLevel(os.environ.get(LEVEL_VARIABLE) or logging.INFO)


def follow(loggers: Mapping[str, LoggerSettings], send: Send | None) -> None:
    """Log what the program's process would log.

    Args:
        loggers: of the program.
        send: takes records up to the program's handlers; None on a cluster, whose own log has its
            own format. There the program's levels hold where it has set any.
    """
    for name, settings in loggers.items():
        logger = logging.getLogger(name)
        if send is not None:
            logger.handlers = [SendingHandler(send)] if settings.handled else []
            logger.propagate = settings.propagate
        elif name.startswith(_OURS) or (not name and settings.level == logging.WARNING):
            # Loggers of flowyarn, and a root logger with Python's default level, stay as they are.
            continue
        logger.disabled = settings.disabled
        logger.setLevel(settings.level)


class SendingHandler(logging.Handler):
    """Stands where the program's logger has handlers: what reaches it, those are to have."""

    def __init__(self, send: Send) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        """Send the record once; the program's loggers pass it on among themselves."""
        if getattr(record, _SENT, False):
            return
        try:
            setattr(record, _SENT, True)
            message = pb.FromSlot(log_record=_portable(record))
            before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
            try:
                # Signals that cancel the task are blocked: one of them must not cut the frame that
                # is being written.
                signal.pthread_sigmask(signal.SIG_BLOCK, {SIGNAL})
                self._send(message)
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, before)
        except Exception:
            # As in Python's own handlers, an error while logging is no error of the program.
            self.handleError(record)


def _portable(record: logging.LogRecord) -> bytes:
    """A record's attributes, with its arguments and exception as text."""
    values = {**vars(record), "msg": record.getMessage(), "args": None, "exc_info": None}
    if record.exc_info and not record.exc_text:
        values["exc_text"] = _FORMATTER.formatException(record.exc_info)
    try:
        return dumps(values, "the log record")
    except SerializationError:
        return dumps({name: _plain(value) for name, value in values.items()}, "the log record")


def _plain(value: object) -> object:
    return value if isinstance(value, str | int | float | None) else repr(value)


def take_sent(data: bytes) -> None:
    """Give what a slot has sent to this program's handlers."""
    record = logging.makeLogRecord(loads(data))
    try:
        logging.getLogger(record.name).handle(record)
    except Exception:  # a filter of the program may raise anything
        logging.Handler().handleError(record)


class TaskLogHandler(RotatingFileHandler):
    """Appends records to the parent's log file, and rotates it as the parent does."""

    def __init__(self, path: str, job_name: str, job_id: str) -> None:
        bytes_max, backups = map(int, os.environ.get(ROTATION_VARIABLE, "0 0").split())
        super().__init__(path, maxBytes=bytes_max, backupCount=backups)
        self._job = job_tag(job_name, job_id)
        self.setFormatter(LineFormatter(_FORMAT))

    def emit(self, record: logging.LogRecord) -> None:
        """Write one record, tagged with the job and, where one is running, the subtask."""
        task = current.task
        name = f" {task.name_with_subtasks}" if task is not None else ""
        record.task = f"[{current.job or self._job}{name}]"
        super().emit(record)
