from __future__ import annotations

from pathlib import Path

import pytest

from flowyarn.errors import AuthenticationError
from flowyarn_engine.rpc import auth

SECRET = b"s" * 32


def test_challenge_response_computed_with_the_same_secret_is_accepted() -> None:
    ours, peer_nonce = auth.new_nonce(), auth.new_nonce()
    proof = auth.prove(SECRET, "client", peer_nonce=ours, own_nonce=peer_nonce)
    assert auth.verify(SECRET, "client", peer_nonce, ours, proof)


@pytest.mark.parametrize("wrong_part", ["secret", "role", "nonce", "proof", "short"])
def test_challenge_response_with_a_wrong_secret_role_or_nonce_is_rejected(wrong_part: str) -> None:
    ours, peer_nonce = auth.new_nonce(), auth.new_nonce()
    proof = auth.prove(SECRET, "client", peer_nonce=ours, own_nonce=peer_nonce)
    secret = b"t" * 32 if wrong_part == "secret" else SECRET
    role = "server" if wrong_part == "role" else "client"
    own_nonce = auth.new_nonce() if wrong_part == "nonce" else ours
    peer = peer_nonce[:5] if wrong_part == "short" else peer_nonce
    sent_proof = b"" if wrong_part == "proof" else proof
    assert not auth.verify(secret, role, peer, own_nonce, sent_proof)


def test_challenge_response_of_the_server_cannot_be_replayed_by_a_client() -> None:
    nonce = auth.new_nonce()
    proof = auth.prove(SECRET, "server", peer_nonce=nonce, own_nonce=nonce)
    assert not auth.verify(SECRET, "client", nonce, nonce, proof)


def test_secret_file_is_created_once_with_owner_only_permissions(tmp_path: Path) -> None:
    path = tmp_path / "directory" / "secret"
    secret = auth.read_or_create_secret(path)
    assert len(secret) >= auth.SECRET_BYTES_MIN
    assert path.stat().st_mode & 0o777 == 0o600
    assert auth.read_or_create_secret(path) == secret == auth.read_secret(path)
    assert [file.name for file in path.parent.iterdir()] == ["secret"]


def test_world_readable_secret_file_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    auth.read_or_create_secret(path)
    path.chmod(0o644)
    with pytest.raises(AuthenticationError, match="0644"):
        auth.read_secret(path)


def test_symlinked_secret_file_is_rejected(tmp_path: Path) -> None:
    auth.read_or_create_secret(tmp_path / "secret")
    (tmp_path / "link").symlink_to(tmp_path / "secret")
    with pytest.raises(AuthenticationError, match="cannot read the cluster secret"):
        auth.read_or_create_secret(tmp_path / "link")


def test_short_secret_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "secret"
    path.write_text("short")
    path.chmod(0o600)
    with pytest.raises(AuthenticationError, match="5 bytes"):
        auth.read_secret(path)


def test_missing_secret_error_includes_path(tmp_path: Path) -> None:
    with pytest.raises(AuthenticationError, match="nowhere"):
        auth.read_secret(tmp_path / "nowhere")
