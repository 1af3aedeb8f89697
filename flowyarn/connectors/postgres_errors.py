"""Classification of PostgreSQL connection errors, for the JDBC and CDC connectors."""

from __future__ import annotations

from typing import Final

#: Substrings of the errors from a server that is starting, shutting down, crashing or out of
#: connections. Messages must be matched because the driver's errors have no SQLSTATE until a
#: connection is established.
_TRANSIENT_MESSAGES: Final = (
    "the database system is",
    "terminating connection",
    "connection slots",
    "too many clients",
)


def is_transient_connect_error(message: str) -> bool:
    """Return whether the driver's error message indicates that a retry may succeed."""
    return "FATAL" not in message or any(part in message for part in _TRANSIENT_MESSAGES)
