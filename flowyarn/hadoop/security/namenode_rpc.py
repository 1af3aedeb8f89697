"""Fetches delegation tokens from a NameNode over Hadoop RPC, using a Kerberos ticket.

hdfs-native does not provide this call, and WebHDFS issues tokens only if HTTP authentication uses
Kerberos.

A frame consists of a four-byte length followed by length-prefixed messages. If the cluster protects
its RPC (`hadoop.rpc.protection`), frames are wrapped in SASL messages.
"""

from __future__ import annotations

import io
import socket
import struct
import uuid
from collections.abc import Callable, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from google.protobuf import proto
from google.protobuf.message import DecodeError

from flowyarn.hadoop import name_node_pb2 as pb
from flowyarn.hadoop.security.gssapi import GssError, Keytab
from flowyarn.hadoop.security.kerberos import to_authentication_error
from flowyarn.hadoop.security.sasl import HANDSHAKE_STEPS_MAX, GssapiMechanism, required_protection
from flowyarn.hadoop.security.tokens import Token

#: The NameNode response timeout in seconds.
TIMEOUT_S: Final = 20.0
#: The connection header: version 9, default service class, SASL authentication.
_GREETING: Final = b"hrpc\x09\x00\xdf"
_PROTOCOL: Final = "org.apache.hadoop.hdfs.protocol.ClientProtocol"
#: Reserved call IDs for frames that are not calls.
_SASL_ID, _CONTEXT_ID = -33, -3
#: The maximum size of a response frame. A larger size indicates that the server does not use Hadoop
#: RPC.
_FRAME_BYTES_MAX: Final = 1 << 20


class NameNode:
    """A blocking RPC connection to a NameNode. Use it with `contextlib.closing`.

    Args:
        address: The RPC address, as "host:port".
        keytab: The keytab to log in with, or None to use the existing ticket.
        site: The Hadoop configuration, which specifies the NameNode's principal and the RPC
            protection.

    Raises:
        OSError: If the NameNode does not respond or rejects the request, as a standby does. The
            methods also raise this error.
        AuthenticationError: If there is no ticket for the NameNode.
    """

    def __init__(self, address: str, keytab: Keytab | None, site: Mapping[str, str]) -> None:
        host, _, port = address.rpartition(":")
        self._socket = socket.create_connection((host, int(port)), TIMEOUT_S)
        self._file = self._socket.makefile("rb")
        self._client_id = uuid.uuid4().bytes
        self._calls = 0
        self._unwrapped = bytearray()
        try:
            self._ticket = self._log_in(keytab, host, site)
            self._send(self._frame(_CONTEXT_ID, pb.ConnectionContext(protocol=_PROTOCOL)))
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

    def close(self) -> None:
        """Close the connection."""
        self._file.close()
        self._socket.close()

    def _log_in(self, keytab: Keytab | None, host: str, site: Mapping[str, str]) -> GssapiMechanism:
        self._socket.sendall(_GREETING)
        offered = self._negotiate(pb.Sasl(state=pb.Sasl.NEGOTIATE)).ways
        auth_method = next(
            (candidate for candidate in offered if candidate.method == "KERBEROS"), None
        )
        if auth_method is None:
            raise ConnectionError("the server does not offer Kerberos authentication")
        _check_principal(f"{auth_method.service}/{auth_method.host}", host, site)
        mechanism = GssapiMechanism(
            auth_method.service, auth_method.host, keytab, required_protection(site)
        )
        response = self._negotiate(
            pb.Sasl(state=pb.Sasl.INITIATE, token=mechanism.first(), ways=[auth_method])
        )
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
        return _read_response(self._read_unwrapped if self._ticket.wraps else self._read, result)

    def _frame(self, call_id: int, *messages: Any) -> bytes:
        client_id = b"" if call_id == _SASL_ID else self._client_id
        header = pb.RequestHeader(kind=2, operation=0, call_id=call_id, client_id=client_id)
        data = io.BytesIO()
        for message in (header, *messages):
            proto.serialize_length_prefixed(message, data)
        return struct.pack(">I", data.tell()) + data.getvalue()

    def _send(self, frame: bytes) -> None:
        if self._ticket.wraps:
            wrapped = pb.Sasl(state=pb.Sasl.WRAP, token=self._ticket.wrap(frame))
            frame = self._frame(_SASL_ID, wrapped)
        self._socket.sendall(frame)

    def _read(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) < size:
            raise ConnectionError("the server closed the connection")
        return data

    def _read_unwrapped(self, size: int) -> bytes:
        while len(self._unwrapped) < size:
            self._unwrapped += self._ticket.unwrap(_read_response(self._read, pb.Sasl).token)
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
