"""Who one is on a cluster with Kerberos, and how its web servers are told."""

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
    """Have this process, and its children, log in as `security.kerberos.*` says.

    Kerberos' library gets tickets by the keytab whenever one is needed, and new ones in time: there
    is no thread of ours.

    Args:
        keytab: a file; None: there is a ticket.
        principal: whose key of it; None: the first.
        conf: krb5.conf; None: the system's, or KRB5_CONFIG.

    Raises:
        ConfigurationError: a file is not there.
        AuthenticationError: Kerberos does not take the key.
    """
    for path in filter(None, (keytab, conf)):
        if not os.access(path, os.R_OK):
            raise ConfigurationError(
                f"{path} cannot be read", detail="it was named by a key security.kerberos.*"
            )
    if conf is not None:
        os.environ["KRB5_CONFIG"] = conf
    if keytab is None:
        return
    # The ticket goes into a cache of its own: the user's cache may hold that of another identity.
    directory = tempfile.mkdtemp(prefix="flowyarn-kerberos-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    cache = str(Path(directory, "ticket"))
    try:
        gssapi.ticket(gssapi.Keytab(keytab, principal or "", cache))
    except gssapi.GssError as error:
        whose = f"{principal} in " if principal else ""
        raise AuthenticationError(
            f"Kerberos does not take the key of {whose}{keytab}",
            detail=str(error),
            hint=f"`klist -kt {keytab}` shows whose keys it has",
        ) from error
    os.environ["KRB5_CLIENT_KTNAME"] = f"FILE:{keytab}"
    os.environ["KRB5CCNAME"] = f"FILE:{cache}"


def principal() -> str:
    """Whose ticket this process has: "name@REALM".

    Raises:
        AuthenticationError: there is none, or it has expired.
    """
    try:
        return gssapi.ticket().principal
    except gssapi.GssError as error:
        raise _without_ticket(error) from error


def refused(error: gssapi.GssError) -> AuthenticationError:
    """What Kerberos said, as an error that says what to do about it."""
    try:
        ticket = gssapi.ticket()
    except gssapi.GssError as why:
        return _without_ticket(why)
    return AuthenticationError(
        f"Kerberos does not let {ticket.principal} prove who that is",
        detail=str(error),
        hint="the server's name in Hadoop's configuration must be that of its principal",
    )


def _without_ticket(why: gssapi.GssError) -> AuthenticationError:
    if why.expired:
        return AuthenticationError(
            "your Kerberos ticket has expired",
            detail=str(why),
            hint=f"`kinit` gets a new one; {KEYTAB_KEY} does so whenever one is needed",
        )
    return AuthenticationError(
        "you have no Kerberos ticket, and this cluster wants one",
        detail=str(why),
        hint=f"`kinit` gets one, `klist` shows it; with {KEYTAB_KEY} none is needed",
    )


def wants_ticket(headers: http.client.HTTPMessage) -> bool:
    """Whether the 401 with these headers asks for Kerberos."""
    offered = headers.get_all("WWW-Authenticate") or ()
    return any(one.partition(" ")[0].lower() == _NEGOTIATE for one in offered)


class NegotiateHandler(urllib.request.BaseHandler):
    """Shows web servers that ask for it a proof by the ticket. Raises GssError where there is none.

    A cookie of theirs spares the next question: see `cluster_opener`.

    Args:
        keytab: to log in by; None: there is a ticket.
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
        """Called by urllib; None leaves the answer as it is."""
        if not wants_ticket(headers) or request.has_header("Authorization"):
            return None
        answer.read()
        again = urllib.request.Request(
            request.full_url,
            data=request.data,
            headers=dict(request.headers),
            method=request.get_method(),
        )
        # The header is not sent along when the server redirects: the next server gets an
        # authentication of its own.
        host = urlsplit(request.full_url).hostname or ""
        proof = gssapi.authorization(host, self._keytab)
        again.add_unredirected_header("Authorization", proof)
        opened: http.client.HTTPResponse = self.parent.open(again, timeout=request.timeout)
        return opened


def cluster_opener(keytab: gssapi.Keytab | None = None) -> urllib.request.OpenerDirector:
    """Opens URLs of a Hadoop cluster: with Kerberos where it is asked for, and without the proxies
    of the environment, which are for the world outside."""
    return urllib.request.build_opener(
        urllib.request.ProxyHandler({}),
        urllib.request.HTTPCookieProcessor(),
        NegotiateHandler(keytab),
    )
