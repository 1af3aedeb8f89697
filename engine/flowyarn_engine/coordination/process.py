"""Management of the child processes in which the JobManager runs operator coordinators.

This module never deserializes a job's blobs (its pickled user code).

Jobs with the same Python environment share a process, because they ship the same modules and each
additional process takes 30 MiB of the JobManager's container. A job whose sinks commit output gets
a dedicated process instead. When such a job restarts, its old coordinators must stop committing,
and only a process can be killed at any point.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn_engine.coordination.host import DRAIN, OnEnd, OnMessage
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.commands import failure
from flowyarn_engine.rpc.exit_hints import exit_hint
from flowyarn_engine.rpc.link import BlobSource
from flowyarn_engine.taskmanager.failures.error_report import failure_of
from flowyarn_engine.taskmanager.process.slot_launcher import (
    OutputSinks,
    ProcessLauncher,
    ProcessSlot,
)

#: The module that a coordinator process runs.
_MODULE: Final = "flowyarn_engine.coordination.runner"


class CoordinatorProcesses:
    """A `CoordinatorFactory` that runs coordinators in separate processes.

    Args:
        launcher: Forks the processes.
        sinks: Returns the destinations of a process's stdout and stderr.
    """

    def __init__(
        self, launcher: ProcessLauncher, sinks: Callable[[pb.StartSlot], OutputSinks]
    ) -> None:
        self._launcher = launcher
        self._sinks = sinks
        #: Serialized Python environment -> the process that jobs with this environment share.
        self._shared: dict[bytes, _Process] = {}

    def __call__(
        self, start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
    ) -> JobCoordinatorHost:
        """Start the coordinator host of a job.

        Raises:
            ClusterError: If the job's files cannot be written.
        """
        if start.commits:
            process = _Process(self._launcher, self._sinks(start))
            return process.add(start, blobs, on_message, on_end)
        key = start.job.environment.SerializeToString(deterministic=True)
        shared = self._shared.get(key)
        if shared is None or shared.is_ending:
            sinks = self._sinks(pb.StartSlot(slot_id="coordinators"))
            shared = self._shared[key] = _Process(self._launcher, sinks)
        return shared.add(start, blobs, on_message, on_end)


class JobCoordinatorHost:
    """The JobManager's handle to one job's coordinators in a coordinator process.

    Implements `CoordinatorHost`.
    """

    def __init__(
        self, process: _Process, number: int, directory: Path, on_message: OnMessage, on_end: OnEnd
    ) -> None:
        self.number = number
        self.directory = directory
        self.on_message = on_message
        self.on_end = on_end
        self._process = process

    @property
    def pid(self) -> int:
        """The ID of the coordinator process, or 0 until it has started."""
        return self._process.pid

    def send(self, message: pb.ToSlot) -> None:
        """Forward a message to this job's coordinators in the coordinator process."""
        self._process.send(pb.ToSlot(for_host=pb.ForHost(host=self.number, message=message)))

    def stop(self, drain: bool) -> None:
        """Stop the job's coordinators. If `drain` is true, they complete pending work first."""
        self.send(pb.ToSlot(shutdown=pb.Shutdown(reason=DRAIN if drain else "")))
        if not drain:
            self._process.leave(self, immediately=True)


class _Process:
    """A child process that runs the operator coordinators of one or more jobs.

    The process is forked from the zygote (a pre-started template process). It exits when its last
    job is removed.
    """

    def __init__(self, launcher: ProcessLauncher, sinks: OutputSinks) -> None:
        self.is_ending = False
        self.pid = 0
        self._launcher = launcher
        self._sinks = sinks
        self._hosts: dict[int, JobCoordinatorHost] = {}
        self._hosts_created = 0
        self._waiting: list[pb.ToSlot] = []
        self._slot: ProcessSlot | None = None
        self._killed = False
        self._failure: pb.Failure | None = None
        self._directory: Path | None = None
        self._start_task: asyncio.Task[None] | None = None

    def add(
        self, start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
    ) -> JobCoordinatorHost:
        """Start a job's coordinators in this process."""
        try:
            if self._directory is None:
                tmp_dir = self._launcher.tmp_dir
                self._directory = Path(tempfile.mkdtemp("", "flowyarn-coordinators-", tmp_dir))
                self._launcher.remove_at_end(self._directory)
            self._hosts_created += 1
            directory = self._directory / str(self._hosts_created)
            _write_files(directory, start, blobs)
        except OSError as error:
            if not self._hosts:
                self._remove_directory()
            raise _cannot_start(error) from error
        host = JobCoordinatorHost(self, self._hosts_created, directory, on_message, on_end)
        self._hosts[host.number] = host
        if self._start_task is None:
            self._start_task = asyncio.ensure_future(self._start(start))
        host.send(pb.ToSlot(start=start))
        return host

    async def _start(self, start: pb.StartSlot) -> None:
        try:
            slot = await self._launcher.spawn(
                _MODULE, start, self._sinks, self._on_message, self._on_end
            )
        except (FlowyarnError, OSError) as error:
            start_error = _cannot_start(error) if isinstance(error, OSError) else error
            self._all_ended(failure_of(start_error))
            return
        self._slot, self.pid = slot, slot.pid
        for message in self._waiting:
            slot.send(message)
        self._waiting.clear()
        if self._killed:
            slot.kill()

    def send(self, message: pb.ToSlot) -> None:
        """Send a message, or queue it until the process has started."""
        if self._slot is None:
            self._waiting.append(message)
        else:
            self._slot.send(message)

    def leave(self, host: JobCoordinatorHost, *, immediately: bool) -> None:
        """Remove a job's coordinators, and end the process if no other job uses it.

        The process is killed if `immediately` is true, and shut down gracefully otherwise.
        """
        if self._hosts.pop(host.number, None) is None:
            return
        # The process itself also uses the first job's directory, so keep that until the process
        # exits.
        if host.number > 1:
            shutil.rmtree(host.directory, ignore_errors=True)
        if self._hosts:
            return
        self.is_ending = True
        if not immediately:
            self.send(pb.ToSlot(shutdown=pb.Shutdown(reason=DRAIN)))
            return
        self._killed = True
        if self._slot is not None:
            self._slot.kill()

    def _on_message(self, message: pb.FromSlot) -> None:
        if message.HasField("failed"):
            self._failure = message.failed.reason
            return
        host = self._hosts.get(message.from_host.host)
        if host is None:
            return  # this job's coordinators have already been stopped
        if message.from_host.HasField("message"):
            host.on_message(message.from_host.message)
        else:
            self.leave(host, immediately=False)
            host.on_end(None)

    def _on_end(self, exit_description: str) -> None:
        message = f"the job's coordinator process exited: {exit_description}"
        hint = exit_hint(exit_description, "jobmanager.memory.process.size")
        self._all_ended(self._failure or failure("CoordinatorError", message, hint=hint))

    def _all_ended(self, reason: pb.Failure) -> None:
        self.is_ending = True
        self._remove_directory()
        hosts, self._hosts = self._hosts, {}
        for host in hosts.values():
            host.on_end(reason)

    def _remove_directory(self) -> None:
        if self._directory is not None:
            shutil.rmtree(self._directory, ignore_errors=True)


def _write_files(directory: Path, start: pb.StartSlot, blobs: BlobSource) -> None:
    """Write a job's blobs to `directory` and create the job's working directory in it.

    The two paths are recorded in `start.blob_dir` and `start.work_dir`.
    """
    work_dir = directory / "work"
    work_dir.mkdir(parents=True)
    for digest in start.job.blobs:
        (directory / digest).write_bytes(blobs(digest) or b"")
    start.blob_dir, start.work_dir = str(directory), str(work_dir)


def _cannot_start(error: OSError) -> ClusterError:
    return ClusterError(
        f"cannot start the job's coordinator process: {error.strerror}",
        detail="the error occurred on the JobManager's machine",
    )
