"""Commands that several state machines send to the components that drive them."""

from __future__ import annotations

from msgspec import Struct

from flowyarn_engine.rpc import control_pb2 as pb

#: Identifies a timer by its purpose and its subject. Starting a running timer restarts it.
TimerKey = tuple[str, str]


class StartTimer(Struct, frozen=True):
    """A command to post `TimerFired(key)` after `delay_ms`, unless the timer is stopped."""

    key: TimerKey
    delay_ms: int


class StopTimer(Struct, frozen=True):
    """A command to cancel a timer. It has no effect if the timer is not running."""

    key: TimerKey


def failure(
    error_class: str,
    message: str,
    *,
    detail: str = "",
    hint: str = "",
    task: str = "",
    location: str = "",
) -> pb.Failure:
    """Create a failure that involves no user code and therefore has no traceback."""
    return pb.Failure(
        error_class=error_class,
        message=message,
        detail=detail,
        hint=hint,
        task=task,
        location=location,
    )
