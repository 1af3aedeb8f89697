"""Loading of user-provided keys and certificates from PEM files and PKCS #12 keystores."""

from __future__ import annotations

from pathlib import Path
from typing import Final, NamedTuple

from flowyarn.errors import ConfigurationError

#: The magic number of JKS, Java's legacy keystore format.
_JKS: Final = b"\xfe\xed\xfe\xed"


class Identity(NamedTuple):
    """A certificate followed by its chain, and the private key, both in PEM format."""

    certificate: bytes
    key: bytes


def read_identity(
    path: str, password: str | None, key_password: str | None, option: str
) -> Identity:
    """Read the certificate chain and private key of a server or client.

    Args:
        path: A PEM file with a key and its certificates, or a PKCS #12 keystore.
        password: The password of the file, or None if it has no password.
        key_password: The password of the key in a PEM file, or None to use `password`.
        option: The configuration option to name in error messages.

    Raises:
        ConfigurationError: If the file cannot be read or is not in a supported format.
    """
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.serialization import Encoding, pkcs12

    data = _read(path, option)
    try:
        if data.lstrip().startswith(b"-----BEGIN"):
            key = serialization.load_pem_private_key(data, _bytes(key_password or password))
            certificates = _certificates_in(data)
        else:
            keystore = pkcs12.load_pkcs12(data, _bytes(password))
            if keystore.key is None or keystore.cert is None:
                raise ValueError("the keystore contains no private key with a certificate")
            key = keystore.key
            chain = [keystore.cert, *keystore.additional_certs]
            certificates = b"".join(entry.certificate.public_bytes(Encoding.PEM) for entry in chain)
    except (ValueError, TypeError) as error:
        raise _unusable(path, option, error) from error
    if not certificates:
        raise _unusable(path, option, ValueError("the file contains no certificate"))
    plain = key.private_bytes(
        Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return Identity(certificates, plain)


def read_authorities(path: str, password: str | None, option: str) -> bytes:
    """Return the trusted CA certificates in PEM format.

    Args:
        path: A PEM file or a PKCS #12 keystore.
        password: The password of the file, or None if it has no password.
        option: The configuration option to name in error messages.

    Raises:
        ConfigurationError: If the file cannot be read or is not in a supported format.
    """
    data = _read(path, option)
    if data.lstrip().startswith(b"-----BEGIN"):
        certificates = _certificates_in(data)
    else:
        from cryptography.hazmat.primitives.serialization import Encoding, pkcs12

        try:
            store = pkcs12.load_pkcs12(data, _bytes(password))
        except ValueError as error:
            raise _unusable(path, option, error) from error
        chain = [entry for entry in (store.cert, *store.additional_certs) if entry is not None]
        certificates = b"".join(entry.certificate.public_bytes(Encoding.PEM) for entry in chain)
    if not certificates:
        raise _unusable(path, option, ValueError("the file contains no certificate"))
    return certificates


def _bytes(password: str | None) -> bytes | None:
    return password.encode() if password else None


def _read(path: str, option: str) -> bytes:
    try:
        data = Path(path).expanduser().read_bytes()
    except OSError as error:
        raise ConfigurationError(
            f"{option}: {path} cannot be read", detail=error.strerror
        ) from error
    if data.startswith(_JKS):
        raise ConfigurationError(
            f"{option}: {path} is in the unsupported JKS format",
            hint="convert it: keytool -importkeystore -srckeystore OLD -destkeystore NEW "
            "-deststoretype pkcs12",
        )
    return data


def _certificates_in(data: bytes) -> bytes:
    """Extract the certificates from PEM data, omitting any keys."""
    begin, end = b"-----BEGIN CERTIFICATE-----", b"-----END CERTIFICATE-----"
    parts = [part.partition(end)[0] for part in data.split(begin)[1:]]
    return b"".join(begin + part + end + b"\n" for part in parts)


def _unusable(path: str, option: str, error: Exception) -> ConfigurationError:
    return ConfigurationError(
        f"{option}: {path} cannot be loaded",
        detail=str(error) or type(error).__name__,
        hint="specify a PEM file or a PKCS #12 keystore, and its password if it has one",
    )
