"""The settings that a command passes to the child process of a dry run (`process.py`)."""

from __future__ import annotations

import os
from typing import Final

import msgspec

from flowyarn.deployment.program.runner import REHEARSAL_SPEC_VARIABLE

#: The suffix of a sink's output file. Subtasks other than the first append their index to it.
ROWS_SUFFIX: Final = ".rows"


class RehearsalSpec(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of one rehearsal (a dry run of one job version with sinks disabled).

    Attributes:
        name: The name of the run, which is included in the job name.
        directory: The path or URL where tasks write their output rows and reports.
        ends_file: The file with the input positions at which the sources stop. The first run writes
            it, and later runs reuse it, so that all runs read the same input.
        savepoint: The savepoint to restore from. If empty, the job starts without state.
        allowed: The `--allow` values, such as hosts, programs and paths that user code may access.
        options: Additional configuration options for the job.
        job_file: The file to write the job to for submission to a cluster. If empty, the child
            process runs the job.
        run_dir: The directory (`FLOW_RUN_DIR`) in which the job records user function calls that
            raise. If empty, the user's run directory is used.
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
    def from_environment(cls) -> RehearsalSpec:
        """Return the `RehearsalSpec` that the parent process passed in an environment variable."""
        return msgspec.json.decode(os.environ[REHEARSAL_SPEC_VARIABLE], type=cls)
