"""Kerberos login, and errors that explain why authentication failed."""

from __future__ import annotations

import atexit
import functools
import os
import shutil
import tempfile
from pathlib import Path
from typing import Final

from flowyarn.errors import AuthenticationError
from flowyarn.hadoop.security import gssapi
from flowyarn.hadoop.security.login_contexts import require_readable

KEYTAB_KEY: Final = "security.kerberos.login.keytab"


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
    require_readable(keytab, conf)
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


def to_authentication_error(error: gssapi.GssError) -> AuthenticationError:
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


def _without_ticket(error: gssapi.GssError) -> AuthenticationError:
    if error.expired:
        return AuthenticationError(
            "your Kerberos ticket has expired",
            detail=str(error),
            hint=f"run `kinit` to get a new ticket, or set {KEYTAB_KEY} to log in automatically",
        )
    return AuthenticationError(
        "you have no Kerberos ticket, but this cluster requires one",
        detail=str(error),
        hint=f"run `kinit` to get a ticket and `klist` to check it, or set {KEYTAB_KEY}",
    )
