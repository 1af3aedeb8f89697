"""Kerberos authentication for both Kafka clients.

librdkafka runs `kinit` periodically by itself. This module runs it for kafka-python. Both clients
read the ticket from the default credential cache (`KRB5CCNAME`).
"""

from __future__ import annotations

import importlib.util
import subprocess
from collections.abc import Mapping
from typing import Any, Final

from flowyarn.errors import ConfigurationError, InputError

KEYTAB: Final = "sasl.kerberos.keytab"
PRINCIPAL: Final = "sasl.kerberos.principal"
KINIT: Final = "sasl.kerberos.kinit.cmd"

_TIMEOUT_S: Final = 60


def uses_kerberos(settings: Mapping[str, Any]) -> bool:
    """Return whether librdkafka settings select Kerberos, the default SASL mechanism."""
    if not str(settings.get("security.protocol", "")).upper().startswith("SASL_"):
        return False
    mechanism: str = settings.get("sasl.mechanism", settings.get("sasl.mechanisms", "GSSAPI"))
    return mechanism == "GSSAPI"


def require_gssapi() -> None:
    """Check that gssapi is installed, which kafka-python needs for Kerberos.

    Raises:
        ConfigurationError: If the package is not installed.
    """
    if importlib.util.find_spec("gssapi") is None:
        raise ConfigurationError(
            "exactly-once writes to Kafka with Kerberos require the package gssapi",
            hint="install libkrb5-dev (krb5-devel) and a C compiler, then: pip install gssapi",
        )


def log_in(settings: Mapping[str, Any]) -> None:
    """Obtain a Kerberos ticket with the configured keytab, if any.

    Raises:
        InputError: If no ticket can be obtained.
    """
    if not uses_kerberos(settings) or KEYTAB not in settings:
        return
    command = ["kinit", "-k", "-t", settings[KEYTAB]]
    if PRINCIPAL in settings:
        command.append(settings[PRINCIPAL])
    try:
        result = subprocess.run(command, capture_output=True, text=True, timeout=_TIMEOUT_S)
    except FileNotFoundError as error:
        raise InputError(
            "Kafka authentication with a keytab requires the command kinit",
            hint="install krb5-user (krb5-workstation) on all machines of the cluster",
        ) from error
    except subprocess.TimeoutExpired as error:
        raise InputError(
            f"the KDC did not issue a ticket for Kafka within {_TIMEOUT_S} s"
        ) from error
    if result.returncode:
        raise InputError(
            f"cannot obtain a Kerberos ticket for Kafka with the keytab {settings[KEYTAB]}",
            detail=result.stderr.strip(),
            hint="check keyTab and principal in sasl.jaas.config; the keytab has to be at that "
            "path on all machines of the cluster",
        )
