"""A job's program as it was deployed, from what a JobManager has kept of it."""

from __future__ import annotations

import linecache
import sys
from pathlib import Path

from flowyarn.errors import InputError, ProgramError
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.taskmanager.process import slot_environment


class DeployedProgram:
    """The JobGraph and the blobs of a job, in a directory: `job_graph` and `blobs/<sha256>`.

    Args:
        directory: where they are.

    Raises:
        InputError: it has no program.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        try:
            self.graph = JobGraph.FromString((directory / "job_graph").read_bytes())
        except FileNotFoundError as error:
            raise InputError(f"there is no program in {directory}") from error

    def blob(self, digest: str) -> bytes:
        """What the JobGraph calls by a digest.

        Raises:
            InputError: it was not kept.
        """
        try:
            return (self._directory / "blobs" / digest).read_bytes()
        except FileNotFoundError as error:
            raise InputError(
                "a file of the program was too large to be kept with the failed call",
                hint="name the program itself: flow debug JOB job.py",
            ) from error

    def enter(self, work_dir: Path) -> dict[str, str]:
        """Let this process import what the job's tasks can; gives the paths of its cached files.

        Debuggers see the source as it was deployed, whatever has become of the file.

        Args:
            work_dir: an empty directory of this process's own.

        Raises:
            ProgramError: the program was submitted by another Python.
        """
        environment = self.graph.environment
        here = f"{sys.version_info.major}.{sys.version_info.minor}"
        if environment.python_version not in ("", here):
            raise ProgramError(
                f"the job runs on Python {environment.python_version}, and this is Python {here}",
                hint="run `flow debug` with that one, or name the program: flow debug JOB job.py",
            )
        slot_environment.prepare(environment, self.blob, work_dir)
        if environment.program:
            digest, path = environment.program.split(":", 1)
            text = self.blob(digest).decode(errors="replace")
            linecache.cache[path] = len(text), None, text.splitlines(keepends=True), path
        return slot_environment.cached_files([*self.graph.cached_files], self.blob, work_dir)
