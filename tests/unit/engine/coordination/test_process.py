"""Tests of coordinator process sharing between jobs, and of startup failures."""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path
from typing import Any, cast

import pytest
from deadline import DEADLINE_S

from flowyarn.errors import ClusterError
from flowyarn_engine.coordination.process import CoordinatorProcesses, JobCoordinatorHost
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.taskmanager.diagnostics.output import to_stderr, to_stdout
from flowyarn_engine.taskmanager.process.slot_launcher import OutputSinks, ProcessLauncher


class Launcher:
    """A fake launcher that has run out of file descriptors."""

    def __init__(self, directory: Path) -> None:
        self.tmp_dir = str(directory)

    def remove_at_end(self, directory: Path) -> None:
        pass

    async def spawn(self, *_: Any) -> Any:
        raise OSError(errno.EMFILE, "Too many open files")


def host(directory: Path, on_end: Any) -> JobCoordinatorHost:
    processes = CoordinatorProcesses(cast(ProcessLauncher, Launcher(directory)), sinks)
    return processes(pb.StartSlot(), lambda _: b"", print, on_end)


def sinks(_: pb.StartSlot) -> OutputSinks:
    return OutputSinks(to_stdout, to_stderr)


def test_coordinator_process_fails_to_start_if_the_temporary_directory_is_missing(
    tmp_path: Path,
) -> None:
    with pytest.raises(
        ClusterError, match="cannot start the job's coordinator process: No such file"
    ):
        host(tmp_path / "gone", None)


def test_file_descriptor_exhaustion_is_reported_to_job(tmp_path: Path) -> None:
    async def check() -> None:
        ended: asyncio.Future[pb.Failure] = asyncio.get_running_loop().create_future()
        host(tmp_path, ended.set_result)
        reason = await asyncio.wait_for(ended, DEADLINE_S)
        assert reason.message.endswith("coordinator process: Too many open files")

    asyncio.run(check())
    assert list(tmp_path.iterdir()) == []


class Process:
    """A fake coordinator process that records the messages it receives."""

    pid = 42

    def __init__(self, on_message: Any, on_end: Any) -> None:
        self.on_message, self.on_end = on_message, on_end
        self.heard: list[pb.ToSlot] = []
        self.killed = False

    def send(self, message: pb.ToSlot) -> None:
        self.heard.append(message)

    def kill(self) -> None:
        self.killed = True


class Forking(Launcher):
    """A fake launcher that creates `Process` objects."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self.processes: list[Process] = []

    async def spawn(self, kind: str, start: Any, sinks: Any, on_message: Any, on_end: Any) -> Any:
        self.processes.append(Process(on_message, on_end))
        return self.processes[-1]


def test_jobs_with_the_same_environment_and_no_committer_share_a_coordinator_process(
    tmp_path: Path,
) -> None:
    ends: list[tuple[str, str]] = []

    def start(name: str, directory: str = "", commits: bool = False) -> JobCoordinatorHost:
        job = pb.JobInformation(job_id=name)
        job.environment.working_directory = directory
        start = pb.StartSlot(job=job, commits=commits)
        return coordinators(
            start,
            lambda _: b"",
            print,
            lambda failure: ends.append((name, failure.message if failure else "")),
        )

    async def check() -> None:
        first, second = start("first"), start("second")
        start("elsewhere", directory="/other")
        committing = start("committing", commits=True)
        await asyncio.sleep(0)
        shared, _, dedicated = launcher.processes
        committing.stop(drain=False)
        assert dedicated.killed  # regardless of any work in progress
        first.stop(drain=False)
        assert not shared.killed
        done = pb.FromSlot(from_host=pb.FromHost(host=second.number))
        start("third")
        shared.on_message(done)
        assert ends == [("second", "")]
        shared.on_end("killed by SIGKILL")
        assert ends[1:] == [("third", "the job's coordinator process exited: killed by SIGKILL")]
        start("fourth")
        await asyncio.sleep(0)
        assert len(launcher.processes) == 4

    launcher = Forking(tmp_path)
    coordinators = CoordinatorProcesses(cast(ProcessLauncher, launcher), sinks)
    asyncio.run(check())
