"""What a command tells the child process that tries a version of a job out (`rehearsal.py`)."""

from __future__ import annotations

import os
from typing import Final

import msgspec

from flowyarn.deployment.program.runner import REHEARSAL_SPEC_VARIABLE

#: The suffix of the file with the rows of a sink. Further subtasks add their numbers behind it.
ROWS_SUFFIX: Final = ".rows"


class RehearsalSpec(msgspec.Struct, frozen=True, kw_only=True):
    """One run of one version.

    Attributes:
        name: which one it is; that stands in the job's name.
        directory: where its tasks write rows and notes; a path or URL.
        ends_file: says where the input ends. The first run writes it, for all.
        savepoint: what it begins with; "": it begins without state.
        allowed: the hosts and programs that its functions may reach.
        options: further ones of the job.
        job_file: where the job is written to, for a cluster; "": the child runs it.
        run_dir: the run directory in which failed calls are kept; "": the user's own.
    """

    name: str
    directory: str
    ends_file: str
    savepoint: str
    allowed: tuple[str, ...]
    options: dict[str, str] = {}
    job_file: str = ""
    run_dir: str = ""

    @classmethod
    def of_this_process(cls) -> RehearsalSpec:
        """What this process was started for."""
        return msgspec.json.decode(os.environ[REHEARSAL_SPEC_VARIABLE], type=cls)
