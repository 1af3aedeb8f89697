"""Client for the JobManager's REST API.

Paths and JSON follow Flink's REST API, except for job submission (a multipart POST /jobs). `_send`
converts every HTTP and connection error into a flowyarn error.

The client sends tokens and programs only to an authenticated server, and unpickles results only
from such a server. A server is authenticated by a Unix socket that the user owns or by a valid
certificate. A plain HTTP server counts as authenticated if the user has declared the network
trusted by disabling TLS. An unauthenticated server receives only GET and PATCH requests (such as
canceling or rescaling a job), without a token.
"""

from __future__ import annotations

import json
import socket
import ssl
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit, urlunsplit

from flowyarn.errors import (
    AuthenticationError,
    ClusterError,
    ClusterUnreachableError,
    FlowyarnError,
    JobNotFoundError,
    UsageError,
)
from flowyarn.system.addresses import is_loopback
from flowyarn.system.http import HttpClient, InvalidResponseError, encode_files, verifying_context
from flowyarn.version import __version__

T = TypeVar("T")

#: The default of `rest.port`, as in Flink.
DEFAULT_REST_PORT = 8081
#: The timeout for one response (s). Waiting for a job uses many short requests.
DEFAULT_TIMEOUT_S = 30.0

_NO_CLUSTER_HINT = (
    "start a cluster with `flow cluster start`, specify another cluster with -m host:port, or run "
    "the job in this process with -t local"
)


@dataclass(frozen=True)
class Response:
    """A successful HTTP response. Error responses are raised as exceptions instead."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def json(self) -> Any:
        """Return the body parsed as JSON.

        Raises:
            ClusterError: If the body is not JSON. Looking up a missing key in the result raises the
                same error.
        """
        try:
            return json.loads(self.body, object_hook=_ResponseObject) if self.body else None
        except ValueError as error:
            raise _no_job_manager("the response is not JSON") from error


class _ResponseObject(dict[str, Any]):
    """A JSON object in a response. A missing key means that the server is not a JobManager."""

    def __missing__(self, key: str) -> Any:
        raise _no_job_manager(f"the response has no field {key!r}")


def _no_job_manager(reason: str) -> ClusterError:
    return ClusterError(
        "the server is not a flowyarn JobManager",
        detail=reason,
        hint="specify another address with -m host:port",
    )


@dataclass(frozen=True)
class ServerVerification:
    """A method of authenticating an HTTPS server.

    Attributes:
        context: Creates the SSL context that verifies the server's certificate.
        token: The token to send as `Authorization: Bearer` after successful verification.
    """

    context: Callable[[], ssl.SSLContext]
    token: str | None


@dataclass(frozen=True)
class Route:
    """An HTTP client and the credentials for one way of connecting to the REST server.

    Attributes:
        token: The bearer token to send, or None.
        authenticated: Whether a successful connection establishes the server's identity.
    """

    client: HttpClient
    token: str | None
    authenticated: bool


@dataclass(frozen=True)
class OwnServer:
    """A REST server that this user runs on this machine. See `RestClient` for the attributes."""

    socket_path: Path
    token: str | None
    page: str | None


class RestClient:
    """A client for the REST server of one JobManager. Each request opens a new connection.

    Args:
        address: "host", "host:port" or a URL, which includes a path if the server is behind a
            proxy.
        socket_path: A Unix socket owned by the user, to connect to instead of `address`.
        token: The token for the server at `socket_path`.
        page: The address at which the user's browser opens the web UI. Defaults to `address`.
        proofs: The verification methods for an HTTPS server. The server must pass one of them.
        trusted_token: The token for a plain HTTP server in a trusted network, or None if the
            network is not trusted.
        find: Looks up the REST port if the server does not speak HTTP, for example because
            `address` has the JobManager's RPC port. It is called with the URL and returns a port on
            the same host, or None. It cannot change the host, because the lookup is
            unauthenticated. Otherwise, an attacker could redirect the client to a host that has a
            valid certificate for its own name.
        find_own: Looks up the user's own server at `address` after a failed authentication. A
            standby JobManager opens its Unix socket only when it becomes the leader.
        timeout_s: The timeout for one response, in seconds.
        successor: Returns a client for the current leader JobManager. None if the leader never
            changes.
        unreachable_hint: Returns the remedy for an unreachable JobManager, given its URL and the
            network error, if any.

    Raises:
        UsageError: If the address is invalid.
    """

    #: Whether a browser can open the web UI at `url`.
    is_direct = True

    def __init__(
        self,
        address: str,
        *,
        socket_path: Path | None = None,
        token: str | None = None,
        page: str | None = None,
        proofs: Sequence[ServerVerification] = (),
        trusted_token: str | None = None,
        find: Callable[[str], int | None] = lambda url: None,
        find_own: Callable[[], OwnServer | None] = lambda: None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        successor: Callable[[], RestClient] | None = None,
        unreachable_hint: Callable[[str, OSError | None], str] = lambda *_: _NO_CLUSTER_HINT,
    ) -> None:
        self.url = parse_address(address)
        self._socket_path = socket_path
        self._token = token
        self._page = page
        self._proofs = proofs
        self._trusted_token = trusted_token
        self.successor = successor
        self._find = find
        self._find_own = find_own
        self._unreachable_hint = unreachable_hint
        self._timeout_s = timeout_s
        self._resolved = False

    @property
    def options(self) -> str:
        """The command-line options that select this cluster."""
        return f"-m {self.url}"

    @property
    def page(self) -> str:
        """The address of the web UI for the user's browser, without a token."""
        return self._page or self.url

    def web_address(self, *, view: bool = False) -> str:
        """Return the URL of the web UI, including a token.

        Args:
            view: Whether to grant read-only access instead of the user's permissions.

        Raises:
            AuthenticationError: If the user has no token for the cluster.
            OSError: If an HTTPS server is unreachable or its certificate fails verification.
        """
        from flowyarn_engine.rpc.auth import page_token, view_token

        token = self._first_verified(self._probe)
        if token is None:
            raise AuthenticationError(
                f"no credentials available for {self.url}",
                hint="copy the JobManager's secret (security.internal.secret-file), or set "
                "security.rest.token",
            )
        if view:
            return f"{self.url}/#token={view_token(token)}"
        page_host = urlsplit(self._page or "").hostname or ""
        # The server binds a token only to its random host name, never to plain `localhost`.
        host = page_host if page_host.endswith(".localhost") else ""
        return f"{self.page}/#token={page_token(token, host)}"

    # ------------------------------------------------------------------------------- requests

    def get(self, path: str) -> Any:
        """GET `path` and return the JSON. The path starts with a slash and omits "/v1"."""
        return self._send("GET", path).json()

    def fetch(self, path: str) -> Response:
        """GET `path` and return the raw response, for content such as logs that is not JSON."""
        return self._send("GET", path)

    def patch(self, path: str, body: Any = None) -> Any:
        """PATCH `path` with an optional JSON body and return the parsed response."""
        return self._send("PATCH", path, *_json_body(body)).json()

    def delete(self, path: str) -> Any:
        """DELETE `path`."""
        return self._send("DELETE", path).json()

    def post(self, path: str, body: Any = None) -> Response:
        """POST a JSON body to `path`."""
        return self._send("POST", path, *_json_body(body))

    def submit(self, job_graph: bytes, blobs: Mapping[str, bytes]) -> str:
        """Submit a job as a serialized JobGraph and the blobs that it references.

        Returns:
            The job's path, "/jobs/<id>".

        Raises:
            FlowyarnError: If the JobManager is unreachable, has another version or rejects the job.
        """
        self.check_version()
        parts = {"jobgraph": job_graph}
        parts.update((f"blob-{digest}", data) for digest, data in blobs.items())
        body, content_type = encode_files(parts)
        response = self._send("POST", "/jobs", body, {"Content-Type": content_type}).json()
        return str(response["jobUrl"])

    def check_version(self) -> None:
        """Check that the cluster can run this client's jobs, which are pickles of internal classes.

        Raises:
            ClusterError: If the cluster runs another version of flowyarn.
        """
        is_authenticated = self._first_verified(lambda route: route.authenticated)
        if not (is_authenticated or self._switch_to_own_server()):
            return  # this server never receives a job
        version = self.get("/config")["flink-version"]
        if version != __version__:
            raise ClusterError(
                f"the cluster runs flowyarn {version}, but this client has {__version__}",
                detail=f"cluster address: {self.url}",
                hint=f"submit with flowyarn {version}, or start a new cluster; to move a job "
                "there, use `flow stop` and then `flow run -s SAVEPOINT`",
            )

    # ----------------------------------------------------------------------------------- transport

    def _send(
        self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] = {}
    ) -> Response:
        """Send one request and convert any failure into a flowyarn error."""
        try:
            return self._exchange(method, path, body, headers)
        except AuthenticationError:
            if not self._switch_to_own_server():
                raise
            return self._send(method, path, body, headers)
        except ssl.SSLCertVerificationError as error:
            raise AuthenticationError(
                f"cannot verify the identity of the server at {self.url}",
                detail=error.verify_message,
                hint="set security.internal.secret-file to a copy of the JobManager's secret "
                "file, or set security.ssl.rest.truststore if the cluster has its own "
                "certificate",
            ) from error
        except (InvalidResponseError, ConnectionResetError, ssl.SSLError) as error:
            # The server does not speak HTTP. The port may be the RPC port or belong to another
            # program.
            if self._resolved:
                raise self._unreachable("the response was truncated") from error
            self._resolved = True
            port = self._find(self.url)
            if port is None:
                protocol = "HTTPS" if self.url.startswith("https") else "HTTP"
                reason = f"the server speaks neither {protocol} nor the JobManager's RPC protocol"
                raise self._unreachable(reason) from error
            self.url = _with_port(self.url, port)
            return self._send(method, path, body, headers)
        except TimeoutError as error:
            raise self._unreachable(f"no response within {self._timeout_s:g} s") from error
        except ConnectionRefusedError as error:
            raise self._unreachable("connection refused") from error
        except socket.gaierror as error:
            raise self._unreachable("unknown host name", error) from error
        except OSError as error:
            raise self._unreachable(str(error) or type(error).__name__) from error

    def _switch_to_own_server(self) -> bool:
        """Use the server's Unix socket if one has appeared, and return whether it has."""
        if self._socket_path is not None or (server := self._find_own()) is None:
            return False
        self._token, self._page, self._socket_path = server.token, server.page, server.socket_path
        return True

    def _exchange(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
    ) -> Response:
        def exchange(route: Route) -> Response:
            if not route.authenticated and method in ("POST", "DELETE"):
                # if no server is listening, raise that more helpful error first
                route.client.probe()
                raise self._unauthenticated_error()
            authorization = {"Authorization": f"Bearer {route.token}"} if route.token else {}
            target = f"{urlsplit(self.url).path}/v1{path}"
            with route.client.request(method, target, body, {**headers, **authorization}) as reply:
                # The server speaks HTTP, so a truncated response from now on means that it died.
                self._resolved = True
                return Response(reply.status, reply.headers, reply.read())

        response = self._first_verified(exchange)
        if response.status >= 400:
            raise error_from_response(method, path, response, self.url)
        return response

    def _probe(self, route: Route) -> str | None:
        """Return the bearer token of a connection route, after verifying an HTTPS server.

        Over HTTPS, the method connects once to check the server's certificate.
        """
        if self._socket_path is None and self.url.startswith("https"):
            route.client.probe()
        return route.token

    def _first_verified(self, action: Callable[[Route], T]) -> T:
        """Call `action` with each connection route in turn and return the first result.

        The next route is tried only if the server's certificate fails verification. If all routes
        fail, the last verification error is raised.
        """
        for route in self._routes():
            with route.client:
                try:
                    return action(route)
                except ssl.SSLCertVerificationError as error:
                    verification_error = error
        raise verification_error

    def _routes(self) -> Iterator[Route]:
        """Yield the ways to reach the server, in order of preference."""
        timeout_s = self._timeout_s
        if self._socket_path is not None:
            open_socket = partial(_open_unix_socket, self._socket_path, timeout_s)
            client = HttpClient("http://localhost", timeout_s, open_socket=open_socket)
            yield Route(client, self._token, authenticated=True)
        elif urlsplit(self.url).scheme == "http":
            token = self._trusted_token
            yield Route(HttpClient(self.url, timeout_s), token, authenticated=token is not None)
        else:
            for proof in self._proofs or (ServerVerification(verifying_context, None),):
                client = HttpClient(self.url, timeout_s, ssl_context=proof.context())
                yield Route(client, proof.token, authenticated=True)

    def _unauthenticated_error(self) -> AuthenticationError:
        return AuthenticationError(
            f"cannot send a program to the unauthenticated server at {self.url}",
            detail="none of your clusters on this machine has that address, and plain HTTP does "
            "not authenticate the server",
            hint="for a cluster behind a tunnel, or another user's cluster whose secret you "
            "have, set security.ssl.rest.enabled: true on both sides; in a trusted network, "
            "set it to false",
        )

    def _unreachable(self, reason: str, error: OSError | None = None) -> ClusterUnreachableError:
        parts = urlsplit(self.url)
        return ClusterUnreachableError(
            f"the JobManager at {parts.hostname}:{parts.port} cannot be reached",
            detail=reason,
            hint=self._unreachable_hint(self.url, error),
        )


def _open_unix_socket(path: Path, timeout_s: float) -> socket.socket:
    unix_socket = socket.socket(socket.AF_UNIX)
    try:
        unix_socket.settimeout(timeout_s)
        unix_socket.connect(str(path))
    except OSError as error:
        unix_socket.close()
        if isinstance(error, FileNotFoundError):  # the server deleted the socket on shutdown
            raise ConnectionRefusedError(str(error)) from error
        raise
    return unix_socket


def parse_address(address: str, *, tls: bool | None = None) -> str:
    """Convert an address to a URL without a trailing slash.

    Args:
        address: A host, host:port or an HTTP(S) URL.
        tls: Whether an address without a scheme uses HTTPS. If None, HTTPS is used for all hosts
            except loopback.

    Raises:
        UsageError: If the address is not a host, host:port or an HTTP(S) URL.
    """
    text = address.strip().rstrip("/")
    has_scheme = "://" in text
    try:
        parts = urlsplit(text if has_scheme else f"http://{text}")
        port = parts.port
    except ValueError as error:
        raise _bad_address(address) from error
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query:
        raise _bad_address(address)
    scheme = parts.scheme
    if not has_scheme and (not is_loopback(parts.hostname) if tls is None else tls):
        scheme = "https"
    if port is None:
        port = 443 if has_scheme and scheme == "https" else DEFAULT_REST_PORT
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    return f"{scheme}://{host}:{port}{parts.path}"


def _with_port(url: str, port: int) -> str:
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=f"{parts.netloc.rpartition(':')[0]}:{port}"))


def _bad_address(address: str) -> UsageError:
    return UsageError(
        f"invalid JobManager address: {address!r}",
        hint="use host:port (REST 8081 or RPC 6123), or an http:// URL",
    )


def _json_body(body: Any) -> tuple[bytes | None, Mapping[str, str]]:
    if body is None:
        return None, {}
    return json.dumps(body).encode(), {"Content-Type": "application/json"}


def error_from_response(method: str, path: str, response: Response, url: str) -> FlowyarnError:
    """Convert a response with status 400 or above into the corresponding error."""
    try:
        errors = [str(entry) for entry in json.loads(response.body)["errors"]]
    except (ValueError, KeyError, TypeError):
        errors = [response.body.decode(errors="replace").strip()]
    message, detail, hint = _split("\n".join(errors).strip())
    if response.status in (401, 403):
        return AuthenticationError(
            f"the JobManager at {url} rejected the request",
            detail=message or f"HTTP status {response.status}",
            hint="run as the user who started the cluster, or set security.rest.token",
        )
    if response.status == 404 and path.startswith("/jobs/"):
        job_id = path.split("/")[2].split("?")[0]
        return JobNotFoundError(
            f"job {job_id} not found on the cluster",
            detail=f"cluster address: {url}",
            hint="list the cluster's jobs with `flow list -a`",
        )
    summary = f"{method} {path} failed with HTTP status {response.status}"
    return ClusterError(
        message or summary, detail=detail or (summary if message else None), hint=hint
    )


def _split(text: str) -> tuple[str, str | None, str | None]:
    """Split a formatted error into its message, detail and hint."""
    lines = text.splitlines()
    hints = [line[len("Hint: ") :] for line in lines[1:] if line.startswith("Hint: ")]
    details = [line for line in lines[1:] if not line.startswith("Hint: ")]
    return lines[0] if lines else "", "\n".join(details) or None, "\n".join(hints) or None
