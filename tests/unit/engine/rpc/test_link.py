from __future__ import annotations

import asyncio
import subprocess
import sys

import pytest

from flowyarn.errors import ClusterError, ClusterUnreachableError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc import link
from flowyarn_engine.rpc.link import TaskManagerLink, connect_in_process


async def echo(end: TaskManagerLink) -> None:
    async for message in end:
        end.send(pb.ToTaskManager(heartbeat=pb.HeartbeatRequest(sequence=1)))
        assert message.epoch == "e"


def test_in_process_connection_delivers_replies_tagged_with_the_leader_epoch() -> None:
    async def run() -> None:
        tm = connect_in_process(echo, epoch="e", blobs=lambda digest: None)
        for _ in range(3):
            tm.send(pb.ToJobManager(goodbye=pb.Goodbye()))
        received = aiter(tm)
        for _ in range(3):
            assert (await anext(received)).epoch == "e"
        await tm.close()
        assert [message async for message in tm] == []
        tm.send(pb.ToJobManager())  # dropped, no error

    asyncio.run(run())


def test_messages_sent_before_close_are_delivered() -> None:
    async def say_and_leave(end: TaskManagerLink) -> None:
        end.send(pb.ToTaskManager(shutdown=pb.Shutdown(reason="last word")))
        end.close("done")

    async def run() -> None:
        tm = connect_in_process(say_and_leave, epoch="e", blobs=lambda digest: None)
        assert [m.shutdown.reason async for m in tm] == ["last word"]
        assert tm.closed_reason == "done"

    asyncio.run(run())


def test_fetching_a_blob_succeeds_only_if_it_exists_and_the_connection_is_open() -> None:
    async def run() -> None:
        tm = connect_in_process(echo, epoch="e", blobs={"a": b"data"}.get)
        assert await tm.fetch_blob("a") == b"data"
        with pytest.raises(ClusterError, match="no blob b"):
            await tm.fetch_blob("b")
        await tm.close()
        with pytest.raises(ClusterUnreachableError):
            await tm.fetch_blob("a")

    asyncio.run(run())


def test_message_queue_closes_on_overflow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(link, "OUTBOX_MESSAGES_MAX", 3)

    async def run() -> None:
        way: link.MessageQueue[int] = link.MessageQueue()
        assert [way.put(n) for n in range(5)] == [True, True, True, False, False]
        assert [n async for n in way] == [0, 1, 2]

    asyncio.run(run())


def test_link_module_does_not_import_grpc() -> None:
    code = "import sys, flowyarn_engine.rpc.link; sys.exit('grpc' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
