"""Creation of a REST client for the cluster that a configuration specifies."""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Mapping
from functools import cached_property, partial
from pathlib import Path
from urllib.parse import urlsplit

from flowyarn.client.discovery import StandaloneCluster, find_standalone
from flowyarn.client.rest_client import OwnServer, RestClient, ServerVerification, parse_address
from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.errors import FlowyarnError
from flowyarn.system.addresses import is_loopback
from flowyarn.system.http import verifying_context
from flowyarn.system.run_directory import socket_path
from flowyarn_engine.rpc.zookeeper import find_leader, is_elected


def connect(configuration: Mapping[str, str]) -> RestClient:
    """Return a REST client for the cluster that the configuration specifies.

    For a Kubernetes target, the client connects through the Kubernetes API server. Otherwise it
    connects to `rest.address` and `rest.port`.

    If `rest.address` is not set, the client uses the first of these that applies:

    1. The leading JobManager, if ZooKeeper leader election is enabled (`high-availability.type`).
    2. The standalone cluster on this machine.
    3. `jobmanager.rpc.address`.
    4. localhost.

    A local cluster owned by this user is accessed through its Unix sockets. Either its REST port or
    its RPC port may be specified.

    Raises:
        UsageError: If the address is invalid.
        AuthenticationError: If the cluster secret cannot be read.
        ConfigurationError: If a keystore is unusable.
    """
    values = Configuration(configuration)
    if (values.get(options.TARGET) or "").startswith("kubernetes-"):
        from flowyarn.client.kubernetes import KubernetesRestClient

        return KubernetesRestClient(configuration)
    cluster = find_standalone()
    address = values.get(options.REST_ADDRESS)
    successor = None
    if address is None and is_elected(values):
        successor = partial(connect, configuration)
        url = find_leader(values).rest
    elif address is None and isinstance(cluster, StandaloneCluster):
        url = cluster.rest
    else:
        address = address or values.get(options.JOBMANAGER_ADDRESS) or "localhost"
        port = configuration.get("rest.port")
        has_port = "://" in address or address.rpartition(":")[2].isdigit()
        full_address = address if has_port or not port else f"{address}:{port}"
        url = parse_address(full_address, tls=values.get(options.SSL_REST))
    timeout_s = values.get(options.CLIENT_TIMEOUT).to_seconds()
    if (server := _own_server(url)) is not None:
        return RestClient(
            url,
            socket_path=server.socket_path,
            token=server.token,
            page=server.page,
            timeout_s=timeout_s,
            successor=successor,
        )
    secret = _Secret(values)
    return RestClient(
        url,
        proofs=_server_verifications(values, secret) if url.startswith("https") else (),
        trusted_token=secret.token() if values.get(options.SSL_REST) is False else None,
        find=partial(_rest_port_from_rpc, secret),
        # Not the port that `find` returns, because another server could name this user's cluster.
        find_own=partial(_own_server, url),
        timeout_s=timeout_s,
        successor=successor,
    )


def _own_server(url: str) -> OwnServer | None:
    path = _own_socket(url)
    return None if path is None else OwnServer(path, *_read_socket_metadata(path))


def _own_socket(url: str) -> Path | None:
    """Return the path of the Unix socket that serves the REST API of the cluster at `url`.

    Return None unless the cluster runs on this machine and belongs to this user.
    """
    parts = urlsplit(url)
    if parts.path or parts.port is None or not is_loopback(parts.hostname or ""):
        return None
    if _is_listening(path := socket_path("rest", parts.port, make=False)):
        return path
    if _is_listening(rpc := socket_path("rpc", parts.port, make=False)):
        from flowyarn_engine.rpc.grpc_link import rest_address

        port = urlsplit(rest_address(f"unix:{rpc}").url).port
        assert port is not None
        return socket_path("rest", port)
    return None


def _read_socket_metadata(socket: Path) -> tuple[str | None, str | None]:
    """Return the REST token and web UI address of the server behind a Unix socket.

    The server stores both in a JSON file next to the socket. Both values are None if that file is
    unreadable.
    """
    try:
        metadata = json.loads(socket.with_suffix(".json").read_text())
        return str(metadata["token"]), str(metadata["page"])
    except (OSError, ValueError, KeyError, TypeError):
        # The metadata file is missing or invalid. The server has just exited or runs an older
        # flowyarn version.
        return None, None


def _is_listening(path: Path) -> bool:
    """Return whether a process is listening on the Unix socket at `path`.

    The existence of the file is not enough, because a killed process leaves its socket file behind.
    """
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


class _Secret:
    """Lazy access to the cluster's shared authentication secret and its REST token.

    The secret file is read on first use. This user may not have the file.
    """

    def __init__(self, values: Configuration) -> None:
        self._token = values.get(options.REST_TOKEN)
        self._path = values.get(options.SECRET_FILE)

    @cached_property
    def bytes(self) -> bytes | None:
        """The cluster secret, or None if the secret file does not exist.

        The secret is read from the configured file, by default `~/.flowyarn/secret`.

        Raises:
            AuthenticationError: If the file is not secure.
        """
        from flowyarn_engine.rpc.auth import read_secret

        path = Path(self._path or "~/.flowyarn/secret").expanduser()
        return read_secret(path) if path.exists() else None

    def token(self) -> str | None:
        """Return the configured REST token, or derive one from the secret."""
        from flowyarn_engine.rpc.auth import rest_token

        return self._token or (rest_token(self.bytes) if self.bytes else None)


def _server_verifications(values: Configuration, secret: _Secret) -> list[ServerVerification]:
    """Return the methods for verifying the REST server's TLS certificate, in order.

    The first method uses the CA derived from the cluster secret, if this user has the secret. The
    second uses the configured truststore, or else the system CAs.

    The system CAs prove only the host name, not that the server belongs to the cluster. A server
    verified by them therefore does not receive the REST token derived from the secret.
    """
    verifications = []
    if secret.bytes is not None:
        verifications.append(ServerVerification(partial(_pinned, secret.bytes), secret.token()))
    has_truststore = values.contains(options.SSL_REST_TRUSTSTORE)
    token = secret.token() if has_truststore else values.get(options.REST_TOKEN)
    return [*verifications, ServerVerification(partial(_trusted_ca_context, values), token)]


def _pinned(secret: bytes) -> ssl.SSLContext:
    from flowyarn_engine.rpc.certificates import authority_certificate, pinned_context

    return pinned_context(authority_certificate(secret))


def _trusted_ca_context(values: Configuration) -> ssl.SSLContext:
    from flowyarn.system.keystore import read_authorities

    truststore = values.get(options.SSL_REST_TRUSTSTORE)
    if truststore is None:
        context = verifying_context()
    else:
        password = values.get(options.SSL_REST_TRUSTSTORE_PASSWORD)
        authorities = read_authorities(truststore, password, options.SSL_REST_TRUSTSTORE.key)
        context = verifying_context(authorities.decode())
    load_client_certificate(context, values)
    return context


def load_client_certificate(context: ssl.SSLContext, values: Configuration) -> None:
    """Make a TLS context present the certificate in `security.ssl.rest.keystore`, if it is set."""
    if keystore := values.get(options.SSL_REST_KEYSTORE):
        from flowyarn.system.keystore import read_identity
        from flowyarn_engine.rpc.certificates import load_identity

        identity = read_identity(
            keystore,
            values.get(options.SSL_REST_KEYSTORE_PASSWORD),
            values.get(options.SSL_REST_KEY_PASSWORD),
            options.SSL_REST_KEYSTORE.key,
        )
        load_identity(context, *identity)


def _rest_port_from_rpc(secret: _Secret, url: str) -> int | None:
    """Return the REST port of the JobManager whose RPC port is in `url`, or None."""
    from flowyarn_engine.rpc.certificates import issue_certificates
    from flowyarn_engine.rpc.grpc_link import rest_address

    parts, secret_bytes = urlsplit(url), secret.bytes
    certificates = (
        issue_certificates(secret_bytes) if secret_bytes and parts.scheme == "https" else None
    )
    try:
        return urlsplit(rest_address(f"{parts.hostname}:{parts.port}", certificates).url).port
    except (FlowyarnError, ValueError):
        return None
