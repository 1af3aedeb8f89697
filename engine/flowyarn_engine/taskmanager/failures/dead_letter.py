"""Writing of a subtask's dead letters (records on which a user function failed).

Records are buffered and written durably when the task next processes its mailbox. They are always
written before a checkpoint barrier and before the task ends, so a completed checkpoint never covers
an unwritten record. After a restore, stored records that will be processed again are deleted.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import cached_property
from typing import Any

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError, OutputError
from flowyarn.system.pause_detector import before_writing
from flowyarn_engine.checkpoint.dead_letters import DeadLetterStore, RecordFile
from flowyarn_engine.operators.operator import Operator, OperatorContext
from flowyarn_engine.rpc import control_pb2 as pb

logger = logging.getLogger(__name__)


class DeadLetterReporter:
    """Writes the dead-letter records of one operator of a task.

    Args:
        context: The operator's context.
        records_max: The number of records that this attempt may write. One more fails the task.
        send: Sends a message to the JobManager.
    """

    def __init__(
        self, context: OperatorContext, records_max: int, send: Callable[[pb.FromSlot], None]
    ) -> None:
        self._context = context
        self._task = context.task
        self._records_max = records_max
        self._send = send
        self._buffer: list[str] = []
        self._checkpoint_id = 0
        #: The number of dead letters stored by this task attempt (`_written`) and retained from
        #: earlier attempts (`_inherited`).
        self._written = self._inherited = 0
        if records_max and (self._task.attempt_number or self._task.has_run):
            self._retract()

    @cached_property
    def _store(self) -> DeadLetterStore:
        configuration = Configuration(self._context.configuration)
        root = configuration.get(options.DEAD_LETTER_DIR)
        assert root is not None, "the JobManager sets the default"
        mode = int(configuration.get(options.CHECKPOINT_PERMISSIONS), 8)
        return DeadLetterStore.of_job(root, self._task.job_name, self._task.job_id, mode)

    def add(self, operator: Operator[Any], checkpoint_id: int, error: Exception) -> bool:
        """Buffer the record on which a user function has just failed as a dead letter.

        Return False if the dead-letter limit is reached or the record cannot be captured without
        loss. See `OperatorContext`.
        """
        operator_id = self._context.operator_id
        if self._written + len(self._buffer) >= self._records_max:
            logger.warning(
                "Dead-letter limit reached; not storing the failed record operator=%s", operator_id
            )
            return False
        from flowyarn_engine.taskmanager.failures.capture import failed_call

        now_ms = self._context.clock.now_ms()
        try:
            text = failed_call(error, self._task, operator_id, operator, now_ms, replayable=True)
        except Exception:  # objects of user classes may raise anything when they are inspected
            logger.warning("Cannot capture the failed record as a dead letter", exc_info=True)
            return False
        if text is None:
            logger.warning("Cannot store the failed record without loss operator=%s", operator_id)
            return False
        if not self._buffer:
            self._checkpoint_id = checkpoint_id
            self._context.mailbox.post(self.flush)
        assert checkpoint_id == self._checkpoint_id, "every barrier flushes the buffer"
        self._buffer.append(text)
        return True

    def flush(self) -> None:
        """Write the buffered records durably.

        Raises:
            OutputError: If they cannot be written, which fails the task.
        """
        calls, self._buffer = self._buffer, []
        if not calls:
            return
        task = self._task
        writer = self._context.operator_id, task.subtask_index, self._checkpoint_id
        file = RecordFile(*writer, task.attempt_id, self._written, len(calls))
        before_writing()
        try:
            self._store.write(file, calls)
        except FlowyarnError as error:
            raise OutputError(
                f"cannot write {len(calls)} dead-letter records to {self._store.path}",
                detail=str(error),
                hint=f"set {options.DEAD_LETTER_DIR.key} to a directory that all "
                "TaskManagers can write to",
            ) from error
        self._written += len(calls)
        self._report()

    def _retract(self) -> None:
        """Delete stored dead letters whose records will be processed again after this restart."""
        task = self._task
        blob = self._context.blob
        # Delete dead letters only if the sources will read their records again. Without a
        # checkpoint, an unbounded source may restart at a later position and skip those records.
        rewinds = blob.job_rewinds and (task.restored_checkpoint_id is not None or blob.job_bounded)
        for file in self._store.record_files():
            # Assign dead-letter files to subtasks by index modulo parallelism, so that every file
            # still has an owner after rescaling.
            is_own = file.subtask_index % task.parallelism == task.subtask_index
            if not is_own or file.operator_id != self._context.operator_id:
                continue
            if rewinds and file.checkpoint_id >= (task.restored_checkpoint_id or 0):
                self._store.remove(file)
            else:
                self._inherited += file.record_count
        self._report()

    def _report(self) -> None:
        call = pb.FailedCall(
            dead_letter=True,
            operator_id=self._context.operator_id,
            subtask_index=self._task.subtask_index,
            number=self._inherited + self._written,
        )
        self._send(pb.FromSlot(failed_call=call))
