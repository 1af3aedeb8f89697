"""Loads the JobGraph and code of a submitted job from files that a JobManager stored."""

from __future__ import annotations

import linecache
import sys
from pathlib import Path

from flowyarn.errors import InputError, ProgramError
from flowyarn_engine.graph.job_graph_pb2 import JobGraph
from flowyarn_engine.taskmanager.process import slot_environment


class DeployedProgram:
    """A job's JobGraph and blobs, stored in a directory as `job_graph` and `blobs/<sha256>`.

    Raises:
        InputError: If the directory contains no program.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        try:
            self.graph = JobGraph.FromString((directory / "job_graph").read_bytes())
        except FileNotFoundError as error:
            raise InputError(f"no program found in {directory}") from error

    def blob(self, digest: str) -> bytes:
        """Return the blob that the JobGraph references by `digest`.

        Raises:
            InputError: If the blob was not stored.
        """
        try:
            return (self._directory / "blobs" / digest).read_bytes()
        except FileNotFoundError as error:
            raise InputError(
                "a program file was too large to be stored with the failed call",
                hint="specify the program explicitly: flow debug JOB job.py",
            ) from error

    def enter(self, work_dir: Path) -> dict[str, str]:
        """Make the job's modules importable in this process, and return its cached files.

        The result contains the local paths of the job's distributed cache files. The program's
        source is also registered in `linecache`, so debuggers show the deployed code even if the
        file has changed since.

        Args:
            work_dir: An empty directory that only this process uses.

        Raises:
            ProgramError: If the program was submitted with a different Python version.
        """
        environment = self.graph.environment
        local_version = f"{sys.version_info.major}.{sys.version_info.minor}"
        if environment.python_version not in ("", local_version):
            raise ProgramError(
                f"the job uses Python {environment.python_version}, but this is Python "
                f"{local_version}",
                hint="run `flow debug` with the job's Python version, or specify the program: "
                "flow debug JOB job.py",
            )
        slot_environment.prepare(environment, self.blob, work_dir)
        if environment.program:
            digest, path = environment.program.split(":", 1)
            text = self.blob(digest).decode(errors="replace")
            linecache.cache[path] = len(text), None, text.splitlines(keepends=True), path
        return slot_environment.cached_files([*self.graph.cached_files], self.blob, work_dir)
