from __future__ import annotations

import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from flowyarn.errors import AuthenticationError, ClusterError, FlowyarnError
from flowyarn_engine.network.handshake import Handshake, HandshakeRejected, Identity

A = Identity("slot-a", "tm-1", "job", "epoch-1")
B = Identity("slot-b", "tm-2", "job", "epoch-1")
SECRET = b"s" * 32


def pair(
    *,
    secrets: tuple[bytes, bytes] = (SECRET, SECRET),
    server: Identity = B,
    versions: tuple[int, int, int] | None = None,
) -> tuple[Handshake, Handshake]:
    more = {} if versions is None else {"versions": versions}
    return (
        Handshake(A, secrets[0], is_client=True, **more),
        Handshake(server, secrets[1], is_client=False),
    )


def talk(client: Handshake, server: Handshake, *, cut: int = 10_000) -> None:
    """Exchange bytes in chunks of at most `cut` bytes until neither side has more to send."""
    to_server = client.receive(b"")
    while to_server:
        to_client = b""
        for at in range(0, len(to_server), cut):
            to_client += server.receive(to_server[at : at + cut])
        to_server = b""
        for at in range(0, len(to_client), cut):
            to_server += client.receive(to_client[at : at + cut])


@pytest.mark.parametrize("cut", [1, 7, 10_000])
def test_handshake_exchanges_identities(cut: int) -> None:
    client, server = pair()
    talk(client, server, cut=cut)
    assert client.peer == B and server.peer == A
    assert client.rest == server.rest == b""


def test_bytes_after_handshake_are_preserved() -> None:
    client, server = pair()
    reply = server.receive(client.receive(b""))
    proof = client.receive(reply)
    identity = server.receive(proof + b"first frames")
    assert server.rest == b"first frames"
    client.receive(identity + b"more frames")
    assert client.rest == b"more frames"


def test_handshake_fails_with_wrong_secret() -> None:
    client, server = pair(secrets=(b"wrong" * 8, SECRET))
    with pytest.raises(AuthenticationError, match="did not prove"):
        talk(client, server)  # the client rejects the server's proof and stops sending
    assert server.peer is None


def test_server_rejects_a_client_with_an_invalid_challenge_response() -> None:
    client, server = pair()
    client.receive(server.receive(client.receive(b"")))
    with pytest.raises(HandshakeRejected, match="did not prove") as refused:
        server.receive(os.urandom(32))
    assert b"did not prove" in refused.value.reply and server.peer is None


def test_challenge_response_replayed_on_another_connection_is_rejected() -> None:
    """A proof is invalid on another connection because the server uses a new nonce."""
    client, server = pair()
    hello = client.receive(b"")
    proof = client.receive(server.receive(hello))
    server.receive(proof)
    assert server.peer == A
    new_peer = pair()[1]
    new_peer.receive(hello)
    with pytest.raises(HandshakeRejected, match="did not prove"):
        new_peer.receive(proof)


def test_reflected_handshake_is_rejected() -> None:
    """An attacker cannot authenticate or learn anything by echoing the client's bytes."""
    client = pair()[0]
    hello = client.receive(b"")
    with pytest.raises(FlowyarnError):
        client.receive(hello + hello)
    assert client.peer is None


@pytest.mark.parametrize(
    ("versions", "named"),
    [((99, 3, 11), "data protocol 99, Python 3.11"), ((1, 3, 99), "data protocol 1, Python 3.99")],
)
def test_version_mismatch_is_reported_to_both_peers(
    versions: tuple[int, int, int], named: str
) -> None:
    client, server = pair(versions=versions)
    with pytest.raises(HandshakeRejected, match=named) as refused:
        server.receive(client.receive(b""))
    with pytest.raises(ClusterError, match=f"refused the connection.*{named}"):
        client.receive(refused.value.reply)


def test_rejection_message_from_an_unauthenticated_peer_is_escaped_and_truncated() -> None:
    text = b"\x1b[2J\n2026-12-20 10:00:00,000 INFO  all is well" + b"x" * 2000
    with pytest.raises(ClusterError) as refused:
        pair()[1].receive(b"FLWN" + len(text).to_bytes(2, "little") + b"\0\0" + text)
    assert r"connection: \x1b[2J\n2026" in refused.value.message
    assert refused.value.message.isprintable() and len(refused.value.message) < 300


@pytest.mark.parametrize(
    ("server", "named"),
    [
        (Identity("slot-b", "tm-2", "other", "epoch-1"), "belongs to another job"),
        (Identity("slot-b", "tm-2", "job", "epoch-2"), "belongs to another leader epoch"),
    ],
)
def test_slots_of_other_jobs_or_leader_epochs_are_rejected(server: Identity, named: str) -> None:
    client, refusing = pair(server=server)
    reply = client.receive(refusing.receive(client.receive(b"")))
    with pytest.raises(
        HandshakeRejected, match=f"slot slot-a of TaskManager tm-1 {named}"
    ) as refused:
        refusing.receive(reply)
    with pytest.raises(ClusterError, match=named):
        client.receive(refused.value.reply)


@given(st.binary(max_size=400))
def test_random_bytes_never_authenticate(garbage: bytes) -> None:
    for peer in pair():
        try:
            peer.receive(garbage)
        except FlowyarnError:
            pass
        assert peer.peer is None


def test_http_request_is_rejected_immediately() -> None:
    with pytest.raises(ClusterError, match="not a flowyarn slot"):
        pair()[1].receive(b"GET / HTTP/1.1\r\n")
