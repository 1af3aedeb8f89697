"""Routing of the log records that user code emits in child processes.

On a cluster, each slot and each job coordinator is a separate process that appends directly to the
log file of its parent (the TaskManager or JobManager). Each record is written in one call, so
records of different processes do not interleave.

In a job on an embedded cluster, the user's main program has its own logging handlers, which cannot
be shipped to the slots. The slots send their records to that program instead.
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

#: Environment variables that the parent process sets. `FILE_VARIABLE` holds the path of the
#: parent's log file, and `LEVEL_VARIABLE` holds the minimum log level.
FILE_VARIABLE: Final = "FLOW_TASK_LOG_FILE"
LEVEL_VARIABLE: Final = "FLOW_TASK_LOG_LEVEL"
#: The environment variable that configures log rotation. Its value is the maximum file size in
#: bytes and the number of backups, separated by a space.
ROTATION_VARIABLE: Final = "FLOW_TASK_LOG_ROTATION"

#: The maximum length of the job name at the start of a log line.
_NAME_MAX: Final = 50

_FORMAT: Final = "%(asctime)s %(levelname)-5s %(name)-48s - %(task)s %(message)s"

#: The name prefixes of flowyarn's own loggers. On a cluster, these loggers ignore the log levels
#: set by the program that submitted the job.
_OURS: Final = ("flowyarn.", "flowyarn_engine")
#: The attribute that marks a log record as already sent to the user's main program. It keeps the
#: handlers of parent loggers from sending the record again.
_SENT: Final = "_flowyarn_sent"
_FORMATTER: Final = logging.Formatter()


def job_tag(job_name: str, job_id: str) -> str:
    """Return the prefix for each line that a job prints or logs on a cluster."""
    return f"{shortened(printable(job_name), _NAME_MAX)} {job_id[:8]}"


def install(start: pb.StartSlot) -> None:
    """Configure this process to log to its parent's log file.

    Nothing is configured if the parent has no log file or if this process sends its records to the
    user's main program. Otherwise, a later `logging.basicConfig()` has no effect, because the root
    logger already has a handler. User code can still log elsewhere by passing `force=True` or
    adding handlers.

    Args:
        start: The slot's start message, which identifies the job.
    """
    path = os.environ.get(FILE_VARIABLE)
    if not path or start.sends_logs:
        return
    try:
        handler = TaskLogHandler(path, start.job.name, start.job.job_id)
    except OSError:
        return  # an unwritable log must not fail the job
    root = logging.getLogger()
    root.addHandler(handler)
    root.setLevel(os.environ.get(LEVEL_VARIABLE) or logging.INFO)


def follow(loggers: Mapping[str, LoggerSettings], send: Send | None) -> None:
    """Apply the logger settings of the user's main program to this process.

    Args:
        loggers: The settings of the main program's loggers, by name.
        send: Sends records to the main program's handlers. It is None in a job coordinator process,
            and on a cluster, which has its own log and format. In that case, the levels that the
            program has set still apply, except to flowyarn's own loggers.
    """
    for name, settings in loggers.items():
        logger = logging.getLogger(name)
        if send is not None:
            logger.handlers = [SendingHandler(send)] if settings.handled else []
            logger.propagate = settings.propagate
        elif name.startswith(_OURS) or (not name and settings.level == logging.WARNING):
            # On a cluster, keep the cluster's settings for flowyarn's own loggers. Also keep them
            # for the root logger if the user's program left it at the default level.
            continue
        logger.disabled = settings.disabled
        logger.setLevel(settings.level)


class SendingHandler(logging.Handler):
    """A handler that forwards log records from a slot to the user's main program."""

    def __init__(self, send: Send) -> None:
        super().__init__()
        self._send = send

    def emit(self, record: logging.LogRecord) -> None:
        """Send a record to the user's main program, unless another handler already did.

        The main program propagates the record to its parent loggers itself.
        """
        if getattr(record, _SENT, False):
            return
        try:
            setattr(record, _SENT, True)
            message = pb.FromSlot(log_record=_portable(record))
            before = signal.pthread_sigmask(signal.SIG_BLOCK, ())
            try:
                # Block the task cancellation signal so that it cannot interrupt a partly sent
                # message.
                signal.pthread_sigmask(signal.SIG_BLOCK, {SIGNAL})
                self._send(message)
            finally:
                signal.pthread_sigmask(signal.SIG_SETMASK, before)
        except Exception:
            # As in Python's built-in handlers, a logging error must not fail the program.
            self.handleError(record)


def _portable(record: logging.LogRecord) -> bytes:
    """Serialize a record's attributes, with its message and exception already formatted."""
    values = {**vars(record), "msg": record.getMessage(), "args": None, "exc_info": None}
    if record.exc_info and not record.exc_text:
        values["exc_text"] = _FORMATTER.formatException(record.exc_info)
    try:
        return dumps(values, "the log record")
    except SerializationError:
        return dumps({name: _plain(value) for name, value in values.items()}, "the log record")


def _plain(value: object) -> object:
    return value if isinstance(value, str | int | float | None) else repr(value)


def handle_sent_record(data: bytes) -> None:
    """Pass a log record that a slot has sent to this program's handlers."""
    record = logging.makeLogRecord(loads(data))
    try:
        logging.getLogger(record.name).handle(record)
    except Exception:  # a user-defined filter may raise any exception
        logging.Handler().handleError(record)


class TaskLogHandler(RotatingFileHandler):
    """A handler that appends a job's log records to the parent process's log file.

    It uses the rotation settings of the parent process.
    """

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
