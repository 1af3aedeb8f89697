"""The `KafkaClient` login context of a cluster's processes and of embedded jobs."""

from __future__ import annotations

from collections.abc import Callable

from flowyarn.common.configuration import Configuration
from flowyarn.config import options
from flowyarn.hadoop.security.login_contexts import includes_kafka, provide_to_kafka


def install_kafka_login(configuration: Configuration) -> Callable[[], None]:
    """Pass the keytab to the Kafka connector if the login contexts include `KafkaClient`.

    Returns:
        An idempotent function that removes the login from this process's environment.

    Raises:
        ConfigurationError: If the keytab or the Kerberos configuration cannot be read, or a
            required keytab is not configured.
    """
    if includes_kafka(configuration.get(options.KERBEROS_CONTEXTS)):
        return provide_to_kafka(
            configuration.get(options.KERBEROS_KEYTAB),
            configuration.get(options.KERBEROS_PRINCIPAL),
            configuration.get(options.KERBEROS_CONF),
            requires_keytab=not configuration.get(options.KERBEROS_TICKET_CACHE),
        )
    return lambda: None
