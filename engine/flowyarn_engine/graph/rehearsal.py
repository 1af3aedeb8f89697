"""What the tasks of a job that is only tried out are told, and what they tell of their run."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

#: The key in a graph's configuration that marks such a job; its value is a `RehearsalConfig`, as
#: JSON.
REHEARSED: Final = "$internal.rehearsed"
#: The environment variable that tells a program and its functions that the job is not real.
REHEARSAL_VARIABLE: Final = "FLOWYARN_REHEARSAL"
#: The suffix of the files with `RehearsalReport`, as JSON, of which each subtask writes one.
NOTES_SUFFIX: Final = ".notes"


class RehearsalConfig(Struct, frozen=True, kw_only=True):
    """What tasks are told.

    Attributes:
        directory: where they write their notes; a path or URL.
        allowed: the hosts and programs that functions may reach.
    """

    directory: str
    allowed: tuple[str, ...]


class RehearsalReport(Struct, frozen=True, kw_only=True):
    """What a subtask tells when it has ended, however it did.

    Attributes:
        process: names its process, which other subtasks may share.
        cpu_s, memory_bytes: what that process has taken so far; of memory, the most at a time.
        state_bytes: the size of the subtask's state when its input ended.
        errors: how many records were put aside, by the error's class and operator.
        refused: what functions would have done outside the process -> the host or program.
    """

    process: str
    cpu_s: float
    memory_bytes: int
    state_bytes: int
    errors: dict[str, int]
    refused: dict[str, str]
