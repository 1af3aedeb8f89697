"""The configuration passed to the tasks of a rehearsal, and the reports that they write."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

#: The graph configuration key that marks a job as a rehearsal. Its value is a `RehearsalConfig` as
#: JSON.
REHEARSED: Final = "$internal.rehearsed"
#: The environment variable by which a program and its functions can detect a rehearsal.
REHEARSAL_VARIABLE: Final = "FLOWYARN_REHEARSAL"
#: The suffix of the report files. Each subtask writes one `RehearsalReport` as JSON.
NOTES_SUFFIX: Final = ".notes"


class RehearsalConfig(Struct, frozen=True, kw_only=True):
    """The configuration of the tasks in a rehearsal.

    Attributes:
        directory: The path or URL of the directory to which subtasks write their reports.
        allowed: The hosts that functions may connect to and the programs that they may run.
    """

    directory: str
    allowed: tuple[str, ...]


class RehearsalReport(Struct, frozen=True, kw_only=True):
    """The report that a subtask writes when it ends, whether or not it succeeded.

    Attributes:
        process: Identifies the subtask's process, which other subtasks may share.
        cpu_s: The CPU time that the process has used so far.
        memory_bytes: The peak memory usage of the process so far.
        state_bytes: The size of the subtask's state at the end of its input.
        errors: The number of dead-lettered records, by error class and operator.
        refused: Maps each blocked external side effect to its host or program.
    """

    process: str
    cpu_s: float
    memory_bytes: int
    state_bytes: int
    errors: dict[str, int]
    refused: dict[str, str]
