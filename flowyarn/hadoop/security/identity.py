"""The Hadoop user of this process, if a scheduler starts the process on behalf of that user.

A scheduler either impersonates the user with its own Kerberos ticket (HADOOP_PROXY_USER), or hands
over the user's delegation tokens (HADOOP_TOKEN_FILE_LOCATION).
"""

from __future__ import annotations

import atexit
import os
import re
import shutil
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from flowyarn.errors import AuthenticationError, ConfigurationError
from flowyarn.hadoop import site_files
from flowyarn.hadoop.security.principals import local_name
from flowyarn.hadoop.security.tokens import (
    FILE_VARIABLE,
    HDFS_KIND,
    KMS_KIND,
    RESOURCE_MANAGER_KIND,
    Credentials,
    Token,
    addresses,
    container_credentials,
    name_nodes,
    write_private,
)
from flowyarn.system.user import PROXY_USER_VARIABLE, proxy_user, user_name

_DELEGATION_KINDS: Final = (HDFS_KIND, RESOURCE_MANAGER_KIND, KMS_KIND, "HIVE_DELEGATION_TOKEN")
_AUTHENTICATION_KEY: Final = "hadoop.security.authentication"
#: Matches the messages with which a Hadoop server rejects a proxy user.
IMPERSONATION_DENIED: Final = re.compile(
    "is not allowed to impersonate|Unauthorized connection for super-user"
)


def impersonation_error(server: str, detail: str) -> AuthenticationError:
    """Return the error for a server that has rejected the proxy user."""
    return AuthenticationError(
        f"{server} does not allow you to impersonate {proxy_user()}",
        detail=detail,
        hint=f"unset {PROXY_USER_VARIABLE}, or ask an administrator to set the proxyuser "
        f"properties of your account for {server}",
    )


def uses_kerberos(site: Mapping[str, str]) -> bool:
    """Return whether the Hadoop configuration `site` enables Kerberos.

    Raises:
        ConfigurationError: If `site` names an unknown authentication method.
    """
    method = site_files.substituted(site.get(_AUTHENTICATION_KEY, ""), site)
    if method.lower() not in ("", "simple", "kerberos"):
        raise ConfigurationError(
            f"{_AUTHENTICATION_KEY} has the unsupported value {method!r}",
            hint="set it to simple or kerberos in core-site.xml",
        )
    return method.lower() == "kerberos"


def simple_user() -> str:
    """Return the user name to send to a server that does not use Kerberos."""
    return proxy_user() or simple_login()


def simple_login() -> str:
    """Return the name of the real user without Kerberos, who may impersonate another user."""
    return os.environ.get("HADOOP_USER_NAME") or user_name()


def owner_of(token: Token, site: Mapping[str, str]) -> str:
    """Return the name of the user as whom a delegation token authenticates."""
    if "@" not in token.owner:
        return token.owner
    return local_name(token.owner, site.get("hadoop.security.auth_to_local", ""))


def apply_proxy_user(site: Mapping[str, str]) -> None:
    """Make hdfs-native and child processes act as the proxied user, if there is one."""
    proxied = proxy_user()
    if proxied is None:
        os.environ.pop(PROXY_USER_VARIABLE, None)  # hdfs-native would use an empty name
    elif uses_kerberos(site):
        # A token takes precedence over the ticket, and may be the scheduler's own.
        token = container_credentials().of_kind(HDFS_KIND)
        if token is None or owner_of(token, site) != proxied:
            os.environ.pop(FILE_VARIABLE, None)
    else:
        # Without Kerberos, hdfs-native reads only HADOOP_USER_NAME. A Java child process must not
        # inherit both variables, or the user would impersonate itself. `os.environ` is unchanged.
        os.putenv("HADOOP_USER_NAME", proxied)
        os.unsetenv(PROXY_USER_VARIABLE)


def handed_over_tokens(site: Mapping[str, str], file_systems: Iterable[str]) -> tuple[Token, ...]:
    """Return the tokens in HADOOP_TOKEN_FILE_LOCATION that may be passed on to an application.

    These are the delegation tokens of the user who owns the HDFS token. A scheduler that runs on
    YARN also has tokens for its own application, which are omitted.

    Args:
        site: The Hadoop configuration.
        file_systems: The URLs of additional file systems.

    Raises:
        AuthenticationError: If the file is missing or invalid.
    """
    if not (path := os.environ.get(FILE_VARIABLE)):
        return ()
    try:
        credentials = Credentials.from_bytes(Path(path).read_bytes())
    except (OSError, ValueError) as error:
        # With the scheduler's ticket instead, the user's program would run as the scheduler.
        raise AuthenticationError(
            f"cannot read the delegation tokens in {path}",
            detail=str(error),
            hint=f"set {FILE_VARIABLE} to a token file in Hadoop's writable format, or unset it "
            "to use your Kerberos ticket",
        ) from error
    first = credentials.of_kind(HDFS_KIND)
    if first is None:
        return ()
    tokens = tuple(
        token
        for token in credentials.tokens
        if token.kind in _DELEGATION_KINDS and owner_of(token, site) == owner_of(first, site)
    )
    if proxy_user() and Credentials(tokens).of_kind(RESOURCE_MANAGER_KIND) is None:
        # YARN would see the scheduler's ticket without impersonation, so impersonate everywhere.
        del os.environ[FILE_VARIABLE]
        return ()
    named = credentials.named(addresses(name_nodes(site, file_systems)))
    if {token.service for token in named.tokens} != {token.service for token in credentials.tokens}:
        os.environ[FILE_VARIABLE] = _private_token_file(named)  # for hdfs-native
    return tokens


def _private_token_file(credentials: Credentials) -> str:
    """Write a token file that is deleted when this process exits, and return its path."""
    directory = tempfile.mkdtemp(prefix="flowyarn-tokens-")
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    write_private(Path(directory, "tokens"), credentials.to_bytes())
    return f"{directory}/tokens"
