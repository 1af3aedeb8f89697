"""The task configuration and reports of a rehearsal (a dry run with sinks disabled)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

#: The graph configuration key that marks a job as a rehearsal (a dry run with sinks disabled). Its
#: value is a `RehearsalConfig` as JSON.
REHEARSED: Final = "$internal.rehearsed"
#: The environment variable that lets user code detect a rehearsal (a dry run with sinks disabled).
REHEARSAL_VARIABLE: Final = "FLOWYARN_REHEARSAL"
#: The file name suffix of the reports of a rehearsal (dry run). Each subtask writes one file with a
#: `RehearsalReport` as JSON.
NOTES_SUFFIX: Final = ".notes"


class RehearsalConfig(Struct, frozen=True, kw_only=True):
    """The configuration of the tasks in a rehearsal (a dry run with sinks disabled).

    Attributes:
        directory: The path or URL of the directory to which subtasks write their reports.
        allowed: The hosts that user functions may connect to and the programs that they may run.
    """

    directory: str
    allowed: tuple[str, ...]


class RehearsalReport(Struct, frozen=True, kw_only=True):
    """A subtask's resource usage and errors in a rehearsal (a dry run with sinks disabled).

    The subtask writes the report when it ends, whether or not it succeeded.

    Attributes:
        process: Identifies the subtask's process, which other subtasks may share.
        cpu_s: The CPU time that the process has used so far.
        memory_bytes: The peak memory usage of the process so far.
        state_bytes: The size of the subtask's state at the end of its input.
        errors: The number of dead-lettered records, by error class and operator.
        refused: Maps each external side effect that the rehearsal blocked to the host or program
            involved.
    """

    process: str
    cpu_s: float
    memory_bytes: int
    state_bytes: int
    errors: dict[str, int]
    refused: dict[str, str]
