"""Tests for the Metastore and NameNode SASL handshakes against malicious servers.

The tests with a real Metastore, NameNode and KDC verify that legitimate servers are accepted.
"""

from __future__ import annotations

import hashlib
import io
import re
import socket
import struct
import threading
from collections.abc import Callable, Iterable
from itertools import repeat
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import proto

from flowyarn.hadoop import name_node_pb2 as pb
from flowyarn.hadoop import site_files
from flowyarn.hadoop.metastore.client import MetastoreSettings
from flowyarn.hadoop.security import sasl
from flowyarn.hadoop.security.namenode_rpc import NameNode
from flowyarn.hadoop.security.sasl import (
    DigestMd5Mechanism,
    GssapiMechanism,
    SaslChannel,
    SaslRejectedError,
)
from flowyarn.hadoop.security.tokens import Token

OK, COMPLETE = 2, 5
TOKEN = Token(b"", b"id", b"password", "HIVE_DELEGATION_TOKEN", "")
CHALLENGE = b'realm="default",nonce="abc",qop="auth"'


class Server:
    """Sends scripted messages. A callable computes its message from the client's last one."""

    def __init__(self, messages: Iterable[tuple[int, bytes | Callable[[bytes], bytes]]]) -> None:
        self._messages = iter(messages)
        self.received = b""

    def send(self, data: bytes) -> None:
        self.received = data

    def receive(self) -> bytes:
        status, data = next(self._messages)
        data = data(self.received) if callable(data) else data
        return struct.pack(">BI", status, len(data)) + data


def proof_with(password: bytes) -> Callable[[bytes], bytes]:
    """Return a function that computes `rspauth` by RFC 2831 from the client's response."""

    def prove(response: bytes) -> bytes:
        fields = dict(re.findall(rb'([\w-]+)="?([^",]*)', response))
        secret = hashlib.md5(b":".join([fields[b"username"], b"default", password])).digest()
        a1 = hashlib.md5(b":".join([secret, b"abc", fields[b"cnonce"]])).hexdigest().encode()
        a2 = hashlib.md5(b":null/default").hexdigest().encode()
        parts = [a1, b"abc", b"00000001", fields[b"cnonce"], b"auth", a2]
        return b"rspauth=" + hashlib.md5(b":".join(parts)).hexdigest().encode()

    return prove


def reflection(response: bytes) -> bytes:
    return b"rspauth=" + re.findall(rb"response=(\w+)", response)[0]


HONEST = [(OK, CHALLENGE), (COMPLETE, proof_with(b"cGFzc3dvcmQ="))]


def test_digest_accepts_a_server_that_knows_the_password() -> None:
    SaslChannel(Server(HONEST), DigestMd5Mechanism(TOKEN))


@pytest.mark.parametrize(
    "messages",
    [
        [(COMPLETE, b"")],
        [(COMPLETE, CHALLENGE)],
        [(COMPLETE, b"rspauth=")],
        [(OK, b"rspauth=" + b"0" * 32)],
        [(OK, CHALLENGE), (COMPLETE, b"")],
        [(OK, CHALLENGE), (COMPLETE, proof_with(b"guess"))],
        [(OK, CHALLENGE), (COMPLETE, reflection)],
        [(OK, CHALLENGE), (OK, CHALLENGE)],
        [(OK, b'realm="default",nonce="abc",qop="none"')],
        [(OK, b"\xff\x00")],
        [(72, b"HTTP/1.1 400")],
        [(OK, bytes(2 << 20))],
    ],
    ids=lambda _: "",
)
def test_digest_md5_rejects_a_server_that_does_not_prove_it_knows_the_password(
    messages: list[Any],
) -> None:
    with pytest.raises(SaslRejectedError):
        SaslChannel(Server(messages), DigestMd5Mechanism(TOKEN))


@pytest.mark.parametrize("protection", ["integrity", "privacy"])
def test_digest_md5_rejects_a_server_with_weaker_protection_than_configured(
    protection: str,
) -> None:
    with pytest.raises(SaslRejectedError, match="hadoop.rpc.protection"):
        SaslChannel(Server(HONEST), DigestMd5Mechanism(TOKEN, protection))


class Context:
    """A fake GSS-API context. Only the token `AP-REP` authenticates the server."""

    def __init__(self, service: str, keytab: Any) -> None:
        self.established = False

    def step(self, token: bytes = b"") -> bytes:
        self.established = token == b"AP-REP"
        return b"AP-REQ"

    def wrap(self, data: bytes, encrypted: bool = False) -> bytes:
        return data

    unwrap = wrap


@pytest.fixture(autouse=True)
def context(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sasl, "SecurityContext", Context)


def offer(layers: int) -> bytes:
    return bytes([layers, 1, 0, 0])


@pytest.mark.parametrize(
    "messages",
    [
        [(COMPLETE, b"")],
        [(COMPLETE, b"AP-REP")],
        [(OK, b"AP-REP"), (COMPLETE, b"")],
        [(OK, b"AP-REP"), (OK, offer(1 | 2))],
        [(OK, b"AP-REP"), (OK, b"")],
        repeat((OK, b"again")),
    ],
    ids=lambda _: "",
)
def test_gssapi_rejects_an_incomplete_or_weak_handshake(messages: Iterable[Any]) -> None:
    honest = [(OK, b"AP-REP"), (OK, offer(1 | 4)), (COMPLETE, b"")]
    SaslChannel(Server(honest), GssapiMechanism("hive", "host", None, "privacy"))
    with pytest.raises(SaslRejectedError):
        SaslChannel(Server(messages), GssapiMechanism("hive", "host", None, "privacy"))


def test_metastore_rpc_protection_level_is_read_from_core_site_xml(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HADOOP_CONF_DIR", str(tmp_path))
    hive = MetastoreSettings(("host:9083",), "hive/_HOST@REALM").as_site()
    del hive["hadoop.rpc.protection"]
    (tmp_path / "hive-site.xml").write_bytes(site_files.content(hive))
    core = {"hadoop.rpc.protection": "privacy, integrity"}
    (tmp_path / "core-site.xml").write_bytes(site_files.content(core))
    assert MetastoreSettings.of(str(tmp_path)).protection == "integrity"


def connect_to_name_node(service: str, steps: list[tuple[int, bytes]]) -> None:
    way = pb.Sasl.Way(method="KERBEROS", service=service, host="127.0.0.1")
    messages = [pb.Sasl(state=pb.Sasl.NEGOTIATE, ways=[way])]
    messages += [pb.Sasl(state=state, token=token) for state, token in steps]
    frames = b""
    for message in messages:
        data = io.BytesIO()
        for part in (pb.ResponseHeader(status=0), message):
            proto.serialize_length_prefixed(part, data)
        frames += struct.pack(">I", data.tell()) + data.getvalue()

    def serve() -> None:
        with listener.accept()[0] as connection:
            connection.sendall(frames)
            try:
                while connection.recv(1 << 16):
                    pass
            except ConnectionResetError:
                pass

    site = {"dfs.namenode.kerberos.principal": "nn/_HOST@REALM", "hadoop.rpc.protection": "privacy"}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        server = threading.Thread(target=serve)
        server.start()
        try:
            NameNode(f"127.0.0.1:{listener.getsockname()[1]}", None, site).close()
        finally:
            server.join()


AUTHENTICATED = (pb.Sasl.CHALLENGE, b"AP-REP")
HONEST_NAME_NODE = [AUTHENTICATED, (pb.Sasl.CHALLENGE, offer(4)), (pb.Sasl.SUCCESS, b"")]


@pytest.mark.parametrize(
    "service, steps, message",
    [
        ("HTTP", HONEST_NAME_NODE, "does not match dfs.namenode.kerberos.principal"),
        ("nn", [(pb.Sasl.SUCCESS, b"")], "has not authenticated"),
        ("nn", [AUTHENTICATED, (pb.Sasl.CHALLENGE, offer(1))], "hadoop.rpc.protection"),
        ("nn", [(pb.Sasl.CHALLENGE, b"again")] * 20, "has not authenticated"),
    ],
)
def test_name_node_must_have_the_configured_principal_and_protection(
    service: str, steps: list[Any], message: str
) -> None:
    connect_to_name_node("nn", HONEST_NAME_NODE)
    with pytest.raises(ConnectionError, match=message):
        connect_to_name_node(service, steps)
