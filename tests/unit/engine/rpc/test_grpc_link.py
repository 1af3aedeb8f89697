from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import Awaitable, Callable
from pathlib import Path

import grpc.aio
import pytest
from deadline import DEADLINE_S

from flowyarn.errors import AuthenticationError, ClusterError, ClusterUnreachableError
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc import grpc_link, versions
from flowyarn_engine.rpc.certificates import issue_certificates
from flowyarn_engine.rpc.grpc_link import ControlServer, connect, rest_address
from flowyarn_engine.rpc.link import TaskManagerLink

SECRET = b"s" * 32


class JobManager:
    """A fake JobManager that records links and their close reasons, and replies to heartbeats."""

    def __init__(self) -> None:
        self.links: list[TaskManagerLink] = []
        self.ended: asyncio.Queue[str] = asyncio.Queue()

    async def accept(self, end: TaskManagerLink) -> None:
        self.links.append(end)
        async for message in end:
            request = pb.HeartbeatRequest(sequence=message.heartbeat.sequence)
            end.send(pb.ToTaskManager(heartbeat=request))
        await self.ended.put(end.closed_reason)


def serve(test: Callable[[str, JobManager, ControlServer], Awaitable[None]]) -> None:
    async def run() -> None:
        job_manager = JobManager()
        blobs = {"big": b"x" * (grpc_link.BLOB_CHUNK_BYTES * 2 + 5)}
        server = ControlServer(
            secret=SECRET,
            epoch="e1",
            accept=job_manager.accept,
            blobs=blobs.get,
            rest_url=lambda: "http://here:8081",
        )
        port = server.listen("127.0.0.1", 0, None)
        await server.start()
        try:
            await test(f"127.0.0.1:{port}", job_manager, server)
        finally:
            await server.stop(0.1)

    asyncio.run(run())


def test_connection_carries_messages_in_both_directions_until_it_is_closed() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        tm = await connect(address, SECRET)
        assert tm.epoch == "e1"
        received = aiter(tm)
        for sequence in (1, 2):
            beat = pb.TaskManagerHeartbeat(sequence=sequence)
            tm.send(pb.ToJobManager(heartbeat=beat))
            assert (await anext(received)).heartbeat.sequence == sequence
        await tm.close()
        assert "closed" in await asyncio.wait_for(job_manager.ended.get(), DEADLINE_S)

    serve(test)


def test_job_manager_delivers_last_message_before_closing() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        tm = await connect(address, SECRET)
        tm.send(pb.ToJobManager(heartbeat=pb.TaskManagerHeartbeat(sequence=1)))
        await anext(aiter(tm))
        job_manager.links[0].send(pb.ToTaskManager(shutdown=pb.Shutdown(reason="over")))
        job_manager.links[0].close("enough")
        assert [m.shutdown.reason async for m in tm] == ["over"]
        assert await asyncio.wait_for(job_manager.ended.get(), DEADLINE_S) == "enough"
        await tm.close()

    serve(test)


def test_link_closes_after_job_manager_heartbeat_timeout() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        tm = await connect(address, SECRET)
        while not job_manager.links:
            await asyncio.sleep(0.001)
        registered = pb.Registered(heartbeat_timeout_ms=20)
        job_manager.links[0].send(pb.ToTaskManager(registered=registered))
        messages = [message async for message in tm]
        assert [message.HasField("registered") for message in messages] == [True]
        assert tm.closed_reason == (
            f"the JobManager at {address} sent no heartbeat for 0.02 s (heartbeat.timeout)"
        )
        assert await asyncio.wait_for(job_manager.ended.get(), DEADLINE_S)
        await tm.close()

    serve(test)


def test_blob_download_requires_a_valid_authentication_token() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        tm = await connect(address, SECRET)
        assert len(await tm.fetch_blob("big")) == grpc_link.BLOB_CHUNK_BYTES * 2 + 5
        with pytest.raises(ClusterError, match="no blob none"):
            await tm.fetch_blob("none")
        tm._blob_proof = "0" * 64
        with pytest.raises(AuthenticationError):
            await tm.fetch_blob("big")
        await tm.close()

    serve(test)


def test_blob_download_ends_with_a_silent_link(monkeypatch: pytest.MonkeyPatch) -> None:
    async def hang(*_: object) -> None:
        await asyncio.Event().wait()

    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        tm = await connect(address, SECRET, timeout_s=0.1)
        for _ in ("during the download", "before the download"):
            with pytest.raises(ClusterUnreachableError, match="sent no heartbeat"):
                await asyncio.wait_for(tm.fetch_blob("big"), DEADLINE_S)
        await tm.close()

    monkeypatch.setattr(ControlServer, "_fetch_blob", hang)
    serve(test)


def test_blob_download_token_expires_when_its_connection_closes() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        first, second = await connect(address, SECRET), await connect(address, SECRET)
        second._blob_proof = first._blob_proof
        assert await second.fetch_blob("big")
        await first.close()
        await asyncio.wait_for(job_manager.ended.get(), DEADLINE_S)
        with pytest.raises(AuthenticationError):
            await second.fetch_blob("big")
        await second.close()

    serve(test)


def test_connect_fails_with_wrong_secret() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        with pytest.raises(AuthenticationError, match="does not know this cluster's secret"):
            await connect(address, b"t" * 32)
        assert job_manager.links == []

    serve(test)


def test_server_rejects_a_peer_that_skips_authentication() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        async with grpc.aio.insecure_channel(address) as channel:
            call = channel.stream_stream(
                "/flowyarn.rpc.TaskManagerGateway/Connect",
                request_serializer=pb.ToJobManager.SerializeToString,
                response_deserializer=pb.ToTaskManager.FromString,
            )()
            await call.write(pb.ToJobManager(hello=versions.hello(b"n" * 32)))
            assert (await call.read()).HasField("hello")
            await call.write(pb.ToJobManager(register=pb.Register()))
            assert "handshake" in (await call.read()).refused.reason
            assert await call.read() is grpc.aio.EOF
        assert job_manager.links == []

    serve(test)


def test_connect_reports_both_versions_on_protocol_mismatch(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        def old(nonce: bytes, proof: bytes = b"") -> pb.Hello:
            return pb.Hello(protocol="0", python=versions.PYTHON_VERSION, nonce=nonce)

        monkeypatch.setattr(grpc_link, "hello", old)
        with pytest.raises(ClusterError, match="refused") as error:
            await connect(address, SECRET)
        assert "speaks protocol 0" in str(error.value)
        assert f"speaks {versions.PROTOCOL_VERSION}" in str(error.value)

    serve(test)


def test_connecting_to_a_closed_port_raises_cluster_unreachable_error() -> None:
    async def run() -> None:
        with pytest.raises(ClusterUnreachableError, match="127.0.0.1:1 cannot be reached"):
            await connect("127.0.0.1:1", SECRET)

    asyncio.run(run())


def test_listening_on_a_port_that_is_in_use_raises_an_error() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        port = int(address.split(":")[1])
        other = ControlServer(
            secret=SECRET, epoch="e2", accept=job_manager.accept, blobs=lambda digest: None
        )
        with pytest.raises(ClusterError, match=f"cannot listen on 127.0.0.1:{port}"):
            other.listen("127.0.0.1", port, None)

    serve(test)


def test_server_accepts_connections_on_unix_socket_and_tls_port(tmp_path: Path) -> None:
    trusted, stranger = issue_certificates(SECRET), issue_certificates(b"t" * 32)

    async def run() -> None:
        job_manager = JobManager()
        server = ControlServer(
            secret=SECRET, epoch="e1", accept=job_manager.accept, blobs=lambda digest: None
        )
        server.listen_at(tmp_path / "rpc.sock")
        address = f"127.0.0.1:{server.listen('127.0.0.1', 0, trusted)}"
        await server.start()
        try:
            for link in (
                await connect(f"unix:{tmp_path}/rpc.sock", SECRET),
                await connect(address, SECRET, issue_certificates(SECRET)),
            ):
                link.send(pb.ToJobManager(heartbeat=pb.TaskManagerHeartbeat(sequence=1)))
                assert (await anext(aiter(link))).heartbeat.sequence == 1
                await link.close()
            for certificates in (None, stranger):  # rejected despite the correct secret
                with pytest.raises(ClusterUnreachableError):
                    await connect(address, SECRET, certificates)
        finally:
            await server.stop(0.1)

    asyncio.run(run())


def test_rest_server_url_can_be_queried_from_the_rpc_address() -> None:
    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        answer = await asyncio.to_thread(rest_address, address)
        assert answer.url == "http://here:8081"

    serve(test)


def test_grpc_call_that_ends_during_the_handshake_raises_cluster_unreachable_error(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A TaskManager retries only after this error, and exits after any other."""
    shake_hands = grpc_link._client_handshake

    async def after_end_of_call(call, secret):
        await call.code()
        return await shake_hands(call, secret)

    monkeypatch.setattr(grpc_link, "_client_handshake", after_end_of_call)
    with pytest.raises(ClusterUnreachableError, match="during the handshake"):
        asyncio.run(grpc_link.connect("unix:/nonexistent/rpc.sock", SECRET))


def test_connecting_during_server_shutdown_raises_only_cluster_unreachable_error() -> None:
    """About 2 % of these attempts end with a failed write, which gRPC reports as INTERNAL."""
    delays = random.Random(0)

    async def attempt(address: str) -> None:
        await asyncio.sleep(delays.uniform(0, 0.01))
        with contextlib.suppress(ClusterUnreachableError):
            await (await connect(address, SECRET)).close()

    async def test(address: str, job_manager: JobManager, server: ControlServer) -> None:
        attempts = asyncio.gather(*[attempt(address) for _ in range(4)])
        await asyncio.sleep(delays.uniform(0, 0.01))
        await server.stop(0)
        await attempts

    for _ in range(60):
        serve(test)
