"""The `KafkaClient` login context, which passes the cluster's keytab to the Kafka connector.

Flink installs its login contexts for the whole JVM. flowyarn uses environment variables, which
slots and coordinators inherit. The keytab in these variables is not used for Hadoop.
"""

from __future__ import annotations

import logging
import os
import threading
from collections.abc import Callable
from functools import partial
from typing import Final

from flowyarn.errors import ConfigurationError

logger = logging.getLogger(__name__)

KEYTAB_VARIABLE: Final = "FLOW_KAFKA_KEYTAB"
PRINCIPAL_VARIABLE: Final = "FLOW_KAFKA_PRINCIPAL"

_KAFKA: Final = "KafkaClient"

#: The variables of each active login, oldest first. Embedded jobs can overlap and end in any order.
_logins: dict[object, dict[str, str]] = {}
#: The values that the active logins have replaced. None means that the variable was not set.
_replaced: dict[str, str | None] = {}
_lock = threading.Lock()


def includes_kafka(contexts: str | None) -> bool:
    """Return whether a value of `security.kerberos.login.contexts` lists `KafkaClient`."""
    names = set((contexts or "").replace(",", " ").replace(";", " ").split())
    for name in sorted(names - {_KAFKA}):
        logger.warning("The login context %s has no effect; flowyarn has only %s", name, _KAFKA)
    return _KAFKA in names


def require_readable(*paths: str | None) -> None:
    """Check the files that `security.kerberos.*` options name.

    Raises:
        ConfigurationError: If a file is missing or unreadable.
    """
    for path in filter(None, paths):
        if not os.access(path, os.R_OK):
            raise ConfigurationError(
                f"{path} cannot be read", detail="the path is set by a security.kerberos.* option"
            )


def provide_to_kafka(
    keytab: str | None, principal: str | None, conf: str | None, *, requires_keytab: bool
) -> Callable[[], None]:
    """Make the Kafka clients of this process and its future children log in with a keytab.

    Args:
        keytab: The path of the keytab, or None to use the keytab that YARN shipped, if any.
        principal: The principal in the keytab, or None for the first principal.
        conf: The path of krb5.conf, or None to use KRB5_CONFIG or the system's file.
        requires_keytab: Whether the user's ticket cache must not be used instead.

    Returns:
        An idempotent function that removes the login from the environment.

    Raises:
        ConfigurationError: If a file is missing or unreadable, or there is no required keytab.
    """
    require_readable(keytab, conf)
    if requires_keytab and not (keytab or os.environ.get(KEYTAB_VARIABLE)):
        raise ConfigurationError(
            f"the login context {_KAFKA} has neither a keytab nor a ticket cache",
            hint="set security.kerberos.login.keytab, or remove "
            "security.kerberos.login.use-ticket-cache",
        )
    paths = {"KRB5_CONFIG": conf, KEYTAB_VARIABLE: keytab}
    variables = {name: os.path.abspath(path) for name, path in paths.items() if path}
    variables[PRINCIPAL_VARIABLE] = principal or ""
    key = object()
    with _lock:
        for name in variables:
            _replaced.setdefault(name, os.environ.get(name))
        _logins[key] = variables
        os.environ.update(variables)
    return partial(_withdraw, key)


def _withdraw(key: object) -> None:
    with _lock:
        for name in _logins.pop(key, {}):
            values = [variables[name] for variables in _logins.values() if name in variables]
            value = values[-1] if values else _replaced.pop(name)
            if value is None:
                os.environ.pop(name, None)
            else:
                os.environ[name] = value
