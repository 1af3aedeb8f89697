"""The zygote: forking, reaping and killing slots, and cleanup on exit."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import psutil
import pytest
from deadline import DEADLINE_S, HOUR_S
from processes import has_exited
from time_limits import TimeLimit

from flowyarn.errors import ClusterError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.frames import encode
from flowyarn_engine.taskmanager.process import zygote_client
from flowyarn_engine.taskmanager.process.slot_launcher import SLOT
from flowyarn_engine.taskmanager.process.zygote_client import ZygoteClient, describe_exit

pytestmark = pytest.mark.integration


def run(test: Callable[[ZygoteClient], Awaitable[None]]) -> None:
    async def main() -> None:
        zygote = ZygoteClient()
        zygote.start()
        try:
            async with asyncio.timeout(DEADLINE_S):
                await test(zygote)
        finally:
            await zygote.close()
        assert not psutil.pid_exists(zygote.pid)

    asyncio.run(main())


class Child:
    """A slot process that waits for its first message."""

    def __init__(self) -> None:
        self.pid = 0
        self.control, self._peer = socket.socketpair()
        self.exit: asyncio.Future[int] = asyncio.get_running_loop().create_future()

    async def fork(self, zygote: ZygoteClient) -> Child:
        with open(os.devnull, "w") as null:
            descriptors = [self._peer.fileno(), null.fileno(), null.fileno()]
            self.pid = await zygote.fork(SLOT, descriptors, self.exit.set_result)
        self._peer.close()
        return self


async def end(child: Child) -> None:
    child.control.close()
    await child.exit


def test_slot_exits_when_task_manager_disconnects() -> None:
    async def test(zygote: ZygoteClient) -> None:
        child = await Child().fork(zygote)
        process = psutil.Process(child.pid)
        assert process.ppid() == zygote.pid
        assert process.num_threads() == 1
        child.control.close()
        assert describe_exit(await child.exit) == "exit code 0"

    run(test)


def test_fork_server_starts_twenty_slot_processes(time_limit: TimeLimit) -> None:
    async def test(zygote: ZygoteClient) -> None:
        await end(await Child().fork(zygote))  # wait for the zygote to start
        with time_limit.measure("forks", limit_s=1):
            children = [await Child().fork(zygote) for _ in range(20)]
        assert len({child.pid for child in children}) == 20
        for child in children:
            await end(child)

    run(test)


def test_exit_status_of_a_killed_slot_process_identifies_the_signal() -> None:
    async def test(zygote: ZygoteClient) -> None:
        child = await Child().fork(zygote)
        os.kill(child.pid, signal.SIGKILL)
        assert describe_exit(await child.exit) == "killed by SIGKILL"
        child.control.close()

    run(test)


def test_fork_server_kills_only_its_own_child_processes() -> None:
    async def test(zygote: ZygoteClient) -> None:
        with subprocess.Popen(["sleep", str(HOUR_S)]) as other:
            zygote.kill(other.pid)
            child = await Child().fork(zygote)
            zygote.kill(child.pid)
            assert os.WTERMSIG(await child.exit) == signal.SIGKILL
            assert other.poll() is None
            other.kill()
        child.control.close()

    run(test)


def test_slot_reports_cause_of_startup_failure(tmp_path: Path) -> None:
    async def test(zygote: ZygoteClient) -> None:
        child = await Child().fork(zygote)
        start = pb.StartSlot(slot_id="slot", work_dir=str(tmp_path), blob_dir=str(tmp_path))
        start.job.environment.python_files.append("0:a.py")
        child.control.sendall(encode(pb.ToSlot(start=start)))
        child.control.setblocking(False)
        data = await asyncio.get_running_loop().sock_recv(child.control, 65_536)
        failed = pb.FromSlot.FromString(data[4:]).failed
        assert failed.reason.error_class == "FileNotFoundError"
        assert describe_exit(await child.exit) == "exit code 1"
        child.control.close()

    run(test)


def test_python_version_mismatch_error_names_both_versions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(zygote_client, "PYTHON_VERSION", "3.99")

    async def main() -> None:
        zygote = ZygoteClient()
        zygote.start()
        try:
            with pytest.raises(ClusterError) as caught:
                await zygote.fork(SLOT, [], lambda _: None)
        finally:
            await zygote.close()
        version = f"{sys.version_info[0]}.{sys.version_info[1]}"
        assert (
            caught.value.detail
            == f"the interpreter is Python {version}, but the cluster runs Python 3.99"
        )

    asyncio.run(main())


def test_closing_the_fork_server_kills_its_slots_and_removes_work_directories(
    tmp_path: Path,
) -> None:
    directory = tmp_path / "work"
    directory.mkdir()

    async def test(zygote: ZygoteClient) -> None:
        zygote.remove_at_end(directory)
        child = await Child().fork(zygote)
        await zygote.close()
        assert os.WTERMSIG(await child.exit) == signal.SIGKILL
        assert not psutil.pid_exists(child.pid)
        assert not directory.exists()
        child.control.close()
        with pytest.raises(ClusterError, match="has exited"):
            await zygote.fork(SLOT, [], lambda _: None)

    run(test)


def test_slot_processes_exit_when_the_fork_server_is_killed() -> None:
    async def test(zygote: ZygoteClient) -> None:
        child = await Child().fork(zygote)
        process = psutil.Process(child.pid)
        os.kill(zygote.pid, signal.SIGKILL)
        assert os.WTERMSIG(await child.exit) == signal.SIGKILL
        while not has_exited(process):
            await asyncio.sleep(0.002)
        assert not zygote.alive
        child.control.close()

    run(test)


def test_importing_the_fork_server_loads_no_heavy_modules_and_starts_no_threads() -> None:
    code = (
        "import sys, threading\n"
        "import flowyarn_engine.taskmanager.process.zygote\n"
        "import flowyarn_engine.taskmanager.process.slot_process\n"
        "print([m for m in ('grpc', 'pyarrow', 'numpy', 'asyncio', 'skein') if m in sys.modules])\n"
        "print(threading.active_count())\n"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split("\n")[:2] == ["[]", "1"]
