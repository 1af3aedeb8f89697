"""Pauses between tries to reach a server, and what the log gets of them."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from typing import Any, Final

#: How long to wait for a server that does not answer when a job starts, s. It is short, so that a
#: wrong address is reported soon.
START_RETRY_TIMEOUT_S: Final = 60.0
#: How long to wait for a server that stops answering later, s. A crashed node is back in less.
RETRY_TIMEOUT_S: Final = 300.0

#: The interval at which an outage is logged, s.
LOG_INTERVAL_S: Final = 30.0

_FIRST_S: Final = 0.1
_LONGEST_S: Final = 5.0
#: Pauses are made in steps of this length, s: cancellation interrupts only between two steps.
_STEP_S: Final = 0.1


def exponential_backoff(total_s: float) -> Iterator[float]:
    """Pauses in seconds, each twice as long as the last and none over 5 s; `total_s` together."""
    pause_s = _FIRST_S
    while total_s > 0:
        yield min(pause_s, total_s)
        total_s -= pause_s
        pause_s = min(2 * pause_s, _LONGEST_S)


def sleep(pause_s: float) -> None:
    """Wait so long, in steps, so that the task can be cancelled meanwhile."""
    until = time.monotonic() + pause_s
    while (left_s := until - time.monotonic()) > 0:
        time.sleep(min(left_s, _STEP_S))


class OutageLog:
    """Warns of what fails again and again, but not each time."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self._next_s = 0.0

    def warn(self, message: str, *arguments: Any) -> None:
        """As `Logger.warning`, if the last one is half a minute ago."""
        if time.monotonic() >= self._next_s:
            self._next_s = time.monotonic() + LOG_INTERVAL_S
            self._logger.warning(message, *arguments)
