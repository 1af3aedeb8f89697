"""Who belongs to this cluster: proof of a shared secret, without sending it.

Each end of a connection sends a random nonce and an HMAC-SHA256 over its role and both nonces.
The role keeps an answer from being played back to the one who asked; the nonces keep yesterday's
answers from being of use today. Control streams, data connections and blob requests all use this.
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

#: The length of a nonce and of a new secret (bytes): as long as the digest, so that neither is the
#: weaker part.
NONCE_BYTES = 32
SECRET_BYTES = 32
#: A shorter secret could be guessed: whoever connects once gets a certificate that is derived from
#: it, and can check guesses offline.
SECRET_BYTES_MIN = 32


def new_nonce() -> bytes:
    """A random challenge, to be used for one connection."""
    return secrets.token_bytes(NONCE_BYTES)


def new_secret() -> bytes:
    """A random secret, for a cluster that has no secret file (an embedded one)."""
    return secrets.token_bytes(SECRET_BYTES)


def prove(secret: bytes, role: str, peer_nonce: bytes, own_nonce: bytes) -> bytes:
    """The proof that `role` knows the secret.

    Args:
        secret: what both ends share.
        role: which end of the connection the prover is, e.g. "client" or "server".
        peer_nonce: the challenge: the nonce of the end that will verify.
        own_nonce: the prover's own nonce.
    """
    parts = (role.encode(), peer_nonce, own_nonce)
    text = b"".join(struct.pack(">I", len(part)) + part for part in parts)
    return hmac.new(secret, text, hashlib.sha256).digest()


def verify(secret: bytes, role: str, peer_nonce: bytes, own_nonce: bytes, proof: bytes) -> bool:
    """Whether `proof` is what a peer in `role` gives who knows the secret.

    Args:
        secret: what both ends share.
        role: the *peer's* role.
        peer_nonce: the peer's nonce.
        own_nonce: the nonce that we sent: its length is the caller's promise, NONCE_BYTES.
        proof: what the peer sent.
    """
    if len(peer_nonce) != NONCE_BYTES:
        return False
    return hmac.compare_digest(prove(secret, role, own_nonce, peer_nonce), proof)


def read_secret(path: Path) -> bytes:
    """The secret kept in a file that only its owner may read.

    Raises:
        AuthenticationError: there is no such file, it is a link or somebody else's, others may
            read it, or it is too short.
    """
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    except OSError as error:
        raise AuthenticationError(
            f"the cluster's secret cannot be read from {path}",
            detail=error.strerror,
            hint="copy the JobManager's file there (mode 0600)",
        ) from error
    with os.fdopen(descriptor, "rb") as file:
        status = os.fstat(file.fileno())
        problem = _problem(status)
        if problem is not None:
            raise AuthenticationError(
                f"the cluster's secret in {path} is not safe: {problem}",
                hint=f"chmod 600 {path}, or delete it and start the cluster again",
            )
        secret = file.read().strip()
    if len(secret) < SECRET_BYTES_MIN:
        raise AuthenticationError(
            f"the cluster's secret in {path} has {len(secret)} bytes",
            detail=f"at least {SECRET_BYTES_MIN} are needed, made by chance: others can be guessed",
            hint=f"write what `openssl rand -hex {SECRET_BYTES}` prints there, or delete the file: "
            "the JobManager makes a new one when it starts",
        )
    return secret


def read_or_create_secret(path: Path) -> bytes:
    """As `read_secret`, but a file that does not exist is made, with a fresh secret in it.

    Safe when two processes start at once: one makes the file, the other reads it.

    Raises:
        AuthenticationError: see `read_secret`; or the file cannot be made.
    """
    if not path.exists() and not path.is_symlink():
        try:
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            _create(path)
        except FileExistsError:
            pass  # another process has just created the file; its secret is as good
        except OSError as error:
            raise AuthenticationError(
                f"the cluster's secret cannot be kept in {path}",
                detail=error.strerror,
                hint="set security.internal.secret-file to a path that can be written",
            ) from error
    return read_secret(path)


def _create(path: Path) -> None:
    """Make the file in one step: under its name it is complete, or it is not there."""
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
        return f"others may use it (mode {stat.S_IMODE(status.st_mode):04o})"
    return None


def rest_token(secret: bytes) -> str:
    """The token that REST requests of a secret's holders carry (`Authorization: Bearer ...`).

    Derived, so that who sees it in a header learns nothing that opens the control or data plane.
    """
    return hmac.new(secret, b"flowyarn rest token", hashlib.sha256).hexdigest()


def gateway_token(secret: bytes) -> str:
    """Return the default token of the SQL gateway, which no token of the cluster can replace."""
    return hmac.new(secret, b"flowyarn sql gateway token", hashlib.sha256).hexdigest()


def page_token(token: str, host: str = "") -> str:
    """What a browser of the owner's has, made of the token for everything.

    It reads all and ends jobs, but submits none: it lies in a browser.

    Args:
        token: the one for everything.
        host: the name that was made up for the page; the token ends with that.
    """
    return hmac.new(token.encode(), f"flowyarn page {host}".encode(), hashlib.sha256).hexdigest()


def view_token(token: str) -> str:
    """What people and programs have that may only look, made of the token for everything."""
    return hmac.new(token.encode(), b"flowyarn view", hashlib.sha256).hexdigest()
