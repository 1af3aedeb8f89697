"""Timer commands and a failure helper, shared by the control plane's state machines.

A state machine returns commands, and the component that drives it executes them.
"""

from __future__ import annotations

from msgspec import Struct

from flowyarn_engine.rpc import control_pb2 as pb

#: The ID of a timer as (purpose, subject), such as `("slot", allocation_id)`. Starting a timer with
#: the key of a running timer restarts that timer.
TimerKey = tuple[str, str]


class StartTimer(Struct, frozen=True):
    """A command to start a timer that fires after `delay_ms`, unless it is stopped."""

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
