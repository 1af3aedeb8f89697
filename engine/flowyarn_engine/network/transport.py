"""Connection setup between slots: listening, connecting and the handshake.

A consumer's slot connects to its producer's slot, and the connection then carries channels in both
directions. If two slots read from each other in an all-to-all exchange, the slot with the smaller
ID connects, so that the pair shares one connection. Connections are opened and closed in the I/O
loop.

Slots of the same TaskManager use a Unix socket in a directory that only its owner can access. So do
all slots of a cluster that is bound to loopback without TLS, which therefore has no data ports.
Other connections use TCP, with TLS if the slot has certificates.

A TCP connection fails if the peer's host does not answer for `heartbeat.timeout`, whether it is
being opened, idle or in use. No deadline applies to the peer's process, which may be busy in user
code for any length of time.
"""

from __future__ import annotations

import logging
import shutil
import socket
import ssl
import tempfile
import threading
import time
import zlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.system import tcp
from flowyarn.system.addresses import family_of, is_loopback
from flowyarn_engine.network.connection import STAGING_BYTES, Connection, RemoteChannel, RemoteSink
from flowyarn_engine.network.endpoints import Endpoints, address_text, silence
from flowyarn_engine.network.handshake import Handshake, Identity
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.opening import AnySocket, Dial, Opening, short_path
from flowyarn_engine.network.producers import ChannelKey, InputChannel
from flowyarn_engine.network.shared_memory import LentBlocks
from flowyarn_engine.network.tls_socket import TlsSocket
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.certificates import Certificates

_log = logging.getLogger(__name__)

#: The time in milliseconds that a client has to authenticate before its connection is closed. A
#: slot that missed this deadline, because either slot was busy, connects again.
HANDSHAKE_TIMEOUT_MS: Final = 10_000

#: The maximum number of concurrent incoming handshakes. It is high because a job's slots all
#: connect at about the same time. Unauthenticated clients can also open many connections, so the
#: oldest pending connection is closed when the limit is reached.
HANDSHAKES_MAX: Final = 512

#: The number of connections that may wait to be accepted.
_BACKLOG: Final = 1024

#: The send buffer size of a Unix socket, enough for two large frames. TCP buffers are left to
#: autotuning, which was measured to use a third less CPU per record than any fixed size.
_UNIX_BUFFER_BYTES: Final = 2 << 20

#: The time for which a listener pauses after `accept` fails, such as for lack of file descriptors.
_ACCEPT_RETRY_MS: Final = 100

#: The minimum time in seconds between two log lines about refused connections.
REJECTION_LOG_INTERVAL_S: Final = 10.0


class Transport:
    """Manages the data connections of one slot.

    Args:
        identity: The identity of this slot.
        secret: The secret that authenticates connections.
        io: The slot's I/O loop.
        on_request: Called when a remote consumer requests a channel of this slot.
        timeout_s: The value of `heartbeat.timeout`.
        certificates: The certificates for encrypting TCP connections. If None, connections are
            authenticated but not encrypted.
    """

    def __init__(
        self,
        identity: Identity,
        secret: bytes,
        io: IoLoop,
        on_request: Callable[[ChannelKey, RemoteSink], None],
        timeout_s: float,
        certificates: Certificates | None = None,
    ) -> None:
        self._timeout_s = timeout_s
        self._identity = identity
        self._certificates = certificates
        self._secret = secret
        self._io = io
        self._on_request = on_request
        self._lock = threading.Lock()
        self._lent: LentBlocks | None = None
        self._listeners: list[socket.socket] = []
        self._unix_path: Path | None = None
        self._own_directory: str | None = None
        #: The connections whose handshake is in progress, oldest first. The value is True for an
        #: incoming connection and False for an outgoing one.
        self._opening: dict[Opening, bool] = {}
        self._rejected = _RejectionLog()
        self._connections: set[Connection] = set()
        self._by_slot: dict[str, Connection] = {}
        self._waiting: dict[str, list[tuple[ChannelKey, RemoteChannel]]] = {}
        #: Slot ID -> the attempt to connect to that slot, until its handshake has ended.
        self._dials: dict[str, Dial] = {}

    def listen(self, bind_host: str, work_dir: str, ports: Sequence[int] = (0,)) -> pb.DataAddress:
        """Open the slot's listening sockets and return their address.

        If `bind_host` is a wildcard, the TaskManager later replaces it with a host name in the
        returned address. If `bind_host` is a loopback address and TLS is not configured, no TCP
        port is opened and all peers use the Unix socket.

        Raises:
            ClusterError: If the slot cannot listen on `bind_host` or create its Unix socket in
                `work_dir`.
        """
        address = pb.DataAddress(
            slot_id=self._identity.slot_id,
            task_manager=self._identity.task_manager,
            host_name=self._identity.host,
        )
        try:
            if self._certificates is not None or not is_loopback(bind_host):
                listener = _first_free(bind_host, ports)
                self._listeners.append(listener)
                address.host, address.port = listener.getsockname()[:2]
            unix = socket.socket(socket.AF_UNIX)
            self._listeners.append(unix)
            self._unix_path = self._choose_path(work_dir)
            with short_path(str(self._unix_path)) as name:
                unix.bind(name)
            unix.listen(_BACKLOG)
        except OSError as error:
            for server_socket in self._listeners:
                server_socket.close()
            port = f"{ports[0]}-{ports[-1]}" if len(ports) > 1 else ports[0]
            raise ClusterError(
                f"slot {self._identity.slot_id} cannot listen on {bind_host}:{port} or in "
                f"{work_dir}",
                detail=str(error),
                hint="see taskmanager.bind-host, taskmanager.data.port and io.tmp.dirs",
            ) from error
        for server_socket in self._listeners:
            server_socket.setblocking(False)
            self._io.add_reader(server_socket.fileno(), partial(self._accept, server_socket))
        address.unix_path = str(self._unix_path)
        return address

    def request(self, source: InputChannel, channel: RemoteChannel) -> None:
        """Request a channel from another slot. Any thread may call this method."""
        channel.on_released = partial(self._io.call_soon, partial(self._release, channel))
        self._io.call_soon(partial(self._request, source, channel))

    def close(self) -> None:
        """Close all listeners, connections and shared memory. Must run in the I/O loop."""
        for listener in self._listeners:
            self._io.remove_reader(listener.fileno())
            listener.close()
        self._listeners.clear()
        if self._unix_path is not None:
            self._unix_path.unlink(missing_ok=True)
        if self._own_directory is not None:
            shutil.rmtree(self._own_directory, ignore_errors=True)
        if self._lent is not None:
            self._lent.close()
        for dial in self._dials.values():
            dial.close()
        for opening in list(self._opening):
            opening.close()
        for connection in list(self._connections):
            connection.lost("this slot is shutting down")

    # --------------------------------------------------------------------------------- requesting

    def _request(self, source: InputChannel, channel: RemoteChannel) -> None:
        address, key = source.address, source.key
        assert address is not None, "the producer must be in another slot"
        connection = self._by_slot.get(address.slot_id)
        if connection is not None:
            connection.request(key, channel)
            return
        self._waiting.setdefault(address.slot_id, []).append((key, channel))
        peer_connects = source.mutual and address.slot_id < self._identity.slot_id
        if not peer_connects and address.slot_id not in self._dials:
            self._dial(address)

    def _release(self, channel: RemoteChannel) -> None:
        if channel.connection is not None:
            channel.connection.release(channel)
        for waiting in self._waiting.values():
            waiting[:] = [entry for entry in waiting if entry[1] is not channel]

    def _dial(self, address: pb.DataAddress) -> None:
        # The peer's deadline can begin before this slot, if it is busy, notices the connection.
        expiry = time.monotonic() + HANDSHAKE_TIMEOUT_MS / 1000
        dial = self._dials[address.slot_id] = Dial(
            self._target(address),
            self._timeout_s,
            self._io,
            partial(self._connected, address, expiry),
            partial(self._dial_failed, address),
        )
        dial.start()

    def _target(self, address: pb.DataAddress) -> str | tuple[str, int]:
        """Return the path of a slot's Unix socket if it is usable, or else the host and port."""
        if address.task_manager == self._identity.task_manager or not address.port:
            return address.unix_path
        return address.host, address.port

    def _connected(self, address: pb.DataAddress, expiry: float, sock: socket.socket) -> None:
        def failed(reason: str) -> None:
            if time.monotonic() >= expiry:
                self._dial(address)
            else:
                self._failed(address, reason)

        opening = self._open(sock, address, failed)
        opening.watch(self._timeout_s, partial(self._dial_failed, address, "", True))

    def _dial_failed(self, address: pb.DataAddress, reason: str, is_silent: bool) -> None:
        if is_silent:
            reason = ": ".join(filter(None, (silence(self._timeout_s), reason)))
        elif not address.port and address.task_manager != self._identity.task_manager:
            reason += "; the other slot accepts only local connections (see taskmanager.bind-host)"
        self._failed(address, reason, is_silent)

    def _failed(self, address: pb.DataAddress, reason: str, is_silent: bool = False) -> None:
        """Handle a failed connection attempt by failing all channels that were waiting for it."""
        dial, target = self._dials.pop(address.slot_id), self._target(address)
        peer = Identity(address.slot_id, address.task_manager, "", "", address.host_name)
        there = "" if isinstance(target, str) else address_text(family_of(target[0]), target)
        ends = Endpoints(self._identity, peer, dial.local_address, there)
        error = ends.not_opened(reason, is_silent=is_silent)
        for _, channel in self._waiting.pop(address.slot_id, ()):
            channel.on_lost(error)

    # ---------------------------------------------------------------------------------- accepting

    def _accept(self, listener: socket.socket) -> None:
        try:
            sock, _ = listener.accept()
        except BlockingIOError:
            return
        except OSError as error:
            self._rejected(error.strerror or str(error))
            self._io.remove_reader(listener.fileno())
            self._io.call_later(_ACCEPT_RETRY_MS, partial(self._accept_again, listener))
            return
        sock.setblocking(False)
        incoming = [opening for opening, is_incoming in self._opening.items() if is_incoming]
        if len(incoming) >= HANDSHAKES_MAX:
            incoming[0].close()
        too_slow = f"the handshake took longer than {HANDSHAKE_TIMEOUT_MS} ms"
        opening = self._open(sock, None, self._rejected)
        self._io.call_later(HANDSHAKE_TIMEOUT_MS, partial(opening.fail, too_slow))

    def _accept_again(self, listener: socket.socket) -> None:
        if listener in self._listeners:
            self._io.add_reader(listener.fileno(), partial(self._accept, listener))

    def _open(
        self, sock: socket.socket, dialled: pb.DataAddress | None, on_failed: Callable[[str], None]
    ) -> Opening:
        if sock.family == socket.AF_UNIX:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _UNIX_BUFFER_BYTES)
        else:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            tcp.enable_probes(sock, self._timeout_s)
        opening = Opening(
            sock,
            Handshake(self._identity, self._secret, is_client=dialled is not None),
            self._io,
            encrypt=self._encryption(sock, is_client=dialled is not None),
            on_opened=partial(self._opened, dialled),
            on_failed=on_failed,
            on_done=self._discard,
        )
        self._opening[opening] = dialled is None
        opening.start()
        return opening

    def _discard(self, opening: Opening) -> None:
        del self._opening[opening]

    def _encryption(
        self, sock: socket.socket, *, is_client: bool
    ) -> Callable[[socket.socket], TlsSocket] | None:
        if self._certificates is None or sock.family == socket.AF_UNIX:
            return None
        context = self._contexts[0] if is_client else self._contexts[1]
        name = self._certificates.server_name
        return partial(TlsSocket, context=context, is_client=is_client, server_name=name)

    @cached_property
    def _contexts(self) -> tuple[ssl.SSLContext, ssl.SSLContext]:
        """The client and server TLS contexts."""
        assert self._certificates is not None
        return self._certificates.client_context(), self._certificates.server_context()

    def _opened(
        self, dialled: pb.DataAddress | None, sock: AnySocket, peer: Identity, rest: bytes
    ) -> None:
        if dialled is not None and dialled.slot_id != peer.slot_id:
            sock.close()
            self._failed(dialled, f"the address now belongs to {peer}")
            return
        if dialled is not None:
            del self._dials[peer.slot_id]
        ends = Endpoints(self._identity, peer, *_addresses(sock))
        blocks = self._blocks if _on_this_machine(sock) else None
        connection = Connection(
            sock, ends, self._io, self._on_request, self._closed, self._staging, blocks
        )
        self._connections.add(connection)
        self._by_slot.setdefault(peer.slot_id, connection)
        for key, channel in self._waiting.pop(peer.slot_id, ()):
            connection.request(key, channel)
        connection.start(rest)
        if sock.family != socket.AF_UNIX:
            connection.watch(self._timeout_s)

    @cached_property
    def _staging(self) -> memoryview:
        """The receive buffer, shared by all connections because only one is read at a time."""
        return memoryview(bytearray(STAGING_BYTES))

    def _blocks(self) -> LentBlocks:
        """Return this slot's shared memory blocks, creating them on first use. Thread-safe."""
        with self._lock:
            if self._lent is None:
                self._lent = LentBlocks()
            return self._lent

    def _closed(self, connection: Connection, error: FlowyarnError) -> None:
        self._connections.discard(connection)
        if self._by_slot.get(connection.peer.slot_id) is connection:
            del self._by_slot[connection.peer.slot_id]
        _log.debug("%s", error.message)

    def _choose_path(self, work_dir: str) -> Path:
        if not work_dir:
            work_dir = self._own_directory = tempfile.mkdtemp(prefix="flowyarn-")
        path = Path(work_dir, f"data-{zlib.crc32(self._identity.slot_id.encode()):08x}.sock")
        path.unlink(missing_ok=True)
        return path


def _first_free(host: str, ports: Sequence[int]) -> socket.socket:
    create = partial(
        socket.create_server, family=family_of(host), backlog=_BACKLOG, dualstack_ipv6=host == "::"
    )
    for port in ports[:-1]:
        with suppress(OSError):
            return create((host, port))
    return create((host, ports[-1]))


def _addresses(sock: AnySocket) -> tuple[str, str]:
    """Return the addresses of a socket's local and remote ends."""
    local = address_text(sock.family, sock.getsockname())
    try:
        return local, address_text(sock.family, sock.getpeername())
    except OSError:
        return local, ""  # the peer has disconnected already


def _on_this_machine(sock: AnySocket) -> bool:
    """Return whether the socket addresses indicate that the peer is on this machine."""
    try:
        return sock.family == socket.AF_UNIX or sock.getsockname()[0] == sock.getpeername()[0]
    except OSError:
        return False  # the peer has disconnected already


class _RejectionLog:
    """A log of refused connections, rate-limited so that clients cannot flood it."""

    def __init__(self) -> None:
        self._silent_until = 0.0
        self._suppressed = 0

    def __call__(self, reason: str) -> None:
        now = time.monotonic()
        if now < self._silent_until:
            self._suppressed += 1
            return
        others = f" ({self._suppressed} more since the last report)" if self._suppressed else ""
        _log.warning("Refused a data connection: %s%s", reason, others)
        self._silent_until, self._suppressed = now + REJECTION_LOG_INTERVAL_S, 0
