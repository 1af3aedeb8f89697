"""One JobManager's REST API, over the standard library: light enough for `flow list`.

Paths and JSON are Flink's; the submission of a job (POST /jobs, multipart) is our own. Every HTTP
and connection error becomes one of ours in `_send`.

Only a server that has proved to be the one that is meant is told a token or given a program, and
only its results are unpickled: one behind a Unix socket of this user's, or with the right
certificate. From any other one can read, and cancel where it allows that.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any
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

#: The default of `rest.port`, as in Flink.
DEFAULT_REST_PORT = 8081
#: How long one answer may take (s). Waiting for a job is many short requests, not a long one.
DEFAULT_TIMEOUT_S = 30.0


@dataclass(frozen=True)
class Response:
    """What a server answered: a success, always (the rest is raised)."""

    status: int
    headers: Mapping[str, str]
    body: bytes

    def json(self) -> Any:
        """The body as JSON.

        Raises:
            ClusterError: it is none; or later, when something is looked for that is not in it.
        """
        try:
            return json.loads(self.body, object_hook=_Answer) if self.body else None
        except ValueError as error:
            raise _no_job_manager("it answers with something else than JSON") from error


class _Answer(dict[str, Any]):
    """An object in an answer. One that lacks what all JobManagers say is somebody else's."""

    def __missing__(self, key: str) -> Any:
        raise _no_job_manager(f"its answer has no {key!r}")


def _no_job_manager(why: str) -> ClusterError:
    return ClusterError(
        "what answers there is no JobManager of flowyarn",
        detail=why,
        hint="name another address with -m host:port",
    )


@dataclass(frozen=True)
class ServerVerification:
    """A way in which an HTTPS server can prove who it is.

    Attributes:
        context: makes what its certificate is checked with.
        token: what the server is told when it has: `Authorization: Bearer`.
    """

    context: Callable[[], ssl.SSLContext]
    token: str | None


class RestClient:
    """Speaks to the REST server of one JobManager; every call is a connection of its own.

    Args:
        address: "host", "host:port" or a URL, with a path where the server is behind a proxy.
        socket_path: where the server is reached in place of that address: it is this user's.
        token: what that server wants to see.
        page: the address by which this user's browser may do what he may; None: as `address`.
        proofs: one of them an HTTPS server must give.
        trusted_token: the token for a server that speaks plain HTTP in a network which the user
            trusts; None: there is no such trust.
        find: called with the URL where no HTTP server answers; gives the port of that host's REST
            server, or None. (The port that was named may be the JobManager's rpc port.) Anybody may
            have answered there: he cannot lead to another host, which would prove to be itself.
        timeout_s: how long one answer may take.
        successor: gives the client of the JobManager that leads now; None: there is always one.

    Raises:
        UsageError: the address cannot be understood.
    """

    #: Whether a browser can open the web page at `url`.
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
        timeout_s: float = DEFAULT_TIMEOUT_S,
        successor: Callable[[], RestClient] | None = None,
    ) -> None:
        self.url = parse_address(address)
        self._socket_path = socket_path
        self._token = token
        self._page = page
        self._proofs = proofs
        self._trusted_token = trusted_token
        self.successor = successor
        self._find = find
        self._timeout_s = timeout_s
        self._resolved = False

    @property
    def options(self) -> str:
        """How a command line names the cluster."""
        return f"-m {self.url}"

    @property
    def page(self) -> str:
        """The address of the web page for this user's browser."""
        return self._page or self.url

    def web_address(self, *, view: bool = False) -> str:
        """Where a browser finds the web page, with a token.

        Args:
            view: for who may only look; else for this user.

        Raises:
            AuthenticationError: this user has no token of that cluster, or it is another one.
        """
        from flowyarn_engine.rpc.auth import page_token, view_token

        connection, token, _ = self._connected()
        connection.close()
        if token is None:
            raise AuthenticationError(
                f"nothing here proves to {self.url} who you are",
                hint="copy the JobManager's secret (security.internal.secret-file), or set "
                "security.rest.token",
            )
        if view:
            return f"{self.url}/#token={view_token(token)}"
        made_up = urlsplit(self._page or "").hostname or ""
        host = made_up if is_loopback(made_up) else ""
        return f"{self.page}/#token={page_token(token, host)}"

    # ------------------------------------------------------------------------------- requests

    def get(self, path: str) -> Any:
        """The JSON at `path` (it starts with a slash, without "/v1")."""
        return self._send("GET", path).json()

    def fetch(self, path: str) -> Response:
        """What stands at `path`, as it was answered: logs are no JSON."""
        return self._send("GET", path)

    def patch(self, path: str, body: Any = None) -> Any:
        """PATCH `path`, with a JSON body if one is given."""
        return self._send("PATCH", path, *_json_body(body)).json()

    def delete(self, path: str) -> Any:
        """DELETE `path`."""
        return self._send("DELETE", path).json()

    def post(self, path: str, body: Any = None) -> Response:
        """POST a JSON body to `path`."""
        return self._send("POST", path, *_json_body(body))

    def submit(self, job_graph: bytes, blobs: Mapping[str, bytes]) -> str:
        """Submit a job: its serialised JobGraph and the blobs that it refers to.

        Returns:
            The job's path, "/jobs/<id>".

        Raises:
            FlowyarnError: the JobManager cannot be reached, or refuses the job.
        """
        parts = {"jobgraph": job_graph}
        parts.update((f"blob-{digest}", data) for digest, data in blobs.items())
        boundary = f"flowyarn-{uuid.uuid4().hex}"
        body = b"".join(_multipart(parts, boundary))
        headers = {"Content-Type": f"multipart/form-data; boundary={boundary}"}
        answer = self._send("POST", "/jobs", body, headers).json()
        return str(answer["jobUrl"])

    # ------------------------------------------------------------------------------ the one door

    def _send(
        self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] = {}
    ) -> Response:
        """One request; everything that can go wrong with it is translated here."""
        try:
            return self._exchange(method, path, body, headers)
        except ssl.SSLCertVerificationError as error:
            raise AuthenticationError(
                f"the server at {self.url} does not prove to be the cluster that is meant",
                detail=error.verify_message,
                hint="set security.internal.secret-file to a copy of the JobManager's, or "
                "security.ssl.rest.truststore where the cluster has a certificate of its own",
            ) from error
        except (http.client.BadStatusLine, ConnectionResetError, ssl.SSLError) as error:
            # Whatever listens at this port does not speak HTTP: it may be the port for RPC, or
            # another program.
            if self._resolved:
                raise self._unreachable("the answer was cut off") from error
            self._resolved = True
            port = self._find(self.url)
            if port is None:
                what = "HTTPS" if self.url.startswith("https") else "HTTP"
                why = f"what listens there speaks neither {what} nor the JobManager's rpc"
                raise self._unreachable(why) from error
            self.url = _with_port(self.url, port)
            return self._send(method, path, body, headers)
        except TimeoutError as error:
            raise self._unreachable(f"no answer within {self._timeout_s:g} s") from error
        except ConnectionRefusedError as error:
            raise self._unreachable("connection refused: nothing listens there") from error
        except socket.gaierror as error:
            raise self._unreachable("the host name is not known") from error
        except (OSError, http.client.HTTPException) as error:
            raise self._unreachable(str(error) or type(error).__name__) from error

    def _exchange(
        self, method: str, path: str, body: bytes | None, headers: Mapping[str, str]
    ) -> Response:
        connection, token, proved = self._connected()
        if not proved and method in ("POST", "DELETE"):
            # Connecting raises the more helpful error if there is no server at all.
            connection.connect()
            connection.close()
            raise self._unproved()
        sent = dict(headers)
        if token:
            sent["Authorization"] = f"Bearer {token}"
        base = urlsplit(self.url).path
        try:
            connection.request(method, f"{base}/v1{path}", body, sent)
            answer = connection.getresponse()
            response = Response(answer.status, dict(answer.headers.items()), answer.read())
        finally:
            connection.close()
        # The server has answered once, so an answer that is cut off later means that it has died.
        self._resolved = True
        if response.status >= 400:
            raise _refusal(method, path, response, self.url)
        return response

    def _connected(self) -> tuple[http.client.HTTPConnection, str | None, bool]:
        """A connection, the token for who is at its other end, and whether that is proved."""
        parts = urlsplit(self.url)
        assert parts.hostname is not None
        if self._socket_path is not None:
            return _UnixConnection(self._socket_path, self._timeout_s), self._token, True
        if parts.scheme == "http":
            plain = http.client.HTTPConnection(parts.hostname, parts.port, timeout=self._timeout_s)
            return plain, self._trusted_token, self._trusted_token is not None
        wrong: ssl.SSLCertVerificationError | None = None
        for proof in self._proofs or (ServerVerification(ssl.create_default_context, None),):
            secure = http.client.HTTPSConnection(
                parts.hostname, parts.port, timeout=self._timeout_s, context=proof.context()
            )
            try:
                secure.connect()
            except ssl.SSLCertVerificationError as error:
                secure.close()
                wrong = error
            else:
                return secure, proof.token, True
        assert wrong is not None
        raise wrong

    def _unproved(self) -> AuthenticationError:
        return AuthenticationError(
            f"{self.url} may be anybody's: a program goes only to a server that proves who it is",
            detail="none of this user's clusters on this machine has that address, and plain HTTP "
            "proves nothing",
            hint="for a cluster behind a tunnel, or of another user who shares its secret, set "
            "security.ssl.rest.enabled: true on both sides; in a network that you trust, false",
        )

    def _unreachable(self, why: str) -> ClusterUnreachableError:
        parts = urlsplit(self.url)
        return ClusterUnreachableError(
            f"the JobManager at {parts.hostname}:{parts.port} cannot be reached",
            detail=why,
            hint="start a cluster with `flow cluster start`, name another one with "
            "-m host:port, or run the job in this process with -t local",
        )


class _UnixConnection(http.client.HTTPConnection):
    """HTTP over a Unix socket."""

    def __init__(self, path: Path, timeout_s: float) -> None:
        super().__init__("localhost", timeout=timeout_s)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        try:
            self.sock.connect(str(self._path))
        except FileNotFoundError as error:  # the server has deleted the socket when it ended
            raise ConnectionRefusedError(str(error)) from error


def parse_address(address: str, *, tls: bool | None = None) -> str:
    """An address as a URL without a slash at its end.

    Args:
        address: host, host:port or an http(s) URL.
        tls: whether an address without a scheme means https; None: beyond this machine it does.

    Raises:
        UsageError: it is not host, host:port or an http(s) URL.
    """
    text = address.strip().rstrip("/")
    named = "://" in text
    try:
        parts = urlsplit(text if named else f"http://{text}")
        port = parts.port
    except ValueError as error:
        raise _bad_address(address) from error
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query:
        raise _bad_address(address)
    scheme = parts.scheme
    if not named and (not is_loopback(parts.hostname) if tls is None else tls):
        scheme = "https"
    if port is None:
        port = 443 if named and scheme == "https" else DEFAULT_REST_PORT
    host = f"[{parts.hostname}]" if ":" in parts.hostname else parts.hostname
    return f"{scheme}://{host}:{port}{parts.path}"


def _with_port(url: str, port: int) -> str:
    parts = urlsplit(url)
    return urlunsplit(parts._replace(netloc=f"{parts.netloc.rpartition(':')[0]}:{port}"))


def _bad_address(address: str) -> UsageError:
    return UsageError(
        f"not the address of a JobManager: {address!r}",
        hint="write host:port (REST 8081 or rpc 6123), or an http:// URL",
    )


def _json_body(body: Any) -> tuple[bytes | None, Mapping[str, str]]:
    if body is None:
        return None, {}
    return json.dumps(body).encode(), {"Content-Type": "application/json"}


def _multipart(parts: Mapping[str, bytes], boundary: str) -> Iterator[bytes]:
    for name, data in parts.items():
        yield (
            f"--{boundary}\r\n"
            f'Content-Disposition: form-data; name="{name}"; filename="{name}"\r\n'
            "Content-Type: application/octet-stream\r\n\r\n"
        ).encode()
        yield data
        yield b"\r\n"
    yield f"--{boundary}--\r\n".encode()


def _refusal(method: str, path: str, response: Response, url: str) -> FlowyarnError:
    """A status of 400 and above, as the error that it means."""
    try:
        errors = [str(one) for one in json.loads(response.body)["errors"]]
    except (ValueError, KeyError, TypeError):
        errors = [response.body.decode(errors="replace").strip()]
    message, detail, hint = _split("\n".join(errors).strip())
    if response.status in (401, 403):
        return AuthenticationError(
            f"the JobManager at {url} refused the request",
            detail=message or f"HTTP status {response.status}",
            hint="run as the user who started the cluster, or set security.rest.token",
        )
    if response.status == 404 and path.startswith("/jobs/"):
        job_id = path.split("/")[2].split("?")[0]
        return JobNotFoundError(
            f"the cluster knows no job {job_id}",
            detail=f"asked: {url}",
            hint="`flow list -a` shows the jobs that it knows",
        )
    where = f"{method} {path} was answered with HTTP status {response.status}"
    return ClusterError(message or where, detail=detail or (where if message else None), hint=hint)


def _split(text: str) -> tuple[str, str | None, str | None]:
    """An error's text as its primary line, detail and hint."""
    lines = text.splitlines()
    hints = [line[len("Hint: ") :] for line in lines[1:] if line.startswith("Hint: ")]
    details = [line for line in lines[1:] if not line.startswith("Hint: ")]
    return lines[0] if lines else "", "\n".join(details) or None, "\n".join(hints) or None
