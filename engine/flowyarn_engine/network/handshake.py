"""The authentication handshake at the start of a data connection.

This module performs no I/O: it consumes and produces bytes. Authentication is mutual. Only
fixed-size fields are decoded until the peer has proved that it knows the cluster secret.

    client                                   server
    hello: versions, nonce            ->
                                      <-     hello: versions, nonce, proof of client's nonce
    proof of server's nonce, identity ->
                                      <-     identity

At any point, the server may instead reply with a short rejection message.
"""

from __future__ import annotations

import json
import struct
import sys
from collections.abc import Generator
from dataclasses import asdict, dataclass
from typing import Final

from flowyarn.errors import AuthenticationError, ClusterError, FlowyarnError
from flowyarn.system.text import printable, shortened
from flowyarn_engine.rpc.auth import NONCE_BYTES, new_nonce, prove, verify

#: The version of the data protocol. It changes whenever frames (codec.py) or this handshake change.
DATA_PROTOCOL: Final = 4

_HELLO = struct.Struct("<4sHBB")
# The header of an identity or rejection message. It has the same size as the `_HELLO` header,
# because the peer may send a rejection instead of its hello message, and the reader cannot know in
# advance which one arrives.
_TEXT = struct.Struct("<4sHxx")
_MAGIC, _REFUSED, _IDENTITY = b"FLWY", b"FLWN", b"FLWI"
_PROOF_BYTES: Final = 32
_PYTHON = (sys.version_info.major, sys.version_info.minor)

#: The maximum size of a rejection message or identity, enough for a few IDs and a sentence.
_TEXT_BYTES_MAX: Final = 2048


@dataclass(frozen=True)
class Identity:
    """The identity of the slot at one end of a connection."""

    slot_id: str
    task_manager: str
    job_id: str
    epoch: str
    host: str = "localhost"

    def __str__(self) -> str:
        return f"slot {self.slot_id} of TaskManager {self.task_manager}"


class HandshakeRejected(FlowyarnError):
    """Raised when the peer is rejected. `reply` is the rejection message to send to it."""

    def __init__(self, error: FlowyarnError, reply: bytes) -> None:
        super().__init__(error.message, detail=error.detail, hint=error.hint)
        self.reply = reply


class Handshake:
    """The handshake state machine for one side of a connection.

    Args:
        identity: The identity of the local slot.
        secret: The secret shared by all slots of the cluster.
        is_client: Whether this side initiated the connection.
        versions: The data protocol version and the Python major and minor version. Tests override
            them.
    """

    def __init__(
        self,
        identity: Identity,
        secret: bytes,
        *,
        is_client: bool,
        versions: tuple[int, int, int] = (DATA_PROTOCOL, *_PYTHON),
    ) -> None:
        self._identity = identity
        self._secret = secret
        self._versions = versions
        self._nonce = new_nonce()
        self._pending = bytearray()
        self._out = bytearray()
        #: The identity of the peer, or None until it is authenticated.
        self.peer: Identity | None = None
        self._steps = self._client() if is_client else self._server()
        self._bytes_needed = next(self._steps)

    def receive(self, data: bytes | memoryview) -> bytes:
        """Consume received bytes and return the bytes to send.

        Pass empty `data` to get the initial message.

        Raises:
            HandshakeRejected: If this side rejects the peer. Send the exception's `reply`, then
                close the connection.
            AuthenticationError: If the server fails authentication. Close the connection.
            ClusterError: If the peer rejected this side or is not a slot. Close the connection.
        """
        self._pending += data
        while self.peer is None and len(self._pending) >= self._bytes_needed:
            chunk = bytes(self._pending[: self._bytes_needed])
            del self._pending[: self._bytes_needed]
            try:
                self._bytes_needed = self._steps.send(chunk)
            except StopIteration:
                break
        out, self._out = bytes(self._out), bytearray()
        return out

    @property
    def rest(self) -> bytes:
        """The bytes received after the handshake, which belong to the first frames."""
        return bytes(self._pending)

    # The handshake generators yield the number of bytes that they need next, and are resumed with
    # exactly those bytes.

    def _client(self) -> Generator[int, bytes, None]:
        self._out += self._hello()
        peer_nonce = yield from self._read_hello()
        proof = yield _PROOF_BYTES
        if not verify(self._secret, "data server", peer_nonce, self._nonce, proof):
            raise AuthenticationError("the other slot did not prove that it belongs to the cluster")
        self._out += prove(self._secret, "data client", peer_nonce, self._nonce)
        self._out += _text(_IDENTITY, json.dumps(asdict(self._identity)))
        self.peer = yield from self._read_identity()

    def _server(self) -> Generator[int, bytes, None]:
        peer_nonce = yield from self._read_hello()
        self._out += self._hello()
        self._out += prove(self._secret, "data server", peer_nonce, self._nonce)
        proof = yield _PROOF_BYTES
        if not verify(self._secret, "data client", peer_nonce, self._nonce, proof):
            raise _rejection_error(
                AuthenticationError("a peer did not prove that it belongs to the cluster")
            )
        peer = yield from self._read_identity()
        for label, expected, actual in (
            ("job", self._identity.job_id, peer.job_id),
            ("leader epoch", self._identity.epoch, peer.epoch),
        ):
            if expected != actual:
                raise _rejection_error(
                    ClusterError(
                        f"{peer} belongs to another {label}",
                        detail=f"expected {expected or '(none)'}, got {actual or '(none)'}",
                    )
                )
        self._out += _text(_IDENTITY, json.dumps(asdict(self._identity)))
        self.peer = peer

    def _hello(self) -> bytes:
        return _HELLO.pack(_MAGIC, *self._versions) + self._nonce

    def _read_hello(self) -> Generator[int, bytes, bytes]:
        """Read and validate the peer's hello, and return its nonce."""
        head = yield _HELLO.size
        yield from self._check_rejected(head)
        magic, *versions = _HELLO.unpack(head)
        if magic != _MAGIC:
            raise ClusterError("the peer is not a flowyarn slot")
        if tuple(versions) != self._versions:
            error = ClusterError(
                f"incompatible slot versions: this slot has {_versions(self._versions)}, the peer "
                f"has {_versions(tuple(versions))}",
                hint="use the same versions of flowyarn and Python on all nodes",
            )
            raise _rejection_error(error)
        nonce = yield NONCE_BYTES
        return nonce

    def _read_identity(self) -> Generator[int, bytes, Identity]:
        head = yield _TEXT.size
        yield from self._check_rejected(head)
        kind, length = _TEXT.unpack(head)
        if kind != _IDENTITY or length > _TEXT_BYTES_MAX:
            raise ClusterError("the peer violated the handshake protocol")
        text = yield length
        return Identity(**json.loads(text))

    def _check_rejected(self, head: bytes) -> Generator[int, bytes, None]:
        kind, length = _TEXT.unpack(head)
        if kind != _REFUSED:
            return
        text = yield min(length, _TEXT_BYTES_MAX)
        # The rejection reason may come from an unauthenticated peer and is logged. Reduce it to one
        # short printable line to prevent log injection.
        reason = shortened(printable(text.decode(errors="replace")))
        raise ClusterError(f"the other slot refused the connection: {reason}")


def _text(kind: bytes, text: str) -> bytes:
    data = text.encode()[:_TEXT_BYTES_MAX]
    return _TEXT.pack(kind, len(data)) + data


def _rejection_error(error: FlowyarnError) -> HandshakeRejected:
    return HandshakeRejected(error, _text(_REFUSED, error.message))


def _versions(versions: tuple[int, ...]) -> str:
    protocol, major, minor = versions
    return f"data protocol {protocol}, Python {major}.{minor}"
