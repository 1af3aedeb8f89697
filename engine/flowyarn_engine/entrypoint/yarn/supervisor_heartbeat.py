"""Heartbeats from the JobManager's event loop to its supervisor process on YARN."""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import os
from contextlib import suppress
from typing import Final

from flowyarn_engine.entrypoint.yarn.supervisor import CHECK_S, PIPE_VARIABLE, STACKS_SIGNAL

logger = logging.getLogger(__name__)

_STDERR: Final = 2


class SupervisorHeartbeat:
    """Sends heartbeats from the running event loop until the loop is closed.

    Create it before the process starts any child process.

    Args:
        startup_s: The time within which `started` must be called. The heartbeats stop otherwise,
            because a startup can also hang in a call that leaves the event loop running.
    """

    def __init__(self, startup_s: float) -> None:
        self._pipe = int(os.environ.pop(PIPE_VARIABLE))
        os.set_inheritable(self._pipe, False)
        faulthandler.register(STACKS_SIGNAL, _STDERR)
        self._loop = asyncio.get_running_loop()
        self._startup_s = startup_s
        self._is_started = False
        self._beats = 0
        self._beat()

    def started(self) -> None:
        """Report that the JobManager serves its clients and TaskManagers."""
        self._is_started = True

    def _beat(self) -> None:
        # Count heartbeats instead of reading a clock, so that a suspension uses up no startup time.
        self._beats += 1
        is_late = not self._is_started and self._beats * CHECK_S > self._startup_s
        if not is_late:
            with suppress(OSError):  # the pipe fills up while the supervisor is suspended
                os.write(self._pipe, b".")
        elif (self._beats - 1) * CHECK_S <= self._startup_s:
            logger.error("The JobManager did not start within %g s", self._startup_s)
        self._loop.call_later(CHECK_S, self._beat)
