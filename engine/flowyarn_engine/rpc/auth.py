"""Challenge-response authentication with the cluster secret, which is never sent.

Each end of a connection sends a random nonce and an HMAC-SHA256 of its role and both nonces. The
role prevents reflection attacks, and the nonces prevent replay attacks. Control streams and data
connections use this scheme. Blob requests carry a token derived from the control stream's
handshake.
"""

from __future__ import annotations

import hashlib
import hmac
import os
import secrets
import stat
import struct
from pathlib import Path

from flowyarn.errors import AuthenticationError

#: `NONCE_BYTES` and `SECRET_BYTES` are the lengths of a nonce and of a newly generated secret. Both
#: match the SHA-256 digest size, so that neither weakens the HMAC authentication.
NONCE_BYTES = 32
SECRET_BYTES = 32
#: The minimum length of the cluster secret in bytes. A shorter secret could be brute-forced,
#: because any client that connects receives a certificate derived from the secret and can test
#: guesses offline.
SECRET_BYTES_MIN = 32


def new_nonce() -> bytes:
    """Return a random nonce for a single connection."""
    return secrets.token_bytes(NONCE_BYTES)


def new_secret() -> bytes:
    """Return a new random cluster secret."""
    return secrets.token_bytes(SECRET_BYTES)


def prove(secret: bytes, role: str, peer_nonce: bytes, own_nonce: bytes) -> bytes:
    """Return the HMAC that proves that `role` knows the secret.

    Args:
        secret: The shared secret.
        role: The prover's end of the connection, such as "client" or "server".
        peer_nonce: The verifier's nonce, which is the challenge.
        own_nonce: The prover's nonce.
    """
    parts = (role.encode(), peer_nonce, own_nonce)
    message = b"".join(struct.pack(">I", len(part)) + part for part in parts)
    return hmac.new(secret, message, hashlib.sha256).digest()


def verify(secret: bytes, role: str, peer_nonce: bytes, own_nonce: bytes, proof: bytes) -> bool:
    """Return whether `proof` shows that a peer in `role` knows the secret.

    Args:
        secret: The shared secret.
        role: The *peer's* role.
        peer_nonce: The peer's nonce.
        own_nonce: The nonce sent to the peer. The caller must ensure that its length is
            `NONCE_BYTES`.
        proof: The HMAC received from the peer.
    """
    if len(peer_nonce) != NONCE_BYTES:
        return False
    return hmac.compare_digest(prove(secret, role, own_nonce, peer_nonce), proof)


def read_secret(path: Path) -> bytes:
    """Read the cluster secret from a file that only its owner can access.

    Raises:
        AuthenticationError: If the file is missing, is a symbolic link, belongs to another non-root
            user, is accessible to other users, or is too short.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError as error:
        raise AuthenticationError(
            f"cannot read the cluster secret from {path}",
            detail=error.strerror,
            hint="copy the JobManager's secret file to that path with mode 0600",
        ) from error
    with os.fdopen(descriptor, "rb") as file:
        status = os.fstat(file.fileno())
        problem = _problem(status)
        if problem is not None:
            raise AuthenticationError(
                f"the cluster secret file {path} is not safe: {problem}",
                hint=f"run `chmod 600 {path}`, or delete the file and restart the cluster",
            )
        secret = file.read().strip()
    if len(secret) < SECRET_BYTES_MIN:
        raise AuthenticationError(
            f"the cluster secret in {path} has only {len(secret)} bytes",
            detail=f"at least {SECRET_BYTES_MIN} random bytes are required to prevent guessing",
            hint=f"write the output of `openssl rand -hex {SECRET_BYTES}` to the file, or delete "
            "the file so that the JobManager creates a new secret when it starts",
        )
    return secret


def read_or_create_secret(path: Path) -> bytes:
    """Read the cluster secret, first generating the file if it does not exist.

    If two processes call this concurrently, both read the same secret.

    Raises:
        AuthenticationError: If the file cannot be created or `read_secret` rejects it.
    """
    if not path.exists() and not path.is_symlink():
        try:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            _create(path)
        except FileExistsError:
            pass  # another process has just created the file, so use its secret
        except OSError as error:
            raise AuthenticationError(
                f"cannot write the cluster secret to {path}",
                detail=error.strerror,
                hint="set security.internal.secret-file to a writable path",
            ) from error
    return read_secret(path)


def _create(path: Path) -> None:
    """Create the secret file atomically."""
    partial = path.with_name(f".{path.name}.{os.getpid()}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with os.fdopen(os.open(partial, flags, 0o600), "wb") as file:
        file.write(secrets.token_hex(SECRET_BYTES).encode() + b"\n")
    try:
        os.link(partial, path)
    finally:
        partial.unlink()


def _problem(status: os.stat_result) -> str | None:
    if not stat.S_ISREG(status.st_mode):
        return "it is not a regular file"
    if status.st_uid not in (os.getuid(), 0):
        return f"it belongs to user {status.st_uid}"
    if status.st_mode & 0o077:
        return f"other users can access it (mode {stat.S_IMODE(status.st_mode):04o})"
    return None


def rest_token(secret: bytes) -> str:
    """Derive the full-access REST token (`Authorization: Bearer ...`) from the secret.

    The derivation is one-way, so a leaked header does not reveal the secret that protects the
    control plane and the data plane.
    """
    return hmac.new(secret, b"flowyarn rest token", hashlib.sha256).hexdigest()


def gateway_token(secret: bytes) -> str:
    """Return the SQL gateway's default token, which differs from all cluster tokens."""
    return hmac.new(secret, b"flowyarn sql gateway token", hashlib.sha256).hexdigest()


def page_token(token: str, host: str = "") -> str:
    """Derive the web UI token of the cluster's owner from the full-access REST token.

    The derived token grants `Access.OWNER`, which includes reading logs and stopping jobs. It does
    not allow submitting jobs or fetching their results, because it is stored in a browser.

    Args:
        token: The full-access token.
        host: The random host name generated for the web UI. The derived token is then valid only
            while the server uses that name. If empty, the token is not tied to a host name.
    """
    return hmac.new(token.encode(), f"flowyarn page {host}".encode(), hashlib.sha256).hexdigest()


def view_token(token: str) -> str:
    """Derive the read-only token from the full-access token."""
    return hmac.new(token.encode(), b"flowyarn view", hashlib.sha256).hexdigest()
