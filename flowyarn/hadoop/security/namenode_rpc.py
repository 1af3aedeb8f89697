"""Fetches delegation tokens and the address of the KMS from a NameNode over Hadoop RPC.

hdfs-native does not expose the address of the KMS, and WebHDFS issues tokens only if HTTP
authentication uses Kerberos.

A frame consists of a four-byte length followed by length-prefixed messages. If the cluster protects
its RPC (`hadoop.rpc.protection`), frames are wrapped in SASL messages.
"""

from __future__ import annotations

import io
import socket
import struct
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Final

from google.protobuf import proto
from google.protobuf.message import DecodeError

from flowyarn.hadoop import name_node_pb2 as pb
from flowyarn.hadoop import viewfs
from flowyarn.hadoop.security.gssapi import GssError, Keytab
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.security.sasl import (
    HANDSHAKE_STEPS_MAX,
    DigestMd5Mechanism,
    GssapiMechanism,
    Mechanism,
    required_protection,
)
from flowyarn.hadoop.security.tokens import Token
from flowyarn.system.user import proxy_user

#: The NameNode response timeout in seconds.
TIMEOUT_S: Final = 20.0
#: The connection header: version 9, default service class, and SASL or no authentication.
_GREETING, _SIMPLE_GREETING = b"hrpc\x09\x00\xdf", b"hrpc\x09\x00\x00"
_PROTOCOL: Final = "org.apache.hadoop.hdfs.protocol.ClientProtocol"
#: Reserved call IDs for frames that are not calls.
_SASL_ID, _CONTEXT_ID = -33, -3
#: The maximum size of a response frame. A larger size indicates that the server does not use Hadoop
#: RPC.
_FRAME_BYTES_MAX: Final = 1 << 20


@dataclass(frozen=True)
class FileSystem:
    """An HDFS file system that the application accesses.

    Attributes:
        service: The service name of its tokens, "ha-hdfs:NAME" or "host:port".
        name_nodes: The RPC addresses of its NameNodes, as "host:port".
    """

    service: str
    name_nodes: tuple[str, ...]


def file_systems(site: Mapping[str, str], urls: Iterable[str]) -> Iterator[FileSystem]:
    """Resolve the URLs to their distinct file systems, using the Hadoop configuration `site`."""
    for url in viewfs.mounted(site, urls):
        name = url.removeprefix("hdfs://").strip("/")
        if ":" in name:
            yield FileSystem(name, (name,))
            continue
        members = [part.strip() for part in site.get(f"dfs.ha.namenodes.{name}", "").split(",")]
        configured = [
            site.get(f"dfs.namenode.rpc-address.{name}.{member}", "") for member in members
        ]
        yield FileSystem(f"ha-hdfs:{name}", tuple(filter(None, configured)))


class NameNode:
    """A blocking RPC connection to a NameNode. Use it with `contextlib.closing`.

    Args:
        address: The RPC address, as "host:port".
        login: A keytab, a delegation token, or None to use the existing ticket. Without Kerberos,
            the user's name.
        site: The Hadoop configuration, which specifies the NameNode's principal and the RPC
            protection.

    Raises:
        OSError: If the NameNode does not respond or rejects the request, as a standby does. The
            methods also raise this error.
        AuthenticationError: If there is no ticket for the NameNode.
    """

    def __init__(
        self, address: str, login: Keytab | Token | str | None, site: Mapping[str, str]
    ) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._file = self._socket.makefile("rb")
        self._client_id = uuid.uuid4().bytes
        self._calls = 0
        self._unwrapped = bytearray()
        #: The mechanism that protects the frames, or None if they are sent as they are.
        self._wrapper: Mechanism | None = None
        context = pb.ConnectionContext(protocol=_PROTOCOL)
        try:
            if isinstance(login, str):
                self._socket.sendall(_SIMPLE_GREETING)
                context.user.effective_user = login
            else:
                mechanism = self._log_in(login, host, site)
                self._wrapper = mechanism if mechanism.wraps else None
                if not isinstance(login, Token) and (proxied := proxy_user()):
                    context.user.effective_user = proxied
            self._send(self._frame(_CONTEXT_ID, context))
        except BaseException as error:
            self.close()
            if isinstance(error, GssError):
                raise to_authentication_error(error) from error
            raise

    def new_token(self, renewer: str) -> Token:
        """Fetch a token for the authenticated user that only `renewer` may renew."""
        token = self._call("getDelegationToken", pb.Renewer(name=renewer), pb.OneToken).token
        if not token.identifier:
            raise ConnectionError("the NameNode is not currently issuing tokens")
        return Token(b"", token.identifier, token.password, token.kind, token.service)

    def renew(self, token: Token) -> int:
        """Renew a token and return its new expiration time in epoch milliseconds."""
        token_message = pb.Token(
            identifier=token.identifier,
            password=token.password,
            kind=token.kind,
            service=token.service,
        )
        return int(
            self._call("renewDelegationToken", pb.OneToken(token=token_message), pb.Expiry).end_ms
        )

    def key_provider(self) -> str:
        """Return the URI of the KMS, or "" if the NameNode has none."""
        defaults = self._call("getServerDefaults", pb.NoArguments(), pb.ServerDefaults)
        return str(defaults.values.key_provider_uri)

    def close(self) -> None:
        """Close the connection."""
        self._file.close()
        self._socket.close()

    def _log_in(
        self, login: Keytab | Token | None, host: str, site: Mapping[str, str]
    ) -> Mechanism:
        self._socket.sendall(_GREETING)
        offered = self._negotiate(pb.Sasl(state=pb.Sasl.NEGOTIATE)).ways
        name = "Token" if isinstance(login, Token) else "Kerberos"
        way = next((candidate for candidate in offered if candidate.method == name.upper()), None)
        if way is None:
            raise ConnectionError(f"the server does not offer {name} authentication")
        mechanism: Mechanism
        if isinstance(login, Token):
            mechanism = DigestMd5Mechanism(login, required_protection(site), way.service.encode())
            first = mechanism.respond(way.challenge)
            way.ClearField("challenge")
        else:
            _check_principal(f"{way.service}/{way.host}", host, site)
            mechanism = GssapiMechanism(way.service, way.host, login, required_protection(site))
            first = mechanism.first()
        response = self._negotiate(pb.Sasl(state=pb.Sasl.INITIATE, token=first, ways=[way]))
        if isinstance(login, Token):
            mechanism.respond(response.token)  # verifies the server's proof
        for _ in range(HANDSHAKE_STEPS_MAX):
            if response.state != pb.Sasl.CHALLENGE or mechanism.done:
                break
            response = self._negotiate(
                pb.Sasl(state=pb.Sasl.RESPONSE, token=mechanism.respond(response.token))
            )
        if not mechanism.done or response.state != pb.Sasl.SUCCESS:
            raise ConnectionError("the server has not authenticated itself")
        return mechanism

    def _negotiate(self, message: pb.Sasl) -> Any:
        self._socket.sendall(self._frame(_SASL_ID, message))
        return _read_response(self._read, pb.Sasl)

    def _call(self, name: str, argument: Any, result: type) -> Any:
        method = pb.Method(name=name, protocol=_PROTOCOL, protocol_version=1)
        self._send(self._frame(self._calls, method, argument))
        self._calls += 1
        return _read_response(self._read_unwrapped if self._wrapper else self._read, result)

    def _frame(self, call_id: int, *messages: Any) -> bytes:
        client_id = b"" if call_id == _SASL_ID else self._client_id
        header = pb.RequestHeader(kind=2, operation=0, call_id=call_id, client_id=client_id)
        data = io.BytesIO()
        for message in (header, *messages):
            proto.serialize_length_prefixed(message, data)
        return struct.pack(">I", data.tell()) + data.getvalue()

    def _send(self, frame: bytes) -> None:
        if self._wrapper:
            wrapped = pb.Sasl(state=pb.Sasl.WRAP, token=self._wrapper.wrap(frame))
            frame = self._frame(_SASL_ID, wrapped)
        self._socket.sendall(frame)

    def _read(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) < size:
            raise ConnectionError("the server closed the connection")
        return data

    def _read_unwrapped(self, size: int) -> bytes:
        assert self._wrapper is not None
        while len(self._unwrapped) < size:
            self._unwrapped += self._wrapper.unwrap(_read_response(self._read, pb.Sasl).token)
        data = bytes(self._unwrapped[:size])
        del self._unwrapped[:size]
        return data


def _check_principal(advertised: str, host: str, site: Mapping[str, str]) -> None:
    """Reject a server whose principal differs from the configured principal, as Hadoop does.

    Otherwise the owner of any service key in the realm could impersonate the NameNode.
    """
    key = "dfs.namenode.kerberos.principal"
    names = {host.lower(), socket.getfqdn(host).lower()}
    # Also accept keys with a suffix. Hadoop uses them for a principal pattern and for the
    # principals of federated nameservices.
    patterns = [
        value.partition("@")[0].replace("_HOST", name)
        for setting, value in site.items()
        if setting == key or setting.startswith(f"{key}.")
        for name in names
    ]
    if not any(fnmatchcase(advertised, pattern) for pattern in patterns):
        raise ConnectionError(f"its principal {advertised} does not match {key} in hdfs-site.xml")


def _read_response(read: Callable[[int], bytes], kind: type) -> Any:
    """Read the next frame and return its message.

    Raises:
        ConnectionError: If the frame reports an error or is malformed.
    """
    (size,) = struct.unpack(">I", read(4))
    if size > _FRAME_BYTES_MAX:
        raise ConnectionError("the server is not a NameNode")
    data = io.BytesIO(read(size))
    try:
        header = proto.parse_length_prefixed(pb.ResponseHeader, data)
        if header is not None and header.status:
            raise ConnectionError(f"{header.exception}: {header.message}".partition("\n")[0])
        message: Any = proto.parse_length_prefixed(kind, data)
    except (DecodeError, ValueError) as error:
        raise ConnectionError("the server is not a NameNode") from error
    return kind() if message is None else message
