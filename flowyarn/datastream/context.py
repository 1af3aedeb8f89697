"""The execution context: settings that the client passes to a program before it starts.

`flow run` starts the user's program in a separate process and passes the context as JSON in the
environment variable FLOWYARN_CONTEXT. The SQL client and the SQL gateway call `set_context`
instead. A program that is started directly has an empty context and runs embedded by default.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import TYPE_CHECKING, Any

from flowyarn.errors import FlowyarnError, ProgramError

if TYPE_CHECKING:
    from flowyarn.datastream.executor import JobExecutor

#: The environment variable that contains the context as JSON.
CONTEXT_VARIABLE = "FLOWYARN_CONTEXT"


@dataclass
class ContextEnvironment:
    """The client's settings for a program. The program's own settings take precedence.

    Attributes:
        target: The `execution.target` of environments created from this context. None selects the
            configured target, or `local` by default.
        parallelism: The value of `-p`, or None to use the configured default.
        configuration: The client's options, from `-D` and from other flags. They override the
            configuration file.
        configuration_complete: Whether `configuration` already includes the file's options.
        attached: False with `-d`, in which case `execute()` returns as soon as the job is accepted.
        single_job: Whether the cluster is dedicated to one job, so that a second `execute()` is
            rejected.
        python_files, python_archives, python_requirements, python_executable: The values of
            `-pyfs`, `-pyarch`, `-pyreq` and `-pyexec`. The program may add to them.
        executor: The executor to use instead of looking one up by target. Not serialized to JSON.
        job_ids: The IDs of the jobs submitted so far, in order.
        refused: The error from the last failed job submission, if any. Not serialized to JSON.
    """

    target: str | None = None
    parallelism: int | None = None
    configuration: dict[str, str] = field(default_factory=dict)
    configuration_complete: bool = False
    attached: bool = True
    single_job: bool = False
    python_files: tuple[str, ...] = ()
    python_archives: tuple[tuple[str, str | None], ...] = ()
    python_requirements: tuple[str, str | None] | None = None
    python_executable: str | None = None
    executor: JobExecutor | None = field(default=None, repr=False)
    job_ids: list[str] = field(default_factory=list)
    refused: FlowyarnError | None = field(default=None, repr=False)

    def check_may_execute(self) -> None:
        """Reject a second job on a single-job cluster.

        Raises:
            ProgramError: If `single_job` is set and a job was already submitted.
        """
        if self.single_job and self.job_ids:
            raise ProgramError(
                "the program calls execute() more than once",
                detail=f"this cluster is dedicated to job {self.job_ids[0]}",
                hint="run the program on a session cluster, or combine its jobs into one",
            )

    def to_json(self) -> str:
        """Return the JSON for FLOWYARN_CONTEXT, without `executor` and `refused`."""
        values = {
            context_field.name: getattr(self, context_field.name) for context_field in fields(self)
        }
        del values["executor"], values["refused"]
        return json.dumps(values)

    @classmethod
    def from_json(cls, text: str) -> ContextEnvironment:
        """Parse the output of `to_json`.

        Raises:
            ProgramError: If `text` is not a valid serialized context.
        """
        try:
            values: Mapping[str, Any] = json.loads(text)
            context = cls(**values)
        except (ValueError, TypeError) as error:
            raise ProgramError(
                f"cannot parse {CONTEXT_VARIABLE}",
                detail=str(error),
                hint="`flow run` sets this variable; unset it to run the program directly",
            ) from error
        context.python_files = tuple(context.python_files)
        context.python_archives = tuple((a, b) for a, b in context.python_archives)
        if context.python_requirements is not None:
            requirements, cache = context.python_requirements
            context.python_requirements = (requirements, cache)
        return context


_context: ContextEnvironment | None = None


def set_context(context: ContextEnvironment | None) -> None:
    """Set the context for new environments in this process, or clear it with None."""
    global _context
    _context = context


def get_context() -> ContextEnvironment:
    """Return the context of this process, reading FLOWYARN_CONTEXT if none is set yet."""
    global _context
    if _context is None:
        text = os.environ.get(CONTEXT_VARIABLE)
        _context = ContextEnvironment.from_json(text) if text else ContextEnvironment()
    return _context
