"""The values that a process and its Kerberos relay exchange."""

from __future__ import annotations

from typing import Final, NamedTuple

#: The SASL/PLAIN user name of the relay's clients.
USER: Final = "relay"
#: The kinds of connection failures, named after the equivalent error codes of librdkafka.
LOGIN: Final = "_AUTHENTICATION"
TLS: Final = "_SSL"
TRANSPORT: Final = "_TRANSPORT"
#: The time in seconds for which a relay reports a failure. Clients may never use the broker again.
FAILURE_RETENTION_S: Final = 30


class Failure(NamedTuple):
    """A failed connection attempt.

    Attributes:
        broker: The broker's address, as "host:port".
        kind: `LOGIN`, `TLS` or `TRANSPORT`.
    """

    broker: str
    kind: str
    reason: str

    def __str__(self) -> str:
        return f"{self.broker}: {self.reason}"


class RelaySettings(NamedTuple):
    """The Kafka cluster that a relay connects to, and its credentials.

    Attributes:
        servers: The bootstrap servers.
        service: The first component of the brokers' principals.
        keytab: The path of the keytab. If empty, the relay uses the process's ticket cache.
        principal: The principal to log in as. If empty, the relay uses the keytab's first
            principal, or the default principal of the ticket cache.
        tls: The TLS properties with librdkafka's names, or None to connect without TLS.
    """

    servers: list[str]
    service: str
    keytab: str
    principal: str
    tls: dict[str, str] | None
