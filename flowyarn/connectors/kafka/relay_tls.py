"""The TLS configuration of the Kerberos relay, from librdkafka's properties."""

from __future__ import annotations

import os
import ssl
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

#: The properties that `tls_context` implements.
TLS_PROPERTIES: Final = frozenset(
    {
        "enable.ssl.certificate.verification",
        "ssl.ca.location",
        "ssl.ca.pem",
        "ssl.certificate.location",
        "ssl.certificate.pem",
        "ssl.cipher.suites",
        "ssl.crl.location",
        "ssl.endpoint.identification.algorithm",
        "ssl.key.location",
        "ssl.key.password",
        "ssl.key.pem",
        "ssl.keystore.location",
        "ssl.keystore.password",
    }
)
#: The trusted CAs of Debian, RHEL and SUSE. A shipped OpenSSL knows only the client's location.
_SYSTEM_CAS: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
)


def tls_context(properties: Mapping[str, str]) -> ssl.SSLContext:
    """Create the context for connections to brokers.

    Raises:
        SSLError: If a certificate or a key cannot be loaded.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifies = properties.get("enable.ssl.certificate.verification", "true").lower() != "false"
    algorithm = properties.get("ssl.endpoint.identification.algorithm", "https")
    context.check_hostname = verifies and algorithm.lower() != "none"
    context.verify_mode = ssl.CERT_REQUIRED if verifies else ssl.CERT_NONE
    try:
        if ciphers := properties.get("ssl.cipher.suites"):
            context.set_ciphers(ciphers)
        _load_authorities(context, properties)
        if identity := _client_identity(properties):
            with tempfile.NamedTemporaryFile() as file:  # `ssl` loads keys only from files
                file.write(identity)
                file.flush()
                context.load_cert_chain(file.name, password=properties.get("ssl.key.password", ""))
    except (OSError, ValueError) as error:
        raise ssl.SSLError(0, f"cannot apply the ssl.* properties: {error}") from error
    return context


def _load_authorities(context: ssl.SSLContext, properties: Mapping[str, str]) -> None:
    location = properties.get("ssl.ca.location", "probe")
    if "ssl.ca.pem" in properties:
        context.load_verify_locations(cadata=properties["ssl.ca.pem"])
    elif location == "probe":
        context.load_default_certs()
        for path in filter(os.path.exists, _SYSTEM_CAS):
            context.load_verify_locations(path)
    elif os.path.isdir(location):
        context.load_verify_locations(capath=location)
    else:
        os.stat(location)  # unlike OpenSSL's error, this one names the file
        context.load_verify_locations(location)
    if "ssl.crl.location" in properties:
        context.load_verify_locations(properties["ssl.crl.location"])
        context.verify_flags |= ssl.VERIFY_CRL_CHECK_LEAF


def _client_identity(properties: Mapping[str, str]) -> bytes:
    """Return the client's key and certificate chain as PEM, or empty bytes if it has none."""
    if "ssl.keystore.location" in properties:
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.serialization import pkcs12

        key, certificate, chain = pkcs12.load_key_and_certificates(
            Path(properties["ssl.keystore.location"]).read_bytes(),
            properties.get("ssl.keystore.password", "").encode() or None,
        )
        if key is None or certificate is None:
            raise ValueError("the keystore has no key with a certificate")
        pem = serialization.Encoding.PEM
        parts = [
            key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()),
            *(link.public_bytes(pem) for link in (certificate, *chain)),
        ]
        return b"".join(parts)
    parts = []
    for name in ("ssl.key", "ssl.certificate"):
        if f"{name}.pem" in properties:
            parts.append(properties[f"{name}.pem"].encode())
        elif f"{name}.location" in properties:
            parts.append(Path(properties[f"{name}.location"]).read_bytes())
    return b"\n".join(dict.fromkeys(parts))  # one file can contain both
