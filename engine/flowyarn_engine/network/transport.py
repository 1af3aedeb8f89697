"""Connection setup between slots: listening, connecting and the handshake.

A consumer's slot connects to its producer's slot, and the connection then carries channels in both
directions. If two slots read from each other in an all-to-all exchange, the slot with the smaller
ID connects, so that the pair shares one connection. Connections are opened and closed in the I/O
loop.

Slots of the same TaskManager use a Unix socket in a directory that only its owner can access. So do
all slots of a cluster that is bound to loopback without TLS, which therefore has no data ports.
Other connections use TCP, with TLS if the slot has certificates.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import shutil
import socket
import ssl
import tempfile
import threading
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, partial
from pathlib import Path
from typing import Final

from flowyarn.errors import ClusterError, FlowyarnError
from flowyarn.system.addresses import is_loopback
from flowyarn_engine.network.connection import STAGING_BYTES, Connection, RemoteChannel, RemoteSink
from flowyarn_engine.network.handshake import Handshake, HandshakeRejected, Identity
from flowyarn_engine.network.io_loop import IoLoop
from flowyarn_engine.network.producers import ChannelKey, InputChannel
from flowyarn_engine.network.shared_memory import LentBlocks
from flowyarn_engine.network.tls_socket import TlsSocket
from flowyarn_engine.rpc import control_pb2 as pb
from flowyarn_engine.rpc.certificates import Certificates

_log = logging.getLogger(__name__)

AnySocket = socket.socket | TlsSocket

#: The time in milliseconds that a peer has to authenticate before its connection is closed.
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

#: The maximum length of a Unix socket path, in bytes. Linux accepts 107 bytes. A longer path is
#: replaced with a short alias under /proc/self/fd.
_UNIX_PATH_BYTES_MAX: Final = 100

#: The time for which a listener pauses after `accept` fails, such as for lack of file descriptors.
_ACCEPT_RETRY_MS: Final = 100

#: The delay in milliseconds before retrying a connection to a Unix socket with a full backlog.
_REDIAL_MS: Final = 5

_HANDSHAKE_READ_BYTES: Final = 4096

#: The minimum time in seconds between two log lines about refused connections.
REJECTION_LOG_INTERVAL_S: Final = 10.0


class Transport:
    """Manages the data connections of one slot.

    Args:
        identity: The identity of this slot.
        secret: The secret that authenticates connections.
        io: The slot's I/O loop.
        on_request: Called when a remote consumer requests a channel of this slot.
        certificates: The certificates for encrypting TCP connections. If None, connections are
            authenticated but not encrypted.
    """

    def __init__(
        self,
        identity: Identity,
        secret: bytes,
        io: IoLoop,
        on_request: Callable[[ChannelKey, RemoteSink], None],
        certificates: Certificates | None = None,
    ) -> None:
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
        self._opening: dict[_Opening, bool] = {}
        self._rejected = _RejectionLog()
        self._connections: set[Connection] = set()
        self._by_slot: dict[str, Connection] = {}
        self._waiting: dict[str, list[tuple[ChannelKey, RemoteChannel]]] = {}
        #: The IDs of the slots to which a connection attempt is in progress.
        self._dialled: set[str] = set()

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
            slot_id=self._identity.slot_id, task_manager=self._identity.task_manager
        )
        try:
            if self._certificates is not None or not is_loopback(bind_host):
                listener = _first_free(bind_host, ports)
                self._listeners.append(listener)
                address.host, address.port = listener.getsockname()[:2]
            unix = socket.socket(socket.AF_UNIX)
            self._listeners.append(unix)
            self._unix_path = self._choose_path(work_dir)
            with _short(str(self._unix_path)) as name:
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
        if not peer_connects and address.slot_id not in self._dialled:
            self._dialled.add(address.slot_id)
            self._dial(address)

    def _release(self, channel: RemoteChannel) -> None:
        if channel.connection is not None:
            channel.connection.release(channel)
        for waiting in self._waiting.values():
            waiting[:] = [entry for entry in waiting if entry[1] is not channel]

    def _dial(self, address: pb.DataAddress) -> None:
        use_unix_socket = address.task_manager == self._identity.task_manager or not address.port
        family = socket.AF_UNIX if use_unix_socket else _family(address.host)
        failed = partial(self._failed, address)
        try:
            sock = socket.socket(family, socket.SOCK_STREAM)
            sock.setblocking(False)
            if use_unix_socket:  # a Unix socket connects or fails immediately
                with _short(address.unix_path) as name:
                    code = sock.connect_ex(name)
            else:
                code = sock.connect_ex((address.host, address.port))
        except OSError as error:
            reason = error.strerror or str(error)
            if use_unix_socket and address.task_manager != self._identity.task_manager:
                reason += "; it accepts only local connections (see taskmanager.bind-host)"
            failed(reason)
            return
        if code == errno.EAGAIN and use_unix_socket:
            sock.close()
            self._io.call_later(_REDIAL_MS, partial(self._dial, address))
        elif code in (0, errno.EINPROGRESS):
            self._open(sock, address, on_failed=failed)
        else:
            sock.close()
            failed(os.strerror(code))

    def _failed(self, address: pb.DataAddress, reason: str) -> None:
        """Handle a failed connection attempt by failing all channels that were waiting for it."""
        slot = f"slot {address.slot_id} (task manager {address.task_manager})"
        error = ClusterError(f"cannot connect to {slot}", detail=reason)
        self._dialled.discard(address.slot_id)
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
        self._open(sock, None, on_failed=self._rejected)

    def _accept_again(self, listener: socket.socket) -> None:
        if listener in self._listeners:
            self._io.add_reader(listener.fileno(), partial(self._accept, listener))

    def _open(
        self, sock: socket.socket, dialled: pb.DataAddress | None, on_failed: Callable[[str], None]
    ) -> None:
        _tune(sock)
        opening = _Opening(
            sock,
            Handshake(self._identity, self._secret, is_client=dialled is not None),
            self._io,
            encrypt=self._encryption(sock, is_client=dialled is not None),
            on_opened=partial(self._opened, dialled),
            on_failed=on_failed,
            on_done=self._discard,
        )
        self._opening[opening] = dialled is None
        opening.start(wait_connected=dialled is not None)

    def _discard(self, opening: _Opening) -> None:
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
        blocks = self._blocks if _on_this_machine(sock) else None
        connection = Connection(
            sock, peer, self._io, self._on_request, self._closed, self._staging, blocks
        )
        self._connections.add(connection)
        self._dialled.discard(peer.slot_id)
        self._by_slot.setdefault(peer.slot_id, connection)
        for key, channel in self._waiting.pop(peer.slot_id, ()):
            connection.request(key, channel)
        connection.start(rest)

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
        _log.debug("%s (%s)", error.message, error.detail)

    def _choose_path(self, work_dir: str) -> Path:
        if not work_dir:
            work_dir = self._own_directory = tempfile.mkdtemp(prefix="flowyarn-")
        path = Path(work_dir, f"data-{zlib.crc32(self._identity.slot_id.encode()):08x}.sock")
        path.unlink(missing_ok=True)
        return path


@contextlib.contextmanager
def _short(path: str) -> Iterator[str]:
    """Yield `path`, or a shorter alias if `path` is too long for a Unix socket address.

    The alias is valid only inside the `with` block. The socket must be in the slot's own directory,
    even if that path is long, as it is on YARN. A directory with a shorter path elsewhere would be
    left behind if the slot were killed.
    """
    if len(os.fsencode(path)) <= _UNIX_PATH_BYTES_MAX:
        yield path
        return
    directory, name = os.path.split(path)
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{descriptor}/{name}"
    finally:
        os.close(descriptor)


class _Opening:
    """A connection whose handshake is in progress. Used only in the I/O loop."""

    def __init__(
        self,
        sock: socket.socket,
        handshake: Handshake,
        io: IoLoop,
        *,
        encrypt: Callable[[socket.socket], TlsSocket] | None,
        on_opened: Callable[[AnySocket, Identity, bytes], None],
        on_failed: Callable[[str], None],
        on_done: Callable[[_Opening], None],
    ) -> None:
        self._sock: AnySocket = sock
        self._fd = sock.fileno()
        self._encrypt = encrypt
        self._encrypting: TlsSocket | None = None
        self._handshake = handshake
        self._io = io
        self._on_opened = on_opened
        self._on_failed = on_failed
        self._on_done = on_done
        self._over = False

    def start(self, *, wait_connected: bool) -> None:
        """Start the handshake, after the socket has connected if `wait_connected` is true."""
        self._io.call_later(HANDSHAKE_TIMEOUT_MS, self._timed_out)
        self._io.add_reader(self._fd, self._readable)
        if wait_connected:
            self._io.add_writer(self._fd, self._connected)
        else:
            self._begin()

    def close(self) -> None:
        """Abort the handshake and close the socket, unless the handshake has already ended."""
        if not self._over:
            self._detach()
            self._sock.close()

    def _connected(self) -> None:
        self._io.remove_writer(self._fd)
        code = self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        if code:
            self._fail(os.strerror(code))
        else:
            self._begin()

    def _begin(self) -> None:
        """Start the authentication handshake, after a TLS handshake if TLS is configured."""
        if self._encrypt is None:
            self._advance(b"")
            return
        assert isinstance(self._sock, socket.socket)
        try:
            self._sock = self._encrypting = self._encrypt(self._sock)
        except OSError as error:
            self._fail(str(error))
            return
        self._continue_tls_handshake()

    def _continue_tls_handshake(self) -> None:
        assert self._encrypting is not None
        self._io.remove_writer(self._fd)
        try:
            self._encrypting.do_handshake()
        except ssl.SSLWantReadError:
            return
        except ssl.SSLWantWriteError:
            self._io.add_writer(self._fd, self._continue_tls_handshake)
            return
        except OSError as error:
            self._fail(f"TLS: {error}")
            return
        self._encrypting = None
        self._advance(b"")
        if not self._over:
            # Data that arrived with the end of the TLS handshake is already buffered, so `select`
            # would not report it.
            self._readable()

    def _readable(self) -> None:
        if self._encrypting is not None:
            self._continue_tls_handshake()
            return
        try:
            data = self._sock.recv(_HANDSHAKE_READ_BYTES)
        except BlockingIOError:
            return
        except OSError as error:
            self._fail(error.strerror or str(error))
            return
        if data:
            self._advance(data)
        else:
            self._fail("the other slot closed the connection before it was authenticated")

    def _advance(self, data: bytes) -> None:
        try:
            # The reply is a few hundred bytes and the socket buffer is empty, so one send suffices
            # unless the peer has disconnected.
            reply = self._handshake.receive(data)
            if reply:
                self._sock.send(reply)
        except HandshakeRejected as refused:
            try:
                self._sock.send(refused.reply)
            except OSError:
                pass  # the rejected peer may have disconnected already
            self._fail(str(refused))
            return
        except (FlowyarnError, ValueError, TypeError, OSError) as error:
            self._fail(str(error))
            return
        if self._handshake.peer is not None:
            self._detach()
            self._on_opened(self._sock, self._handshake.peer, self._handshake.rest)

    def _timed_out(self) -> None:
        if not self._over:
            self._fail(f"the handshake took longer than {HANDSHAKE_TIMEOUT_MS} ms")

    def _fail(self, reason: str) -> None:
        self.close()
        self._on_failed(reason)

    def _detach(self) -> None:
        self._over = True
        self._io.remove_reader(self._fd)
        self._io.remove_writer(self._fd)
        self._on_done(self)


def _first_free(host: str, ports: Sequence[int]) -> socket.socket:
    create = partial(
        socket.create_server, family=_family(host), backlog=_BACKLOG, dualstack_ipv6=host == "::"
    )
    for port in ports[:-1]:
        with suppress(OSError):
            return create((host, port))
    return create((host, ports[-1]))


def _family(host: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in host else socket.AF_INET


def _on_this_machine(sock: AnySocket) -> bool:
    """Return whether the socket addresses indicate that the peer is on this machine."""
    try:
        return sock.family == socket.AF_UNIX or sock.getsockname()[0] == sock.getpeername()[0]
    except OSError:
        return False  # the peer has disconnected already


def _tune(sock: socket.socket) -> None:
    if sock.family == socket.AF_UNIX:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _UNIX_BUFFER_BYTES)
    else:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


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
