"""Why PostgreSQL has refused a connection, for the connectors that write to it or follow it."""

from __future__ import annotations

from typing import Final

#: Parts of the messages of a server that is starting, ending, dying or full. Texts decide, since
#: the driver's errors have no SQLSTATE before there is a connection.
_PASSING: Final = (
    "the database system is",
    "terminating connection",
    "connection slots",
    "too many clients",
)


def refusal_may_pass(message: str) -> bool:
    """Whether a later attempt to connect may succeed, by the driver's message about this one."""
    return "FATAL" not in message or any(part in message for part in _PASSING)
