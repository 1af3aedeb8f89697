"""TLS setup of the cluster processes, derived from the configuration."""

from __future__ import annotations

import ssl
from typing import Final, NamedTuple

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import ConfigurationError
from flowyarn.system.addresses import is_loopback
from flowyarn.system.keystore import read_authorities, read_identity
from flowyarn_engine.rpc.certificates import (
    Certificates,
    certificate_name,
    issue_certificates,
    leaf_certificate,
    load_identity,
)


def internal_certificates(
    configuration: Configuration, secret: bytes, host: str
) -> Certificates | None:
    """Return the TLS certificates for the cluster's internal control and data connections.

    `host` is the address that this process connects to or listens on.

    Returns:
        The certificates, or None if the connections are not encrypted.

    Raises:
        ConfigurationError: If a keystore or truststore is invalid, or only one of them is set.
    """
    get = configuration.get
    enabled = get(options.SSL_INTERNAL)
    if not (not is_loopback(host) if enabled is None else enabled):
        return None
    keystore, truststore = get(options.SSL_INTERNAL_KEYSTORE), get(options.SSL_INTERNAL_TRUSTSTORE)
    if keystore is None and truststore is None:
        return issue_certificates(secret)
    if keystore is None or truststore is None:
        raise ConfigurationError(
            "security.ssl.internal.keystore and .truststore must be set together",
            hint="set both, or set neither to derive certificates from the cluster secret",
        )
    certificate, key = read_identity(
        keystore,
        get(options.SSL_INTERNAL_KEYSTORE_PASSWORD),
        get(options.SSL_INTERNAL_KEY_PASSWORD),
        options.SSL_INTERNAL_KEYSTORE.key,
    )
    authorities = read_authorities(
        truststore,
        get(options.SSL_INTERNAL_TRUSTSTORE_PASSWORD),
        options.SSL_INTERNAL_TRUSTSTORE.key,
    )
    return Certificates(authorities, certificate, key, certificate_name(certificate))


#: The bind address for all network interfaces. It is also the placeholder `host` for a peer that
#: may run on any machine. It is not a loopback address, so TLS is enabled by default.
ANYWHERE: Final = "0.0.0.0"


class RestEncryption(NamedTuple):
    """The HTTPS settings of a REST server.

    Attributes:
        context: The SSL context for the server's sockets.
        authority: The PEM certificates with which clients verify the server.
    """

    context: ssl.SSLContext
    authority: bytes


def rest_encryption(
    configuration: Configuration, secret: bytes, host: str
) -> RestEncryption | None:
    """Return the HTTPS settings of a REST server on `host`, or None for plain HTTP.

    Raises:
        ConfigurationError: If a keystore or truststore is invalid or missing.
    """
    get = configuration.get
    enabled = get(options.SSL_REST)
    if not (not is_loopback(host) if enabled is None else enabled):
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    keystore = get(options.SSL_REST_KEYSTORE)
    if keystore is None:
        cluster_certificates = issue_certificates(secret)
        load_identity(context, cluster_certificates.certificate, cluster_certificates.key)
        authority = cluster_certificates.authority
    else:
        identity = read_identity(
            keystore,
            get(options.SSL_REST_KEYSTORE_PASSWORD),
            get(options.SSL_REST_KEY_PASSWORD),
            options.SSL_REST_KEYSTORE.key,
        )
        load_identity(context, *identity)
        # Make clients trust only the server's own (leaf) certificate. Its issuer may also have
        # signed certificates for other servers.
        authority = leaf_certificate(identity.certificate)
    if get(options.SSL_REST_AUTHENTICATION):
        truststore = get(options.SSL_REST_TRUSTSTORE)
        if truststore is None:
            raise ConfigurationError(
                f"{options.SSL_REST_AUTHENTICATION.key} requires a truststore",
                hint=f"set {options.SSL_REST_TRUSTSTORE.key}",
            )
        password = get(options.SSL_REST_TRUSTSTORE_PASSWORD)
        authorities = read_authorities(truststore, password, options.SSL_REST_TRUSTSTORE.key)
        context.load_verify_locations(cadata=authorities.decode())
        context.verify_mode = ssl.CERT_REQUIRED
    return RestEncryption(context, authority)
