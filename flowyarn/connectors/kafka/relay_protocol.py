"""The parts of Kafka's wire protocol that the Kerberos relay reads and writes.

Messages are passed without their size prefix. See https://kafka.apache.org/protocol.
"""

from __future__ import annotations

import struct
from collections.abc import Awaitable, Callable
from typing import Final, NamedTuple

_PRODUCE: Final = 0
_FETCH: Final = 1
_METADATA: Final = 3
_FIND_COORDINATOR: Final = 10
SASL_HANDSHAKE: Final = 17
API_VERSIONS: Final = 18
_SASL_AUTHENTICATE: Final = 36

#: The APIs whose responses the relay must pass to `rewrite`.
REWRITTEN_APIS: Final = (_METADATA, _FIND_COORDINATOR, API_VERSIONS)
#: The highest versions that clients may use. Later versions of Produce and Fetch contain broker
#: addresses, and this module cannot parse later versions of the other APIs.
_VERSIONS_MAX: Final = {
    _PRODUCE: 9,
    _FETCH: 15,
    _METADATA: 13,
    _FIND_COORDINATOR: 2,
    _SASL_AUTHENTICATE: 1,
}
_SASL_AUTHENTICATION_FAILED: Final = 58


class Address(NamedTuple):
    """The address of a broker or of one of the relay's listeners."""

    host: str
    port: int

    @staticmethod
    def parse(server: str) -> Address:
        """Parse an entry of `bootstrap.servers`, whose protocol and port are optional."""
        server = server.rpartition("://")[2]
        host, colon, port = server.rpartition(":")
        if not (colon and port.isdecimal()):
            host, port = server, "9092"
        return Address(host.strip("[]"), int(port))

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


class Request(NamedTuple):
    """A request, or the start of a request, with the fixed fields of its header."""

    api: int
    version: int
    correlation_id: int
    message: bytes

    @staticmethod
    def parse(message: bytes) -> Request:
        """Parse the first eight bytes, which all versions of the header share."""
        api, version, correlation_id = struct.unpack_from(">hhi", message)
        return Request(api, version, correlation_id, message)


class _Response:
    """A cursor over a response that starts after the correlation ID.

    Args:
        flexible: Whether the version has variable-length sizes and tagged fields (KIP-482).
    """

    def __init__(self, message: bytes, flexible: bool = False) -> None:
        self.position = 4
        self._message = message
        self._flexible = flexible

    def take(self, size: int) -> bytes:
        data: bytes = struct.unpack_from(f"{size}s", self._message, self.position)[0]
        self.position += size
        return data

    def integer(self, size: int) -> int:
        return int.from_bytes(self.take(size), signed=True)

    def length(self, size: int) -> int:
        """Read the length of a string or an array. A null value has the length 0."""
        return max(self._varint() - 1 if self._flexible else self.integer(size), 0)

    def string(self) -> str:
        return self.take(self.length(2)).decode(errors="replace")

    def skip_tagged_fields(self) -> None:
        for _ in range(self._varint() if self._flexible else 0):
            self._varint()
            self.take(self._varint())

    def _varint(self) -> int:
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self._varint() << 7


def with_limited_versions(message: bytes, version: int) -> bytes:
    """Lower the maximum versions in an ApiVersions response to those that the relay supports."""
    response, limited = _Response(message, flexible=version >= 3), bytearray(message)
    if response.integer(2):
        return message  # the client repeats the request with an older version
    for _ in range(response.length(4)):
        api, _, highest = response.integer(2), response.integer(2), response.integer(2)
        highest = min(highest, _VERSIONS_MAX.get(api, highest))
        struct.pack_into(">h", limited, response.position - 2, highest)
        response.skip_tagged_fields()
    return bytes(limited)


async def rewrite(
    request: Request, message: bytes, local_address: Callable[[Address], Awaitable[Address]]
) -> bytes:
    """Return the response to a request of `REWRITTEN_APIS` as the relay's client must see it."""
    if request.api == API_VERSIONS:
        return with_limited_versions(message, request.version)
    flexible = request.api == _METADATA and request.version >= 9
    response = _Response(message, flexible)
    parts, copied = [], 0

    async def replace_node_address() -> None:
        nonlocal copied
        response.take(4)  # node ID
        start = response.position
        broker = Address(response.string(), response.integer(4))
        if broker.port > 0:  # a response with an error names no node
            host, port = await local_address(broker)
            encoded = bytes([len(host) + 1]) + host.encode() if flexible else _string(host)
            parts.append(message[copied:start] + encoded + port.to_bytes(4))
            copied = response.position

    response.skip_tagged_fields()
    if request.api == _METADATA:
        response.take(4 if request.version >= 3 else 0)  # throttle time
        for _ in range(response.length(4)):
            await replace_node_address()
            if request.version >= 1:
                response.string()  # rack
            response.skip_tagged_fields()
    else:
        response.take(6 if request.version >= 1 else 2)  # throttle time and error code
        if request.version >= 1:
            response.string()  # error message
        await replace_node_address()
    return b"".join([*parts, message[copied:]])


def handshake_request() -> bytes:
    """Return a SaslHandshake request that selects GSSAPI."""
    return _header(SASL_HANDSHAKE, 1) + _string("GSSAPI")


def handshake_error(message: bytes) -> str:
    """Return the reason why a SaslHandshake response rejects GSSAPI, or an empty string."""
    response = _Response(message)
    if not response.integer(2):
        return ""
    mechanisms = [response.string() for _ in range(response.length(4))]
    return f"the listener does not offer GSSAPI; its mechanisms: {', '.join(mechanisms) or 'none'}"


def handshake_response(request: Request) -> bytes:
    """Return a SaslHandshake response that accepts PLAIN."""
    return struct.pack(">ihi", request.correlation_id, 0, 1) + _string("PLAIN")


def authenticate_request(token: bytes) -> bytes:
    """Return a SaslAuthenticate request with a GSSAPI token."""
    return _header(_SASL_AUTHENTICATE, 0) + len(token).to_bytes(4) + token


def parse_authenticate_response(message: bytes) -> tuple[str, bytes]:
    """Return the error message, which is empty on success, and the broker's token."""
    response = _Response(message)
    code, text, token = response.integer(2), response.string(), response.take(response.length(4))
    return (text or f"error code {code}") if code else "", token


def authenticate_response(request: Request, error: str = "") -> bytes:
    """Return a SaslAuthenticate response that reports success or `error`."""
    code = _SASL_AUTHENTICATION_FAILED if error else 0
    no_token, no_session_lifetime = bytes(4), bytes(8 if request.version >= 1 else 0)
    start = struct.pack(">ih", request.correlation_id, code)
    return start + _string(error) + no_token + no_session_lifetime


def _header(api: int, version: int) -> bytes:
    return struct.pack(">hhi", api, version, 0) + _string("flowyarn")


def _string(text: str) -> bytes:
    data = text.encode()
    return len(data).to_bytes(2) + data
