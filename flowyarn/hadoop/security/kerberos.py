"""Kerberos login and SPNEGO authentication with a cluster's web servers."""

from __future__ import annotations

import atexit
import functools
import http.client
import os
import shutil
import tempfile
import urllib.request
from pathlib import Path
from typing import IO, Final
from urllib.parse import urlsplit

from flowyarn.errors import AuthenticationError, ConfigurationError
from flowyarn.hadoop.security import gssapi

KEYTAB_KEY: Final = "security.kerberos.login.keytab"
_NEGOTIATE: Final = "negotiate"


@functools.cache
def log_in(keytab: str | None, principal: str | None, conf: str | None) -> None:
    """Log in this process and its children as configured by `security.kerberos.*`.

    The Kerberos library obtains and refreshes tickets from the keytab on demand, so no renewal
    thread is needed.

    Args:
        keytab: The path of the keytab, or None to use the existing ticket.
        principal: The principal in the keytab, or None for the first principal.
        conf: The path of krb5.conf, or None to use KRB5_CONFIG or the system's file.

    Raises:
        ConfigurationError: If a file is missing or unreadable.
        AuthenticationError: If Kerberos rejects the key.
    """
    for path in filter(None, (keytab, conf)):
        if not os.access(path, os.R_OK):
            raise ConfigurationError(
                f"{path} cannot be read", detail="the path is set by a security.kerberos.* option"
            )
    if conf is not None:
        os.environ["KRB5_CONFIG"] = conf
    if keytab is None:
        return
    # Use a separate ticket cache, because the user's cache may belong to another principal.
    directory = tempfile.mkdtemp(prefix="flowyarn-kerberos-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    cache = str(Path(directory, "ticket"))
    try:
        gssapi.ticket(gssapi.Keytab(keytab, principal or "", cache))
    except gssapi.GssError as error:
        principal_prefix = f"{principal} in " if principal else ""
        raise AuthenticationError(
            f"Kerberos login failed for {principal_prefix}{keytab}",
            detail=str(error),
            hint=f"run `klist -kt {keytab}` to list the principals in the keytab",
        ) from error
    os.environ["KRB5_CLIENT_KTNAME"] = f"FILE:{keytab}"
    os.environ["KRB5CCNAME"] = f"FILE:{cache}"


def principal() -> str:
    """Return the principal of this process's ticket, as "name@REALM".

    Raises:
        AuthenticationError: If the ticket is missing or has expired.
    """
    try:
        return gssapi.ticket().principal
    except gssapi.GssError as error:
        raise _without_ticket(error) from error


def refused(error: gssapi.GssError) -> AuthenticationError:
    """Convert a `GssError` to an `AuthenticationError` with a hint."""
    try:
        ticket = gssapi.ticket()
    except gssapi.GssError as ticket_error:
        return _without_ticket(ticket_error)
    return AuthenticationError(
        f"Kerberos authentication failed for {ticket.principal}",
        detail=str(error),
        hint="the server's host name in the Hadoop configuration must match its principal",
    )


def _without_ticket(why: gssapi.GssError) -> AuthenticationError:
    if why.expired:
        return AuthenticationError(
            "your Kerberos ticket has expired",
            detail=str(why),
            hint=f"run `kinit` to get a new ticket, or set {KEYTAB_KEY} to log in automatically",
        )
    return AuthenticationError(
        "you have no Kerberos ticket, but this cluster requires one",
        detail=str(why),
        hint=f"run `kinit` to get a ticket and `klist` to check it, or set {KEYTAB_KEY}",
    )


def wants_ticket(headers: http.client.HTTPMessage) -> bool:
    """Return whether the headers of a 401 response request Kerberos authentication."""
    challenges = headers.get_all("WWW-Authenticate") or ()
    return any(challenge.partition(" ")[0].lower() == _NEGOTIATE for challenge in challenges)


class NegotiateHandler(urllib.request.BaseHandler):
    """A urllib handler that responds to SPNEGO challenges. Raises `GssError` without a ticket.

    The server's cookie avoids further challenges (see `cluster_opener`).

    Args:
        keytab: The keytab to log in with, or None to use the existing ticket.
    """

    def __init__(self, keytab: gssapi.Keytab | None = None) -> None:
        self._keytab = keytab

    def http_error_401(
        self,
        request: urllib.request.Request,
        answer: IO[bytes],
        code: int,
        text: str,
        headers: http.client.HTTPMessage,
    ) -> http.client.HTTPResponse | None:
        """Retry the request with SPNEGO, or return None to let urllib handle the 401."""
        if not wants_ticket(headers) or request.has_header("Authorization"):
            return None
        answer.read()
        retry_request = urllib.request.Request(
            request.full_url,
            data=request.data,
            headers=dict(request.headers),
            method=request.get_method(),
        )
        # Do not forward the header on redirects. Each server needs its own token.
        host = urlsplit(request.full_url).hostname or ""
        authorization = gssapi.authorization(host, self._keytab)
        retry_request.add_unredirected_header("Authorization", authorization)
        response: http.client.HTTPResponse = self.parent.open(
            retry_request, timeout=request.timeout
        )
        return response


def cluster_opener(keytab: gssapi.Keytab | None = None) -> urllib.request.OpenerDirector:
    """Return a URL opener for a Hadoop cluster that uses Kerberos when challenged.

    The opener ignores the proxy environment variables, which are meant for external hosts.
    """
    return urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPCookieProcessor(),
        NegotiateHandler(keytab),
    )
