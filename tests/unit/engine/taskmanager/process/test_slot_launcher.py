"""Tests for the TaskManager's handle on a slot process. The test acts as the process."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from deadline import DEADLINE_S

from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.frames import FrameDecoder, encode
from flowyarn_engine.taskmanager.diagnostics.output import OutputPump, to_stderr, to_stdout
from flowyarn_engine.taskmanager.process import slot_launcher
from flowyarn_engine.taskmanager.process.slot_launcher import (
    OutputSinks,
    ProcessLauncher,
    ProcessSlot,
)


class Pair:
    def __init__(self) -> None:
        ours, self.process = socket.socketpair()
        ours.setblocking(False)
        self.received: list[pb.FromSlot] = []
        self.end: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        self.slot = ProcessSlot(ours, self.received.append, self.end.set_result)


def run(test: Callable[[Pair], Awaitable[None]]) -> None:
    async def main() -> None:
        pair = Pair()
        async with asyncio.timeout(DEADLINE_S):
            await test(pair)
        pair.process.close()

    asyncio.run(main())


def test_messages_from_a_slot_process_are_delivered_in_order_before_its_exit_is_reported() -> None:
    async def test(pair: Pair) -> None:
        for pid in (1, 2, 3):
            pair.process.sendall(encode(pb.FromSlot(ready=pb.SlotReady(pid=pid))))
        pair.process.close()
        await asyncio.sleep(0.01)
        assert not pair.end.done()  # the exit status is not known yet
        pair.slot.exited(9)
        assert await pair.end == "killed by SIGKILL"
        assert [message.ready.pid for message in pair.received] == [1, 2, 3]

    run(test)


def test_process_exit_is_reported_even_if_its_socket_is_still_open() -> None:
    async def test(pair: Pair) -> None:
        pair.slot.exited(1 << 8)
        assert await pair.end == "exit code 1"

    run(test)


def test_messages_are_buffered_while_socket_is_full() -> None:
    async def test(pair: Pair) -> None:
        payload = b"x" * 500_000
        for _ in range(4):
            event = pb.OperatorEvent(payload=payload)
            pair.slot.send(pb.ToSlot(operator_event=event))
        decoder: FrameDecoder[pb.ToSlot] = FrameDecoder(pb.ToSlot)
        pair.process.setblocking(False)
        messages: list[pb.ToSlot] = []
        while len(messages) < 4:
            data = await asyncio.get_running_loop().sock_recv(pair.process, 1 << 20)
            messages += decoder.feed(data)
        assert all(message.operator_event.payload == payload for message in messages)
        pair.slot.exited(0)
        assert await pair.end == "exit code 0"
        pair.slot.send(pb.ToSlot())  # dropped because the process has exited

    run(test)


def test_printed_output_is_flushed_before_the_task_is_reported_as_finished() -> None:
    async def test(pair: Pair) -> None:
        pump, written = OutputPump(), []
        out_read, out_write = os.pipe()
        pump.add(out_read, written.append)
        pair.slot.pump, pair.slot.pipes = pump, (out_read,)
        order: list[str] = []

        def on_message(message: pb.FromSlot) -> None:
            order.append("".join(written))

        pair.slot._on_message = on_message
        os.write(out_write, b"printed\n")
        state = pb.TaskState(state=pb.FINISHED)
        pair.process.sendall(encode(pb.FromSlot(task_state=state)))
        while not order:
            await asyncio.sleep(0.001)
        assert order == ["printed\n"]
        os.close(out_write)
        pair.slot.exited(0)
        await pair.end
        pump.close()

    run(test)


def test_restarted_fork_server_receives_the_directories_to_delete_on_exit(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    class Zygote:
        def __init__(self, _: str) -> None:
            self.alive = True
            self.directories: list[Path] = []
            self.remove_at_end = self.directories.append
            zygotes.append(self)

        def start(self) -> None:
            pass

    zygotes: list[Zygote] = []
    monkeypatch.setattr(slot_launcher, "ZygoteClient", Zygote)
    launcher = ProcessLauncher("python", lambda _: OutputSinks(to_stdout, to_stderr))
    a, b, c = (tmp_path / name for name in "abc")
    for directory in (a, b, c):
        directory.mkdir()
    launcher.remove_at_end(a)
    launcher.remove_at_end(b)
    zygotes[0].alive = False  # killed
    a.rmdir()
    launcher.remove_at_end(c)
    assert [zygote.directories for zygote in zygotes] == [[a, b], [a, b, c]]
