"""Subtask support for rehearsals (dry runs of a job with sinks disabled).

Rehearsed subtasks report errors of user functions, blocked side effects and resource usage. They
behave the same in the `flow rehearse` process and in a cluster slot.
"""

from __future__ import annotations

import os
import resource
import socket
import time
from collections import Counter
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any

import msgspec

from flowyarn.io.filesystems import join, recreate, write_all
from flowyarn.records.batch import MAX_WATERMARK
from flowyarn.system.read_only import blocked_effects, enter_read_only_mode
from flowyarn_engine.graph.job_graph_pb2 import JobVertex
from flowyarn_engine.graph.rehearsal import (
    NOTES_SUFFIX,
    REHEARSAL_VARIABLE,
    RehearsalConfig,
    RehearsalReport,
)
from flowyarn_engine.operators.chain import Chain, ContextFactory, PartitionBinding
from flowyarn_engine.operators.functions.function_operator import FunctionOperator
from flowyarn_engine.operators.operator import CheckpointRequest, Operator, TaskInfo
from flowyarn_engine.taskmanager.task.context import TaskOperatorContext


class _Process:
    """The CPU accounting that the subtasks of a process share.

    Attributes:
        ignored_s: The CPU time of start-up and measurement, which is not a cost of the job.
    """

    def __init__(self) -> None:
        self.ignored_s = time.process_time()


_process = cache(_Process)


def prepare_process(settings: str) -> None:
    """Put this process into read-only mode for a rehearsal (a dry run of the job).

    Must be called before any user code is loaded.

    Args:
        settings: A `RehearsalConfig` as JSON.
    """
    os.environ[REHEARSAL_VARIABLE] = "1"
    enter_read_only_mode(msgspec.json.decode(settings, type=RehearsalConfig).allowed)


class RehearsedContext(TaskOperatorContext):
    """The operator context for rehearsals (dry runs), which only counts dead letters.

    Dead letters (records on which a user function failed) are neither stored nor reported to the
    JobManager.

    Attributes:
        errors: The number of dead letters by exception class and operator.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.errors: Counter[str] = Counter()

    def dead_letter(self, operator: Operator[Any], checkpoint_id: int, error: Exception) -> bool:
        if self.errors.total() >= self._services.dead_letter_max:
            return False
        self.errors[f"{type(error).__name__} in {self.operator_name}"] += 1
        return True


class RehearsedChain(Chain):
    """An operator chain for rehearsals (dry runs) that reports resource usage and errors.

    The chain writes a `RehearsalReport` when it is closed. See `Chain` for the other parameters.

    Args:
        config_json: A `RehearsalConfig` as JSON.
        task: The subtask that runs the chain.
        make_context: A factory that must return `RehearsedContext` objects.
    """

    def __init__(
        self,
        config_json: str,
        task: TaskInfo,
        vertex: JobVertex,
        load_blob: Callable[[str], bytes],
        make_context: ContextFactory,
        partitions: Sequence[PartitionBinding],
    ) -> None:
        config = msgspec.json.decode(config_json, type=RehearsalConfig)
        self._process = _process()
        self._path = join(config.directory, f"{vertex.id}-{task.subtask_index}{NOTES_SUFFIX}")
        self._state_bytes: int | None = None
        super().__init__(vertex, load_blob, make_context, partitions)

    def process_watermark(self, timestamp_ms: int) -> None:
        if timestamp_ms == MAX_WATERMARK:
            self._measure_state()
        super().process_watermark(timestamp_ms)

    def finish(self) -> bool:
        self._measure_state()
        return super().finish()

    def _measure_state(self) -> None:
        """Measure the size that the chain's state would have in a savepoint.

        This must happen before the final watermark, which fires all windows and clears their state.
        """
        if self._state_bytes is not None:
            return
        self._state_bytes, start_s = 0, time.thread_time()
        for operator in self.operators.values():
            if isinstance(operator, FunctionOperator) and not operator.context.batch:
                pieces = operator.snapshot(CheckpointRequest(1, operator.context.clock.now_ms()))
                self._state_bytes += sum(len(piece.data) for piece in pieces)
                operator.notify_checkpoint(1, completed=False)
        self._process.ignored_s += time.thread_time() - start_s

    def close(self) -> None:
        try:
            super().close()
        finally:
            self._write_report()

    def _write_report(self) -> None:
        errors: Counter[str] = Counter()
        for operator in self.operators.values():
            assert isinstance(operator.context, RehearsedContext), (
                "a RehearsedChain requires a RehearsedContext"
            )
            errors += operator.context.errors
        report = RehearsalReport(
            process=f"{socket.gethostname()}:{os.getpid()}",
            cpu_s=time.process_time() - self._process.ignored_s,
            memory_bytes=resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024,
            state_bytes=self._state_bytes or 0,
            errors=dict(errors),
            refused=blocked_effects(),
        )
        with recreate(self._path) as file:
            write_all(file, msgspec.json.encode(report))
