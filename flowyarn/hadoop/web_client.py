"""HTTP client for the web servers of Hadoop's daemons, with SPNEGO authentication."""

from __future__ import annotations

import time
from collections.abc import Mapping
from http import HTTPStatus
from typing import Final
from urllib.parse import urljoin, urlsplit, urlunsplit

from flowyarn.hadoop.security import gssapi
from flowyarn.system.http import HttpClient, Response

_MAX_REDIRECTS: Final = 4
_REDIRECT_STATUSES: Final = frozenset({301, 302, 303, 307, 308})
#: The statuses with which YARN reports an unexpected exception, depending on its version.
_SERVER_ERRORS: Final = (HTTPStatus.INTERNAL_SERVER_ERROR, HTTPStatus.SERVICE_UNAVAILABLE)
#: The delays before the retries of a request after a server error, in seconds.
_RETRY_DELAYS_S: Final = (0.1, 0.4)


class HadoopWebClient:
    """A thread-safe HTTP client that authenticates with Kerberos when a server requests it.

    The client stores each server's cookies, so that later requests need not authenticate again.

    Args:
        keytab: The keytab to log in with, or None to use the existing Kerberos ticket.
        headers: The headers to send with every request.
        retries: Whether to retry a GET or PUT request up to twice after HTTP status 500 or 503. A
            healthy ResourceManager can throw an exception if an application changes while its
            report is built (YARN-7007).
    """

    def __init__(
        self,
        keytab: gssapi.Keytab | None = None,
        headers: Mapping[str, str] = {},
        *,
        retries: bool = False,
    ) -> None:
        self._keytab = keytab
        self._headers = dict(headers)
        self._retries = retries
        #: Maps each server to its cookies, as `name=value` strings by name.
        self._cookies: dict[str, dict[str, str]] = {}

    def request(
        self,
        method: str,
        url: str,
        timeout_s: float,
        body: bytes | None = None,
        *,
        follow_redirects: bool = True,
        headers: Mapping[str, str] = {},
    ) -> Response:
        """Send a request and return the response, even if it has an HTTP error status.

        Args:
            body: A JSON document.
            follow_redirects: Whether a GET request follows redirects, for example from a standby
                ResourceManager to the active one. Other HTTP methods never follow redirects.
            headers: Additional headers for this request.

        Raises:
            GssError: If the server requires Kerberos and there is no valid ticket.
            OSError: If the server is unreachable or does not respond within `timeout_s`.
        """
        response = self._request_with_retries(method, url, timeout_s, body, headers)
        for _ in range(_MAX_REDIRECTS if follow_redirects and method == "GET" else 0):
            location = response.headers.get("Location")
            if response.status not in _REDIRECT_STATUSES or not location:
                break
            response.close()
            url = urljoin(url, location)
            response = self._request_with_retries(method, url, timeout_s, body, headers)
        return response

    def _request_with_retries(
        self, method: str, url: str, timeout_s: float, body: bytes | None, extra: Mapping[str, str]
    ) -> Response:
        response = self._request_with_spnego(method, url, timeout_s, body, extra)
        for delay_s in _RETRY_DELAYS_S if self._retries and method in ("GET", "PUT") else ():
            if response.status not in _SERVER_ERRORS:
                break
            response.close()
            time.sleep(delay_s)
            response = self._request_with_spnego(method, url, timeout_s, body, extra)
        return response

    def _request_with_spnego(
        self, method: str, url: str, timeout_s: float, body: bytes | None, extra: Mapping[str, str]
    ) -> Response:
        address = urlsplit(url)
        path = urlunsplit(("", "", address.path or "/", address.query, ""))
        headers = {**self._headers, **extra}
        if body is not None:
            headers["Content-Type"] = "application/json"
        if cookies := self._cookies.get(address.netloc, {}):
            headers["Cookie"] = "; ".join(cookies.values())
        with HttpClient(url, timeout_s) as client:
            response = client.request(method, path, body, headers)
            if _requests_kerberos(response):
                response.close()
                headers.pop("Cookie", None)  # the authentication cookie has expired
                headers["Authorization"] = gssapi.authorization(
                    address.hostname or "", self._keytab
                )
                response = client.request(method, path, body, headers)
        pairs = [text.partition(";")[0] for text in response.headers.getlist("Set-Cookie")]
        self._cookies[address.netloc] = cookies | {pair.partition("=")[0]: pair for pair in pairs}
        return response


def _requests_kerberos(response: Response) -> bool:
    return response.status == HTTPStatus.UNAUTHORIZED and any(
        challenge.partition(" ")[0].lower() == "negotiate"
        for challenge in response.headers.getlist("WWW-Authenticate")
    )
