"""Execution of the timer commands that state machines emit."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from flowyarn_engine.rpc.commands import StartTimer, StopTimer, TimerKey


class Timers:
    """The executor of `StartTimer` and `StopTimer` commands.

    Args:
        fired: Called with a timer's key when the timer fires.
        call_later: A function like an asyncio loop's `call_later`. Defaults to that of the running
            loop.
    """

    def __init__(
        self,
        fired: Callable[[TimerKey], None],
        call_later: Callable[..., asyncio.TimerHandle] | None = None,
    ) -> None:
        self._fired = fired
        self._call_later = call_later
        self._running: dict[TimerKey, asyncio.TimerHandle] = {}

    def execute(self, command: StartTimer | StopTimer) -> None:
        """Start, restart or stop a timer."""
        if running := self._running.pop(command.key, None):
            running.cancel()
        if isinstance(command, StartTimer):
            call_later = self._call_later or asyncio.get_running_loop().call_later
            self._running[command.key] = call_later(
                command.delay_ms / 1000, self._fire, command.key
            )

    def close(self) -> None:
        """Cancel all timers."""
        for running in self._running.values():
            running.cancel()
        self._running.clear()

    def _fire(self, key: TimerKey) -> None:
        del self._running[key]
        self._fired(key)
