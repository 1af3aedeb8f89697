"""What a slot offers the operators of one task: the `OperatorContext` contract, carried out."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import TYPE_CHECKING, Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.datastream.operator_specs import OperatorBlob
from flowyarn.errors import InputError
from flowyarn.system.clock import Clock
from flowyarn_engine.operators.operator import Mailbox, Operator, TaskInfo
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.failures.dead_letter import DeadLetterReporter
from flowyarn_engine.taskmanager.task.cancellation import CancellationGuard
from flowyarn_engine.taskmanager.task.mailbox import SlotMailbox

if TYPE_CHECKING:
    from flowyarn.metrics import MetricGroup


#: The logger of warnings for the user, who sees them without configuring anything. The engine's own
#: log is not shown by default.
user_log = logging.getLogger("flowyarn.job")


class TaskMailbox:
    """The slot's mailbox as one task's operators see it: what they post runs as part of the task.

    Args:
        mailbox: the slot's.
        run: runs an action on behalf of the task, or drops it where the task has ended.
    """

    def __init__(self, mailbox: SlotMailbox, run: Callable[[Callable[[], None]], None]) -> None:
        self._mailbox = mailbox
        self._run = run

    def post(self, action: Callable[[], None]) -> None:
        """See `operators.operator.Mailbox`."""
        run = self._run
        self._mailbox.post(lambda: run(action))


class SlotServices:
    """What all tasks of a slot share.

    Args:
        configuration: the job's effective options.
        batch: RuntimeExecutionMode.BATCH.
        clock: the time.
        cached_files: name -> local path, of `env.register_cached_file`.
        send_event: (operator id, task, payload): an event to a coordinator.
        register_timer: (task's attempt id, operator id, when in ms).
        work_dir: the slot's own directory, removed when it ends; "" where it has none.
        job_dir: a directory that all slots of the job have here; "" where there is one slot.
        send: sends a message to the JobManager.
    """

    def __init__(
        self,
        configuration: Mapping[str, str],
        batch: bool,
        clock: Clock,
        cached_files: Mapping[str, str],
        send_event: Callable[[str, TaskInfo, bytes], None],
        register_timer: Callable[[str, str, int], None],
        work_dir: str = "",
        job_dir: str = "",
        send: Callable[[pb.FromSlot], None] = lambda _: None,
    ) -> None:
        self.configuration = configuration
        self.batch = batch
        self.clock = clock
        self.cached_files = cached_files
        self.send_event = send_event
        self.register_timer = register_timer
        self.work_dir = work_dir
        self.send = send
        self.dead_letter_max = Configuration(configuration).get(options.FAILED_RECORDS)
        self._job_dir = job_dir
        self._has_warned = False

    def warn(self, text: str) -> None:
        """See OperatorContext."""
        if self._has_warned:
            return
        self._has_warned = True
        try:
            if self._job_dir:
                Path(self._job_dir, "warned").touch(exist_ok=False)
        except FileExistsError:
            return  # another slot of the job has given this warning already
        user_log.warning("%s", text)


class TaskOperatorContext:
    """See `operators.operator.OperatorContext`."""

    def __init__(
        self,
        services: SlotServices,
        task: TaskInfo,
        operator_id: str,
        operator_name: str,
        blob: OperatorBlob,
        mailbox: Mailbox,
        metrics: MetricGroup,
        guard: CancellationGuard,
    ) -> None:
        self.task = task
        self.operator_id = operator_id
        self.operator_name = operator_name
        self.blob = blob
        self.configuration = services.configuration
        self.clock = services.clock
        self.mailbox: Mailbox = mailbox
        self.metrics = metrics
        self.batch = services.batch
        self.work_dir = services.work_dir
        self._services = services
        self._guard = guard
        self._dead_letters = DeadLetterReporter(self, services.dead_letter_max, services.send)

    def user_code(self) -> AbstractContextManager[None]:
        """See OperatorContext."""
        return self._guard

    def register_timer(self, when_ms: int) -> None:
        """See OperatorContext."""
        self._services.register_timer(self.task.attempt_id, self.operator_id, when_ms)

    def send_event(self, payload: bytes) -> None:
        """See OperatorContext."""
        self._services.send_event(self.operator_id, self.task, payload)

    def dead_letter(self, operator: Operator[Any], checkpoint_id: int, error: Exception) -> bool:
        """See OperatorContext."""
        return self._dead_letters.add(operator, checkpoint_id, error)

    def flush_dead_letters(self) -> None:
        """See OperatorContext."""
        self._dead_letters.flush()

    def warn(self, text: str) -> None:
        """See OperatorContext."""
        self._services.warn(text)

    def cached_file(self, name: str) -> str:
        """See OperatorContext.

        Raises:
            InputError: no file was registered under that name.
        """
        try:
            return self._services.cached_files[name]
        except KeyError:
            known = ", ".join(sorted(self._services.cached_files)) or "none"
            raise InputError(
                f"no cached file is registered as {name!r}",
                detail=f"registered: {known}",
                hint=f"call env.register_cached_file(path, {name!r}) before execute()",
            ) from None
