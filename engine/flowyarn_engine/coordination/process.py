"""Coordinators in processes, as the JobManager sees it: it opens no blob.

Jobs of the same environment share a process: the modules that they bring are the same, and each
process more takes 30 MiB of the JobManager's container. The coordinators of a job that commits have
one of their own. Where such a job restarts, nobody must go on committing for it, and only a process
can be ended whatever it is at.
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
    """Starts the coordinators of jobs: a CoordinatorFactory.

    Args:
        launcher: forks processes.
        sinks: where the output of one goes.
    """

    def __init__(
        self, launcher: ProcessLauncher, sinks: Callable[[pb.StartSlot], OutputSinks]
    ) -> None:
        self._launcher = launcher
        self._sinks = sinks
        #: Key of a Python environment -> the process that further jobs of that environment may
        #: join.
        self._shared: dict[bytes, _Process] = {}

    def __call__(
        self, start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
    ) -> JobCoordinatorHost:
        """See CoordinatorFactory.

        Raises:
            ClusterError: its files cannot be written.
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
    """The coordinators of one job within a process. See CoordinatorHost."""

    def __init__(
        self, process: _Process, number: int, directory: Path, on_message: OnMessage, on_end: OnEnd
    ) -> None:
        self.number = number
        self.directory = directory
        self.on_message = on_message
        self.on_end = on_end
        self._process = process

    def send(self, message: pb.ToSlot) -> None:
        """See CoordinatorHost."""
        self._process.send(pb.ToSlot(for_host=pb.ForHost(host=self.number, message=message)))

    def stop(self, drain: bool) -> None:
        """See CoordinatorHost."""
        self.send(pb.ToSlot(shutdown=pb.Shutdown(reason=DRAIN if drain else "")))
        if not drain:
            self._process.leave(self, at_once=True)


class _Process:
    """A coordinator process, forked from a zygote. It ends with the last job that it has."""

    def __init__(self, launcher: ProcessLauncher, sinks: OutputSinks) -> None:
        self.is_ending = False
        self._launcher = launcher
        self._sinks = sinks
        self._hosts: dict[int, JobCoordinatorHost] = {}
        self._hosts_made = 0
        self._waiting: list[pb.ToSlot] = []
        self._slot: ProcessSlot | None = None
        self._killed = False
        self._failure: pb.Failure | None = None
        self._directory: Path | None = None
        self._start_task: asyncio.Task[None] | None = None

    def add(
        self, start: pb.StartSlot, blobs: BlobSource, on_message: OnMessage, on_end: OnEnd
    ) -> JobCoordinatorHost:
        """Have a job's coordinators run here too."""
        try:
            if self._directory is None:
                tmp_dir = self._launcher.tmp_dir
                self._directory = Path(tempfile.mkdtemp("", "flowyarn-coordinators-", tmp_dir))
                self._launcher.remove_at_end(self._directory)
            self._hosts_made += 1
            directory = self._directory / str(self._hosts_made)
            _write_files(directory, start, blobs)
        except OSError as error:
            if not self._hosts:
                self._remove_directory()
            raise _cannot_start(error) from error
        host = JobCoordinatorHost(self, self._hosts_made, directory, on_message, on_end)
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
            told = _cannot_start(error) if isinstance(error, OSError) else error
            self._all_ended(failure_of(told))
            return
        self._slot = slot
        for message in self._waiting:
            slot.send(message)
        self._waiting.clear()
        if self._killed:
            slot.kill()

    def send(self, message: pb.ToSlot) -> None:
        """Deliver a message, once there is a process."""
        if self._slot is None:
            self._waiting.append(message)
        else:
            self._slot.send(message)

    def leave(self, host: JobCoordinatorHost, *, at_once: bool) -> None:
        """A job has nothing more to do here; `at_once`: it must not go on if it has."""
        if self._hosts.pop(host.number, None) is None:
            return
        # The directory of the first job also serves the process itself, and stays until that ends.
        if host.number > 1:
            shutil.rmtree(host.directory, ignore_errors=True)
        if self._hosts:
            return
        self.is_ending = True
        if not at_once:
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
            return  # the host was stopped meanwhile
        if message.from_host.HasField("message"):
            host.on_message(message.from_host.message)
        else:
            self.leave(host, at_once=False)
            host.on_end(None)

    def _on_end(self, how: str) -> None:
        text = f"the job's coordinator process ended: {how}"
        self._all_ended(self._failure or pb.Failure(error_class="CoordinatorError", message=text))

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
    """Write a job's blobs and a directory to work in, and say in `start` where they are."""
    work_dir = directory / "work"
    work_dir.mkdir(parents=True)
    for digest in start.job.blobs:
        (directory / digest).write_bytes(blobs(digest) or b"")
    start.blob_dir, start.work_dir = str(directory), str(work_dir)


def _cannot_start(error: OSError) -> ClusterError:
    return ClusterError(
        f"the job's coordinator process cannot be started: {error.strerror}",
        detail="on the machine of the JobManager",
    )
