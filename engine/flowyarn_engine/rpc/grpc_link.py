"""The gRPC server and client of the control stream (`TaskManagerGateway`).

No message is processed until both ends have authenticated with the cluster secret:

    client -> Hello(versions, nonce c)
    server -> Hello(versions, nonce s, proof "server" over c, s)    or Refused(reason)
    client -> Hello(proof "client" over s, c)

On a single machine, the stream by default uses a Unix socket in a directory that belongs to the
cluster's owner. Between machines, it by default uses mutual TLS with the cluster's certificates
(`certificates.py`). TLS prevents an attacker from eavesdropping, or from relaying the proofs to
impersonate a peer.

When the stream ends for any reason, or is silent for `heartbeat.timeout`, the peer is considered
dead. The TaskManager decides when to reconnect. This is the only package that imports grpc, and
gRPC errors do not propagate out of it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import grpc
import grpc.aio

from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    FlowyarnError,
)
from flowyarn.system import tcp
from flowyarn.system.addresses import host_and_port
from flowyarn.system.native_sockets import sockets_to
from flowyarn.version import __version__
from flowyarn_engine.rpc import auth
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.certificates import Certificates
from flowyarn_engine.rpc.frames import FRAME_BYTES_MAX
from flowyarn_engine.rpc.link import Acceptor, BlobSource, MessageQueue, blob_missing
from flowyarn_engine.rpc.versions import check_compatible, hello

#: The time in seconds that a peer has to authenticate.
HANDSHAKE_TIMEOUT_S = 10.0
#: The size in bytes of the chunks in which blobs are sent.
BLOB_CHUNK_BYTES = 1 << 20
#: The value that turns off one of gRPC's timers.
_NEVER = 2**31 - 1

#: The value that gRPC's `read` returns at the end of a stream (the type stubs lack it).
_EOF: Any = vars(grpc.aio)["EOF"]

_VERBOSITY = "GRPC_VERBOSITY"
_GATEWAY = "flowyarn.rpc.TaskManagerGateway"
_CLIENT_GATEWAY = "flowyarn.rpc.ClientGateway"
_PROOF_KEY = "flowyarn-proof"
_CLIENT, _SERVER, _BLOBS = "task-manager", "job-manager", "blobs"

#: The time in milliseconds after which the server disconnects a client that sends no request or
#: does not complete the TLS or HTTP/2 handshake. A TaskManager's open control stream counts as an
#: active request.
IDLE_MS = 10_000

_OPTIONS: list[tuple[str, int | str]] = [
    ("grpc.max_send_message_length", FRAME_BYTES_MAX),
    ("grpc.max_receive_message_length", FRAME_BYTES_MAX),
    # The heartbeats on the stream serve as keepalives. Each of these timers would close the
    # connection during an outage that is shorter than `heartbeat.timeout`.
    ("grpc.keepalive_time_ms", _NEVER),
    ("grpc.keepalive_timeout_ms", _NEVER),
    ("grpc.http2.ping_timeout_ms", _NEVER),
    ("grpc.http2.settings_timeout", _NEVER),
    ("grpc.so_reuseport", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),
]
_SERVER_OPTIONS = [
    *_OPTIONS,
    ("grpc.max_connection_idle_ms", IDLE_MS),
    ("grpc.server_handshake_timeout_ms", IDLE_MS),
]


# ------------------------------------------------------------------------------------- server


class ControlServer:
    """The gRPC server for control streams, blob requests and REST address lookups.

    Args:
        secret: The cluster secret, with which TaskManagers authenticate.
        epoch: The leader epoch of this JobManager.
        accept: Called with the link of each authenticated TaskManager.
        blobs: Returns a blob by its digest.
        rest_url: Returns the URL of the REST server, once it is known.
    """

    def __init__(
        self,
        *,
        secret: bytes,
        epoch: str,
        accept: Acceptor,
        blobs: BlobSource,
        rest_url: Callable[[], str] = lambda: "",
    ) -> None:
        self._secret = secret
        self._epoch = epoch
        self._accept = accept
        self._blobs = blobs
        self._rest_url = rest_url
        self._sessions: set[str] = set()
        self._serving: set[asyncio.Task[None]] = set()
        with _silent():
            self._server = grpc.aio.server(options=_SERVER_OPTIONS)
        self._server.add_generic_rpc_handlers((self._gateway(), self._client_gateway()))

    def listen_at(self, path: Path) -> None:
        """Add a Unix socket to listen on, replacing any stale socket at `path`.

        Raises:
            ClusterError: If the socket cannot be created.
        """
        try:
            self._server.add_insecure_port(f"unix:{path}")
        except RuntimeError as error:
            raise ClusterError(f"the JobManager cannot listen at {path}") from error

    def listen(self, host: str, port: int, certificates: Certificates | None) -> int:
        """Add a TCP port to listen on and return the bound port number.

        Args:
            host: A local address.
            port: The port number, or 0 for any free port.
            certificates: The TLS credentials, or None for unencrypted connections.

        Raises:
            ClusterError: If the port is in use or the address is not local.
        """
        try:
            if certificates is None:
                return self._server.add_insecure_port(host_and_port(host, port))
            credentials = grpc.ssl_server_credentials(
                [(certificates.key, certificates.certificate)],
                root_certificates=certificates.authority,
                require_client_auth=True,
            )
            return self._server.add_secure_port(host_and_port(host, port), credentials)
        except RuntimeError as error:
            raise port_in_use(host, port) from error

    async def start(self) -> None:
        """Start serving requests."""
        await self._server.start()

    async def stop(self, grace_s: float = 1.0) -> None:
        """Stop listening and wait up to `grace_s` seconds for open streams to end."""
        await self._server.stop(grace_s)
        if self._serving:
            await asyncio.wait(list(self._serving), timeout=grace_s)

    def _gateway(self) -> grpc.GenericRpcHandler[Any, Any]:
        return grpc.method_handlers_generic_handler(
            _GATEWAY,
            {
                "Connect": grpc.stream_stream_rpc_method_handler(
                    self._connect,
                    request_deserializer=pb.ToJobManager.FromString,
                    response_serializer=pb.ToTaskManager.SerializeToString,
                ),
                "FetchBlob": grpc.unary_stream_rpc_method_handler(
                    self._fetch_blob,
                    request_deserializer=pb.BlobRequest.FromString,
                    response_serializer=pb.BlobChunk.SerializeToString,
                ),
            },
        )

    def _client_gateway(self) -> grpc.GenericRpcHandler[Any, Any]:
        async def rest_address(request: pb.Empty, context: Any) -> pb.RestAddress:
            return pb.RestAddress(url=self._rest_url(), version=__version__)

        return grpc.method_handlers_generic_handler(
            _CLIENT_GATEWAY,
            {
                "GetRestAddress": grpc.unary_unary_rpc_method_handler(
                    rest_address,
                    request_deserializer=pb.Empty.FromString,
                    response_serializer=pb.RestAddress.SerializeToString,
                )
            },
        )

    async def _connect(self, requests: Any, context: Any) -> None:
        """Serve a TaskManager's stream from the handshake until the stream ends."""
        try:
            async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
                session = await self._handshake(context)
        except (FlowyarnError, TimeoutError) as error:
            rejection = pb.Refused(reason=str(error) or "the handshake timed out")
            with contextlib.suppress(grpc.RpcError):
                await context.write(pb.ToTaskManager(epoch=self._epoch, refused=rejection))
            return
        link = _ServerLink(context.peer(), self._epoch)
        self._sessions.add(session)
        consumer = asyncio.ensure_future(self._consume(link))
        self._serving.add(consumer)
        consumer.add_done_callback(self._serving.discard)
        reader = asyncio.ensure_future(link.read_all(context))
        writer = asyncio.ensure_future(link.write_all(context))
        try:
            await asyncio.wait((reader, writer), return_when=asyncio.FIRST_COMPLETED)
        finally:  # also runs when gRPC cancels this call because the peer disconnected
            self._sessions.discard(session)
            link.ended("the connection was lost")
            reader.cancel()
            writer.cancel()

    async def _consume(self, link: _ServerLink) -> None:
        try:
            await self._accept(link)
        finally:
            link.close("the JobManager closed the connection")

    async def _handshake(self, context: Any) -> str:
        """Perform mutual authentication with a TaskManager and return its session token.

        The token is an HMAC that the TaskManager must include in its blob requests.
        """
        first = await context.read()
        if first is _EOF or first.WhichOneof("message") != "hello":
            raise AuthenticationError("the peer did not start with a handshake message")
        check_compatible(first.hello, "the JobManager", "the TaskManager")
        nonce, peer_nonce = auth.new_nonce(), first.hello.nonce
        proof = auth.prove(self._secret, _SERVER, peer_nonce, nonce)
        await context.write(pb.ToTaskManager(epoch=self._epoch, hello=hello(nonce, proof)))
        second = await context.read()
        if second is _EOF or second.WhichOneof("message") != "hello":
            raise AuthenticationError("the peer aborted the handshake")
        if not auth.verify(self._secret, _CLIENT, peer_nonce, nonce, second.hello.proof):
            raise AuthenticationError(
                "the TaskManager does not know this cluster's secret",
                hint="start the TaskManager with the JobManager's secret file",
            )
        return auth.prove(self._secret, _BLOBS, nonce, peer_nonce).hex()

    async def _fetch_blob(
        self, request: pb.BlobRequest, context: Any
    ) -> AsyncIterator[pb.BlobChunk]:
        metadata = dict(context.invocation_metadata() or ())
        if metadata.get(_PROOF_KEY) not in self._sessions:
            await context.abort(
                grpc.StatusCode.UNAUTHENTICATED, "missing or invalid proof of the cluster secret"
            )
        data = self._blobs(request.digest)
        if data is None:
            await context.abort(grpc.StatusCode.NOT_FOUND, "no such blob")
            return
        for start in range(0, len(data), BLOB_CHUNK_BYTES):
            yield pb.BlobChunk(data=data[start : start + BLOB_CHUNK_BYTES])


class _ServerLink:
    """The gRPC implementation of `TaskManagerLink`, used by the JobManager."""

    def __init__(self, peer: str, epoch: str) -> None:
        self.peer = peer
        self.closed_reason = ""
        self._epoch = epoch
        self._inbox: MessageQueue[pb.ToJobManager] = MessageQueue()
        self._outbox: MessageQueue[pb.ToTaskManager] = MessageQueue()

    def send(self, message: pb.ToTaskManager) -> None:
        message.epoch = self._epoch
        if message.HasField("registered"):
            _enable_probes(self.peer, message.registered)
        self._outbox.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToJobManager]:
        return aiter(self._inbox)

    def close(self, reason: str) -> None:
        self.closed_reason = self.closed_reason or reason
        self._outbox.end()

    def ended(self, reason: str) -> None:
        self.closed_reason = self.closed_reason or reason
        self._inbox.end()
        self._outbox.end()

    async def read_all(self, context: Any) -> None:
        with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
            while (message := await context.read()) is not _EOF:
                self._inbox.put(message)
            self.closed_reason = self.closed_reason or "the TaskManager closed its connection"

    async def write_all(self, context: Any) -> None:
        with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
            async for message in self._outbox:
                await context.write(message)


# ------------------------------------------------------------------------------------- client


class GrpcJobManagerLink:
    """The gRPC implementation of `JobManagerLink`, created by `connect`."""

    def __init__(
        self,
        address: str,
        channel: grpc.aio.Channel,
        call: Any,
        epoch: str,
        blob_proof: str,
        timeout_s: float,
    ) -> None:
        self._address = address
        self.epoch = epoch
        self._channel = channel
        self._call = call
        self._blob_proof = blob_proof
        self._reason = ""
        self._inbox: MessageQueue[pb.ToTaskManager] = MessageQueue()
        self._outbox: MessageQueue[pb.ToJobManager] = MessageQueue()
        self._reader = asyncio.ensure_future(self._read_all(timeout_s))
        self._writer = asyncio.ensure_future(self._write_all())

    def send(self, message: pb.ToJobManager) -> None:
        """Queue a message for the JobManager, or drop it if the link is closed."""
        message.epoch = self.epoch
        self._outbox.put(message)

    def __aiter__(self) -> AsyncIterator[pb.ToTaskManager]:
        return aiter(self._inbox)

    @property
    def closed_reason(self) -> str:
        """The reason why the link was closed, or an empty string while it is open."""
        return self._reason

    async def fetch_blob(self, digest: str) -> bytes:
        """Download a blob from the JobManager by its digest, unless the link ends first."""
        # Only the control stream has heartbeats, so a download would wait on a dead connection.
        download = asyncio.ensure_future(self._download(digest))
        try:
            await asyncio.wait((download, self._reader), return_when=asyncio.FIRST_COMPLETED)
            if download.done() and not download.cancelled():
                return download.result()
        finally:
            download.cancel()
        raise ClusterUnreachableError(f"blob {digest} cannot be fetched: {self._reason}")

    async def _download(self, digest: str) -> bytes:
        fetch: Any = self._channel.unary_stream(
            f"/{_GATEWAY}/FetchBlob",
            request_serializer=pb.BlobRequest.SerializeToString,
            response_deserializer=pb.BlobChunk.FromString,
        )
        data = bytearray()
        try:
            proof = ((_PROOF_KEY, self._blob_proof),)
            async for chunk in fetch(pb.BlobRequest(digest=digest), metadata=proof):
                data += chunk.data
        except grpc.RpcError as error:
            if _code(error) is grpc.StatusCode.NOT_FOUND:
                raise blob_missing(digest) from error
            raise _translate(error, f"blob {digest} cannot be fetched") from error
        return bytes(data)

    async def close(self) -> None:
        """Flush the queued messages and close the channel."""
        self._end("the TaskManager closed its connection")
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.wait((self._writer,), timeout=HANDSHAKE_TIMEOUT_S)
        self._reader.cancel()
        await self._channel.close(None)

    def _end(self, reason: str) -> None:
        self._reason = self._reason or reason
        self._inbox.end()
        self._outbox.end()

    async def _read_all(self, silence_s: float | None) -> None:
        reason = "the JobManager closed the connection"
        try:
            while True:
                async with asyncio.timeout(silence_s):
                    message = await self._call.read()
                if message is _EOF:
                    break
                if message.HasField("registered"):  # both ends use the JobManager's timeout
                    silence_s = message.registered.heartbeat_timeout_ms / 1000 or None
                    _enable_probes(self._address, message.registered)
                self._inbox.put(message)
        except TimeoutError:  # the JobManager hangs, or its machine is down
            reason = (
                f"the JobManager at {self._address} sent no heartbeat for {silence_s:g} s "
                "(heartbeat.timeout)"
            )
            self._call.cancel()
        except grpc.RpcError as error:
            reason = f"the connection to {self._address} was lost: {_details(error)}"
        finally:
            self._end(reason)

    async def _write_all(self) -> None:
        with contextlib.suppress(grpc.RpcError, asyncio.InvalidStateError):
            async for message in self._outbox:
                await self._call.write(message)
            await self._call.done_writing()


async def connect(
    address: str,
    secret: bytes,
    certificates: Certificates | None = None,
    timeout_s: float = 50.0,
) -> GrpcJobManagerLink:
    """Connect to a JobManager and perform the handshake.

    Args:
        address: "host:port", or "unix:" followed by a socket path.
        secret: The cluster secret.
        certificates: The TLS credentials, or None for an unencrypted connection.
        timeout_s: The value of `heartbeat.timeout` until the JobManager has sent its own.

    Raises:
        ClusterUnreachableError: If no JobManager responds at the address, or the TLS handshake
            fails. Certificates derived from a different secret cause such a failure.
        AuthenticationError: If the JobManager does not prove that it knows the secret.
        ClusterError: If the JobManager's versions are incompatible.
    """
    if certificates is None:
        channel = grpc.aio.insecure_channel(address, options=_OPTIONS)
    else:
        channel = grpc.aio.secure_channel(address, *_tls_arguments(certificates))
    method: Any = channel.stream_stream(
        f"/{_GATEWAY}/Connect",
        request_serializer=pb.ToJobManager.SerializeToString,
        response_deserializer=pb.ToTaskManager.FromString,
    )
    call = method()
    try:
        async with asyncio.timeout(HANDSHAKE_TIMEOUT_S):
            epoch, blob_proof = await _client_handshake(call, secret)
    except BaseException as error:
        call.cancel()
        await channel.close(None)
        if isinstance(error, grpc.RpcError):
            raise _translate(error, f"the JobManager at {address} cannot be reached") from error
        if isinstance(error, asyncio.InvalidStateError):
            # gRPC raises `InvalidStateError` on a write to a stream that has ended. This happens if
            # the JobManager shuts down during the handshake.
            raise ClusterUnreachableError(
                f"the JobManager at {address} closed the connection during the handshake"
            ) from error
        if isinstance(error, TimeoutError):
            raise ClusterUnreachableError(
                f"the JobManager at {address} did not answer",
                detail=f"waited {HANDSHAKE_TIMEOUT_S:g} s for its first message",
            ) from error
        raise
    return GrpcJobManagerLink(address, channel, call, epoch, blob_proof, timeout_s)


def _enable_probes(peer: str, registered: pb.Registered) -> None:
    """Make the connection to `peer` resume within seconds when a network outage ends.

    gRPC has no option for the retransmission interval, so its socket is found by the port.
    """
    port = peer.rpartition(":")[2]
    if peer.startswith("unix:") or not port.isdigit():
        return
    for sock in sockets_to({int(port)}):
        tcp.enable_probes(sock, registered.heartbeat_timeout_ms / 1000)


async def _client_handshake(call: Any, secret: bytes) -> tuple[str, str]:
    """Perform the client handshake and return the leader epoch and the session token.

    The token is an HMAC that authenticates later blob requests.
    """
    nonce = auth.new_nonce()
    await call.write(pb.ToJobManager(hello=hello(nonce)))
    reply = await call.read()
    if reply is _EOF:
        raise ClusterUnreachableError("the JobManager closed the connection")
    if reply.WhichOneof("message") == "refused":
        raise ClusterError("the JobManager refused the connection", detail=reply.refused.reason)
    if reply.WhichOneof("message") != "hello":
        raise AuthenticationError("the JobManager did not reply with a handshake message")
    check_compatible(reply.hello, "the TaskManager", "the JobManager")
    peer_nonce = reply.hello.nonce
    if not auth.verify(secret, _SERVER, peer_nonce, nonce, reply.hello.proof):
        raise AuthenticationError(
            "the JobManager does not know this cluster's secret",
            hint="both sides must use the same secret file (security.internal.secret-file)",
        )
    proof = auth.prove(secret, _CLIENT, peer_nonce, nonce)
    await call.write(pb.ToJobManager(epoch=reply.epoch, hello=hello(nonce, proof)))
    return reply.epoch, auth.prove(secret, _BLOBS, peer_nonce, nonce).hex()


def _tls_arguments(
    certificates: Certificates,
) -> tuple[grpc.ChannelCredentials, list[tuple[str, int | str]]]:
    """Return the credentials and options for a TLS channel."""
    credentials = grpc.ssl_channel_credentials(
        certificates.authority, certificates.key, certificates.certificate
    )
    return credentials, [*_OPTIONS, ("grpc.ssl_target_name_override", certificates.server_name)]


def rest_address(
    address: str, certificates: Certificates | None = None, timeout_s: float = 5.0
) -> pb.RestAddress:
    """Request the REST address from the JobManager at an RPC address. This call blocks.

    Args:
        address, certificates: See `connect`.
        timeout_s: The response timeout in seconds.

    Raises:
        ClusterUnreachableError: If no JobManager responds at the address.
    """
    if certificates is None:
        new_channel = grpc.insecure_channel(address, options=_OPTIONS)
    else:
        new_channel = grpc.secure_channel(address, *_tls_arguments(certificates))
    with new_channel as channel:
        call = channel.unary_unary(
            f"/{_CLIENT_GATEWAY}/GetRestAddress",
            request_serializer=pb.Empty.SerializeToString,
            response_deserializer=pb.RestAddress.FromString,
        )
        try:
            response: pb.RestAddress = call(pb.Empty(), timeout=timeout_s)
        except grpc.RpcError as error:
            raise _translate(error, f"the JobManager at {address} cannot be reached") from error
    return response


# ------------------------------------------------------------------------------------- errors


def port_in_use(host: str, port: int) -> ClusterError:
    """Create the error for a JobManager that cannot bind its RPC port."""
    return ClusterError(
        f"the JobManager cannot listen on {host}:{port}",
        detail="the port is in use, or the address does not belong to this machine",
        hint="set jobmanager.rpc.port, or stop the process that uses the port (find it with `ss "
        f"-ltnp 'sport = :{port}'`)",
    )


def _translate(error: grpc.RpcError, message: str) -> ClusterError:
    """Convert a gRPC error to the corresponding `ClusterError`."""
    code = _code(error)
    if code is grpc.StatusCode.UNAUTHENTICATED:
        return AuthenticationError(message, detail=_details(error))
    unreachable = (
        grpc.StatusCode.UNAVAILABLE,
        grpc.StatusCode.DEADLINE_EXCEEDED,
        grpc.StatusCode.CANCELLED,  # the server is shutting down
        grpc.StatusCode.INTERNAL,  # a write failed because the server closed the connection
    )
    if code in unreachable:
        return ClusterUnreachableError(
            message,
            detail=_details(error),
            hint="check that the cluster is running and that jobmanager.rpc.address and "
            "jobmanager.rpc.port are correct",
        )
    return ClusterError(message, detail=f"{code.name if code else 'no status'}: {_details(error)}")


def _code(error: grpc.RpcError) -> grpc.StatusCode | None:
    code = getattr(error, "code", None)
    return code() if callable(code) else None


def _details(error: grpc.RpcError) -> str:
    details = getattr(error, "details", None)
    return (details() if callable(details) else None) or "no details"


@contextlib.contextmanager
def _silent() -> Iterator[None]:
    """Disable gRPC's own logging if gRPC is initialized inside this context.

    The log output is redundant, because gRPC also raises its errors as exceptions. This context
    sets the environment variable `GRPC_VERBOSITY`, which gRPC reads only once. The variable is
    removed afterward so that processes running user functions do not inherit it. A value set by the
    user is left unchanged.
    """
    if _VERBOSITY in os.environ:
        yield
        return
    os.environ[_VERBOSITY] = "NONE"
    try:
        yield
    finally:
        del os.environ[_VERBOSITY]
