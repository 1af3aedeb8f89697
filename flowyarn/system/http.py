"""The HTTP client that all of flowyarn uses, a thin layer over urllib3.

Every failure is raised as a standard `OSError`, so callers do not depend on urllib3. The client
does not retry, follow redirects or use proxy environment variables.
"""

from __future__ import annotations

import io
import socket
import ssl
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from http.client import HTTPException
from typing import Any, Self
from urllib.parse import urlsplit

import urllib3
from urllib3 import exceptions


class InvalidResponseError(ConnectionError):
    """The response is truncated or is not HTTP."""


class Response(io.BufferedIOBase):
    """An HTTP response whose body is read like a file. The caller must close it.

    Attributes:
        status: The status code.
        reason: The reason phrase, such as "Not Found".
        headers: The headers, with case-insensitive names.
    """

    def __init__(self, response: urllib3.BaseHTTPResponse) -> None:
        self._response = response
        self.status = response.status
        self.reason = response.reason or ""
        self.headers = response.headers

    def readable(self) -> bool:
        """Return True, as for a file that is open for reading."""
        return True

    def read(self, size: int | None = -1, /) -> bytes:
        """Read `size` bytes, or the rest of the body. Raise `OSError` if the connection fails."""
        with _standard_errors():
            return self._response.read(None if size is None or size < 0 else size)

    def close(self) -> None:
        """Close the response. The connection is reused only if the whole body was read."""
        self._response.close()
        self._response.release_conn()
        super().close()


def verifying_context(ca_certificates: str | None = None) -> ssl.SSLContext:
    """Return a TLS context that verifies a server's certificate chain and host name.

    Args:
        ca_certificates: The trusted CAs in PEM format. Defaults to the system's.
    """
    context = ssl.create_default_context(cadata=ca_certificates)
    # Python 3.13 enables OpenSSL's strict RFC 5280 checks, which can only be disabled together.
    # These checks reject the CAs without key usage that keytool creates and that Java accepts.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context


class HttpClient:
    """A client for one server. Only `abort` may be called concurrently with other methods.

    Args:
        url: The server's URL. Only the scheme, host and port are used.
        timeout_s: The maximum time to wait for the server to accept or send data.
        connect_timeout_s: The timeout for connecting. Defaults to `timeout_s`.
        ssl_context: Verifies an HTTPS server. Defaults to the system's CA certificates.
        open_socket: Returns a connected socket to use instead of a TCP connection to the server.
        keep_alive: Whether to keep the connection open for the next request.
    """

    def __init__(
        self,
        url: str,
        timeout_s: float,
        *,
        connect_timeout_s: float | None = None,
        ssl_context: ssl.SSLContext | None = None,
        open_socket: Callable[[], socket.socket] | None = None,
        keep_alive: bool = False,
    ) -> None:
        address = urlsplit(url)
        self._sockets: weakref.WeakSet[socket.socket] = weakref.WeakSet()
        self._headers = {} if keep_alive else {"Connection": "close"}
        options: dict[str, Any] = {
            "sockets": self._sockets,
            "open_socket": open_socket,
            "connect_timeout_s": timeout_s if connect_timeout_s is None else connect_timeout_s,
        }
        pool_class: type[urllib3.HTTPConnectionPool] = _Pool
        if address.scheme == "https":
            pool_class = _TlsPool
            context = options["ssl_context"] = ssl_context or verifying_context()
            if not context.check_hostname:
                options["assert_hostname"] = False
        with _standard_errors():
            self._pool = pool_class(address.hostname or "", address.port, timeout_s, **options)
        self._timeout_s = timeout_s
        self._options = options

    def request(
        self, method: str, path: str, body: bytes | None = None, headers: Mapping[str, str] = {}
    ) -> Response:
        """Send a request and return the response, whatever its status.

        Raises:
            OSError: If the server is unreachable, fails verification or times out.
            InvalidResponseError: If the server does not respond in HTTP.
        """
        with _standard_errors():
            response = self._pool.urlopen(
                method,
                path,
                body,
                {**self._headers, **headers},
                retries=False,
                redirect=False,
                preload_content=False,
            )
        return Response(response)

    def probe(self) -> None:
        """Connect and verify the server without sending a request. Raise `OSError` on failure."""
        pool = self._pool
        connection = pool.ConnectionCls(
            pool.host, pool.port, timeout=self._timeout_s, **self._options
        )
        with _standard_errors(), closing(connection):
            connection.connect()

    def abort(self) -> None:
        """Make the request in progress fail immediately."""
        for open_socket in list(self._sockets):
            with suppress(OSError):
                open_socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        """Close the idle connection. Responses that are still open remain readable."""
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def encode_files(files: Mapping[str, bytes]) -> tuple[bytes, str]:
    """Return a multipart/form-data body with one file per entry, and its content type."""
    return urllib3.encode_multipart_formdata(
        {name: (name, data, "application/octet-stream") for name, data in files.items()}
    )


class _Connection(urllib3.connection.HTTPConnection):
    """A urllib3 connection with a separate connect timeout and an optional socket factory.

    It also registers its socket, so that `HttpClient.abort` can shut it down.
    """

    def __init__(
        self,
        *args: Any,
        sockets: weakref.WeakSet[socket.socket],
        open_socket: Callable[[], socket.socket] | None,
        connect_timeout_s: float,
        **kwargs: Any,
    ) -> None:
        super().__init__(*args, **kwargs)
        self._sockets = sockets
        self._open_socket = open_socket
        self._connect_timeout_s = connect_timeout_s

    def connect(self) -> None:
        # Apply the connect timeout only while connecting. urllib3's own connect timeout would also
        # limit the time to send a large request body.
        timeout_s, self.timeout = self.timeout, self._connect_timeout_s
        try:
            if self._open_socket is None:
                super().connect()
            else:
                self.sock = self._open_socket()
        finally:
            self.timeout = timeout_s
        self.sock.settimeout(timeout_s)
        self._sockets.add(self.sock)
        # Suppress urllib3's warning about unverified HTTPS requests. The caller's SSL context
        # decides what to verify.
        self.is_verified = True


class _TlsConnection(_Connection, urllib3.connection.HTTPSConnection):
    pass


class _Pool(urllib3.HTTPConnectionPool):
    ConnectionCls = _Connection


class _TlsPool(urllib3.HTTPSConnectionPool):
    ConnectionCls = _TlsConnection


@contextmanager
def _standard_errors() -> Iterator[None]:
    """Convert urllib3 exceptions to `OSError`, re-raising the original cause if possible."""
    try:
        yield
    except exceptions.HTTPError as error:
        for cause in (*error.args, error.__cause__):
            if isinstance(cause, OSError):
                raise cause from None
            if isinstance(cause, HTTPException):
                raise InvalidResponseError(f"invalid HTTP response: {cause!r}") from error
        if isinstance(error, exceptions.TimeoutError):
            raise TimeoutError("timed out") from error
        raise ConnectionError(str(error)) from error
